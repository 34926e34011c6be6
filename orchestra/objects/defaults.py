"""Kubernetes' defaults, which are stored in the object so that every reader sees the same ones.

The defaults of a kind are in its strategy. Here are those of pods and of other parts that several kinds
share. A default never replaces a given value; "" counts as absent, and so does 0 where Kubernetes has no
pointer. Source: Kubernetes' pkg/apis/*/v1/defaults.go.
"""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from orchestra.base.lazy_patterns import lazy_pattern
from orchestra.objects.pods.service_accounts import TOKEN_SECONDS
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import resource, storage

_FILE_MODE_DEFAULT = 0o644
_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
# A valid reference has a much shorter name and tag. Matching a megabyte would be a long pause.
_IMAGE_NAME_CHARS_MAX = 1024
_REPOSITORY = lazy_pattern(
    rf"(?![a-f0-9]{{64}}$)(?:(?:[-.\w]+|\[[\w:]+\])(?::\d+)?/)?{_PART}(?:/{_PART})*", re.ASCII
)
_SOURCE_DEFAULTS: Mapping[str, Mapping[str, str]] = {
    "azureDisk": {"cachingMode": "ReadWrite", "fsType": "ext4", "kind": "Shared"},
    "hostPath": {"type": ""},
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}


def set_pod_defaults(pod: core.Pod) -> None:
    """The defaults of a pod: those of its spec, and some that templates do not get."""
    set_pod_spec_defaults(pod.spec)
    default_number(pod.spec, "enableServiceLinks", True)
    if pod.spec.terminationGracePeriodSeconds < 0:
        pod.spec.terminationGracePeriodSeconds = 1
    for container in (*pod.spec.containers, *pod.spec.initContainers):
        _requests(container)
    if pod.spec.resources.limits or pod.spec.resources.requests:
        _pod_resources(pod.spec)
    if pod.spec.hostNetwork:
        for container in (*pod.spec.containers, *pod.spec.initContainers):
            for port in container.ports:
                if not port.hostPort:
                    port.hostPort = port.containerPort


def _requests(container: core.Container) -> None:
    """Sets missing requests to the limits.

    Not in templates: the copied request would keep the limit from being lowered later.
    """
    for name, limit in container.resources.limits.items():
        if name not in container.resources.requests:
            container.resources.requests[name].CopyFrom(limit)


def _pod_resources(spec: core.PodSpec) -> None:
    """Completes the resources of the pod as a whole with the sums of its containers, or else its limits."""
    from orchestra.objects.pods.resources import containers_amounts, is_pod_level
    from orchestra.objects.quantity import quantity_of_bytes, quantity_of_milli

    try:
        asked, most = containers_amounts(spec, "requests"), containers_amounts(spec, "limits")
    except ValueError:
        # Validation reports the amount.
        return
    requests = spec.resources.requests
    limits = spec.resources.limits
    for name, amount in most.items():
        if name.startswith("hugepages-") and name not in requests and name not in limits:
            limits[name].string = str(quantity_of_bytes(amount))
    for name, quantity in (("cpu", quantity_of_milli), ("memory", quantity_of_bytes)):
        if limits and name in asked and name not in requests:
            requests[name].string = str(quantity(asked[name]))
    for name, limit in limits.items():
        if name not in requests and is_pod_level(name):
            requests[name].CopyFrom(limit)


def set_pod_spec_defaults(spec: core.PodSpec) -> None:
    """The defaults of the spec of a pod or a template."""
    default_text(spec, "restartPolicy", "Always")
    default_text(spec, "dnsPolicy", "ClusterFirst")
    default_text(spec, "schedulerName", "default-scheduler")
    default_number(spec, "terminationGracePeriodSeconds", 30)
    spec.securityContext.SetInParent()
    if spec.serviceAccountName or spec.serviceAccount:
        # serviceAccount is the deprecated name of serviceAccountName.
        spec.serviceAccountName = spec.serviceAccount = spec.serviceAccountName or spec.serviceAccount
    for volume in spec.volumes:
        _volume(volume.volumeSource)
    for container in (*spec.containers, *spec.initContainers):
        _container(container)
    for ephemeral in spec.ephemeralContainers:
        _container(ephemeral.ephemeralContainerCommon)


def _container(container: core.Container | core.EphemeralContainerCommon) -> None:
    default_text(container, "terminationMessagePath", "/dev/termination-log")
    default_text(container, "terminationMessagePolicy", "File")
    if container.image:
        default_text(container, "imagePullPolicy", _pull_policy(container.image))
    for port in container.ports:
        default_text(port, "protocol", "TCP")
    for variable in container.env:
        if variable.valueFrom.HasField("fieldRef"):
            default_text(variable.valueFrom.fieldRef, "apiVersion", "v1")
    for probe in ("livenessProbe", "readinessProbe", "startupProbe"):
        if container.HasField(probe):
            _probe(getattr(container, probe))
    for handler in ("postStart", "preStop"):
        if container.lifecycle.HasField(handler):
            _http_get(getattr(container.lifecycle, handler))


def _pull_policy(image: str) -> str:
    """Always for a valid reference with the tag `latest`, or with neither a tag nor a digest."""
    name, at, _ = image.partition("@")
    if len(name) > _IMAGE_NAME_CHARS_MAX:
        return "IfNotPresent"
    _, colon, tag = name.rpartition("/")[2].partition(":")
    is_latest = tag == "latest" if colon else not at
    return "Always" if is_latest and _REPOSITORY.fullmatch(name.removesuffix(":latest")) else "IfNotPresent"


def _probe(probe: core.Probe) -> None:
    for field, value in (
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ):
        if not getattr(probe, field):
            setattr(probe, field, value)
    _http_get(probe.handler)
    if probe.handler.HasField("grpc") and not probe.handler.grpc.HasField("service"):
        probe.handler.grpc.service = ""


def _http_get(handler: core.ProbeHandler | core.LifecycleHandler) -> None:
    if handler.HasField("httpGet"):
        default_text(handler.httpGet, "path", "/")
        default_text(handler.httpGet, "scheme", "HTTP")


def _volume(source: core.VolumeSource) -> None:
    if not source.ListFields():
        source.emptyDir.SetInParent()
    set_source_defaults(source)
    if source.ephemeral.HasField("volumeClaimTemplate"):
        default_text(source.ephemeral.volumeClaimTemplate.spec, "volumeMode", "Filesystem")
    if source.HasField("image"):
        default_text(source.image, "pullPolicy", _pull_policy(source.image.reference))
    for name in ("secret", "configMap", "downwardAPI", "projected"):
        if source.HasField(name):
            default_number(getattr(source, name), "defaultMode", _FILE_MODE_DEFAULT)
    items: list[core.DownwardAPIVolumeFile] = list(source.downwardAPI.items)
    for projection in source.projected.sources:
        items.extend(projection.downwardAPI.items)
        if projection.HasField("serviceAccountToken"):
            default_number(projection.serviceAccountToken, "expirationSeconds", TOKEN_SECONDS)
    for item in items:
        if item.HasField("fieldRef"):
            default_text(item.fieldRef, "apiVersion", "v1")


def set_source_defaults(source: "core.VolumeSource | storage.PersistentVolumeSource") -> None:
    """The defaults of the types of storage that pods and PersistentVolumes share."""
    for field, given in source.ListFields():
        for name, value in _SOURCE_DEFAULTS.get(field.name, {}).items():
            # For a disk of Azure, "" is a value.
            if field.name != "azureDisk" or not given.HasField(name):
                default_text(given, name, value)
        if field.name == "azureDisk":
            default_number(given, "readOnly", False)


def set_device_claim_defaults(claim: "resource.DeviceClaim") -> None:
    """The defaults of a claim on devices."""
    for request in claim.requests:
        for wanted in (*([request.exactly] if request.HasField("exactly") else ()), *request.firstAvailable):
            default_text(wanted, "allocationMode", "ExactCount")
            if wanted.allocationMode == "ExactCount" and not wanted.count:
                wanted.count = 1
            for toleration in wanted.tolerations:
                default_text(toleration, "operator", "Equal")


def default_text(message: Message, field: str, value: str) -> None:
    """Sets a text that is absent or empty."""
    if not getattr(message, field):
        setattr(message, field, value)


def default_number(message: Message, field: str, value: int) -> None:
    """Sets a number that is absent."""
    if not message.HasField(field):
        setattr(message, field, value)
