"""Kubernetes' defaults for pods, and for other parts of objects that several kinds share.

Defaults are stored in the object, so that every reader sees the same values. The functions modify their
argument.

In most string fields, "" counts as unset and gets the default. So does 0 in fields where Kubernetes cannot
tell 0 from unset (an `int32` in Go, not an `*int32`), such as a probe's `periodSeconds`.

Source: Kubernetes' pkg/apis/*/v1/defaults.go.
"""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from orchestra.objects.pods.service_accounts import TOKEN_SECONDS
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import resource, storage

_FILE_MODE_DEFAULT = 0o644
# One component of an image's repository path.
_PATH_COMPONENT = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
# A name above this length is invalid. Matching it against `_REPOSITORY` could block the event loop.
_IMAGE_NAME_CHARS_MAX = 1024
# An image name without tag or digest: an optional registry and a path. It must not be a bare image ID.
_REPOSITORY = re.compile(
    rf"(?![a-f0-9]{{64}}$)(?:(?:[-.\w]+|\[[\w:]+\])(?::\d+)?/)?{_PATH_COMPONENT}(?:/{_PATH_COMPONENT})*",
    re.ASCII,
)
# The defaults of text fields, by the type of volume source and the field's name.
_SOURCE_DEFAULTS: Mapping[str, Mapping[str, str]] = {
    "azureDisk": {"cachingMode": "ReadWrite", "fsType": "ext4", "kind": "Shared"},
    "hostPath": {"type": ""},
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}


def set_pod_defaults(pod: core.Pod) -> None:
    """Sets the defaults of a pod: those of its spec, and some that pod templates do not get."""
    set_pod_spec_defaults(pod.spec)
    set_if_absent(pod.spec, "enableServiceLinks", value=True)
    if pod.spec.terminationGracePeriodSeconds < 0:
        pod.spec.terminationGracePeriodSeconds = 1
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        _set_request_defaults(container)
    if pod.spec.hostNetwork:
        for container in (*pod.spec.containers, *pod.spec.initContainers):
            for port in container.ports:
                if not port.hostPort:
                    port.hostPort = port.containerPort


def _set_request_defaults(container: core.Container) -> None:
    """Sets missing requests to the limits.

    Templates do not get this default. If a user later lowered a template's limit, the copied request would
    exceed it, which is invalid.
    """
    for name, limit in container.resources.limits.items():
        if name not in container.resources.requests:
            container.resources.requests[name].CopyFrom(limit)


def set_pod_level_defaults(spec: core.PodSpec) -> None:
    """Completes `spec.resources`, if it has any request or limit.

    They are derived from the containers, so this runs after admission, which may add containers and amounts.

    1. For huge pages with neither a pod-level request nor a limit, the limit becomes the containers' total.
    2. A missing request for CPU or memory becomes the total of the containers' requests, if they have any.
    3. A request that is still missing becomes the pod-level limit for that resource.
    4. If every container limits a resource, a missing limit becomes their total, or the request if higher.
    """
    if not spec.resources.limits and not spec.resources.requests:
        return
    from orchestra.objects.pods.resources import amounts_of, containers_amounts, is_pod_level, pod_limits
    from orchestra.objects.quantity import quantity_of_bytes, quantity_of_milli

    try:
        request_sums = containers_amounts(spec, "requests")
        limit_sums = containers_amounts(spec, "limits")
        requested = amounts_of(spec.resources.requests)
        limited = pod_limits(spec)
    except ValueError:
        # Validation will report the malformed quantity.
        return
    requests = spec.resources.requests
    limits = spec.resources.limits
    for name, amount in limit_sums.items():
        if name.startswith("hugepages-") and name not in requests and name not in limits:
            limits[name].string = str(quantity_of_bytes(amount))
    for name, to_quantity in (("cpu", quantity_of_milli), ("memory", quantity_of_bytes)):
        if name in request_sums and name not in requests:
            requests[name].string = str(to_quantity(request_sums[name]))
    for name, limit in limits.items():
        # Only CPU, memory and huge pages are allowed at pod level.
        if name not in requests and is_pod_level(name):
            requests[name].CopyFrom(limit)
    for name, request in requests.items():
        if name in limits or name not in limited or not is_pod_level(name):
            continue
        if requested.get(name, 0) > limit_sums[name]:
            limits[name].CopyFrom(request)
        else:
            to_quantity = quantity_of_milli if name == "cpu" else quantity_of_bytes
            limits[name].string = str(to_quantity(limit_sums[name]))


def set_pod_spec_defaults(spec: core.PodSpec) -> None:
    """Sets the defaults that the specs of pods and of pod templates share."""
    set_if_empty(spec, "restartPolicy", "Always")
    set_if_empty(spec, "dnsPolicy", "ClusterFirst")
    set_if_empty(spec, "schedulerName", "default-scheduler")
    set_if_absent(spec, "terminationGracePeriodSeconds", 30)
    spec.securityContext.SetInParent()
    if spec.serviceAccountName or spec.serviceAccount:
        # serviceAccount is the deprecated name of serviceAccountName.
        spec.serviceAccountName = spec.serviceAccount = spec.serviceAccountName or spec.serviceAccount
    for volume in spec.volumes:
        _set_volume_defaults(volume.volumeSource)
    for container in (*spec.containers, *spec.initContainers):
        _set_container_defaults(container)
    for ephemeral in spec.ephemeralContainers:
        _set_container_defaults(ephemeral.ephemeralContainerCommon)


def _set_container_defaults(container: core.Container | core.EphemeralContainerCommon) -> None:
    set_if_empty(container, "terminationMessagePath", "/dev/termination-log")
    set_if_empty(container, "terminationMessagePolicy", "File")
    if container.image:
        set_if_empty(container, "imagePullPolicy", _default_pull_policy(container.image))
    for port in container.ports:
        set_if_empty(port, "protocol", "TCP")
    for variable in container.env:
        if variable.valueFrom.HasField("fieldRef"):
            set_if_empty(variable.valueFrom.fieldRef, "apiVersion", "v1")
    for probe in ("livenessProbe", "readinessProbe", "startupProbe"):
        if container.HasField(probe):
            _set_probe_defaults(getattr(container, probe))
    for handler in ("postStart", "preStop"):
        if container.lifecycle.HasField(handler):
            _set_http_get_defaults(getattr(container.lifecycle, handler))


def _default_pull_policy(image: str) -> str:
    """Returns the default pull policy of an image.

    It is Always for a valid reference with the tag `latest`, or with neither a tag nor a digest.
    """
    name, at, _ = image.partition("@")
    if len(name) > _IMAGE_NAME_CHARS_MAX:
        return "IfNotPresent"
    _, colon, tag = name.rpartition("/")[2].partition(":")
    is_latest = tag == "latest" if colon else not at
    return "Always" if is_latest and _REPOSITORY.fullmatch(name.removesuffix(":latest")) else "IfNotPresent"


def _set_probe_defaults(probe: core.Probe) -> None:
    for field, value in (
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ):
        if not getattr(probe, field):
            setattr(probe, field, value)
    _set_http_get_defaults(probe.handler)
    if probe.handler.HasField("grpc") and not probe.handler.grpc.HasField("service"):
        probe.handler.grpc.service = ""


def _set_http_get_defaults(handler: core.ProbeHandler | core.LifecycleHandler) -> None:
    if handler.HasField("httpGet"):
        set_if_empty(handler.httpGet, "path", "/")
        set_if_empty(handler.httpGet, "scheme", "HTTP")


def _set_volume_defaults(source: core.VolumeSource) -> None:
    if not source.ListFields():
        source.emptyDir.SetInParent()
    set_source_defaults(source)
    if source.ephemeral.HasField("volumeClaimTemplate"):
        set_if_empty(source.ephemeral.volumeClaimTemplate.spec, "volumeMode", "Filesystem")
    if source.HasField("image"):
        set_if_empty(source.image, "pullPolicy", _default_pull_policy(source.image.reference))
    for name in ("secret", "configMap", "downwardAPI", "projected"):
        if source.HasField(name):
            set_if_absent(getattr(source, name), "defaultMode", _FILE_MODE_DEFAULT)
    items: list[core.DownwardAPIVolumeFile] = list(source.downwardAPI.items)
    for projection in source.projected.sources:
        items.extend(projection.downwardAPI.items)
        if projection.HasField("serviceAccountToken"):
            set_if_absent(projection.serviceAccountToken, "expirationSeconds", TOKEN_SECONDS)
    for item in items:
        if item.HasField("fieldRef"):
            set_if_empty(item.fieldRef, "apiVersion", "v1")


def set_source_defaults(source: "core.VolumeSource | storage.PersistentVolumeSource") -> None:
    """Sets the defaults of the volume sources that pods and PersistentVolumes share."""
    for field, settings in source.ListFields():
        for name, value in _SOURCE_DEFAULTS.get(field.name, {}).items():
            # In azureDisk these fields are pointers in Go, so an explicit "" stays.
            if field.name != "azureDisk" or not settings.HasField(name):
                set_if_empty(settings, name, value)
        if field.name == "azureDisk":
            set_if_absent(settings, "readOnly", value=False)


def set_device_claim_defaults(claim: "resource.DeviceClaim") -> None:
    """Sets the defaults of the device requests of a ResourceClaim or a ResourceClaimTemplate."""
    for request in claim.requests:
        device_requests: list[resource.ExactDeviceRequest | resource.DeviceSubRequest] = []
        if request.HasField("exactly"):
            device_requests.append(request.exactly)
        device_requests.extend(request.firstAvailable)
        for device_request in device_requests:
            set_if_empty(device_request, "allocationMode", "ExactCount")
            if device_request.allocationMode == "ExactCount" and not device_request.count:
                device_request.count = 1
            for toleration in device_request.tolerations:
                set_if_empty(toleration, "operator", "Equal")


def set_if_empty(message: Message, field: str, value: str) -> None:
    """Sets a string field to `value` if it is absent or empty."""
    if not getattr(message, field):
        setattr(message, field, value)


def set_if_absent(message: Message, field: str, value: int | str) -> None:
    """Sets a field to `value` if it is absent. An explicit 0, false or "" stays, for validation to check."""
    if not message.HasField(field):
        setattr(message, field, value)
