"""Validates one container of a pod.

Unlike in Kubernetes, a container may have no image: it then runs a program from its node's file system.
"""

from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.validation.pod.environment import validate_environment
from orchestra.objects.validation.pod.probes import validate_lifecycle, validate_probes
from orchestra.objects.validation.pod.resources import validate_claims, validate_resources
from orchestra.objects.validation.pod.restart_policy import validate_restart_policy
from orchestra.objects.validation.pod.security_context import validate_container_security
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_TERMINATION_MESSAGE_POLICIES = ("File", "FallbackToLogsOnError")
_PROPAGATION_MODES = ("Bidirectional", "HostToContainer", "None")
_RECURSIVE_READ_ONLY_MODES = ("Disabled", "Enabled", "IfPossible")


def validate_container(
    errors: FieldErrors,
    container: core.Container,
    path: str,
    spec: core.PodSpec,
    volumes: Mapping[str, str],
    *,
    is_init: bool,
) -> None:
    """Checks a container of the pod `spec`.

    `volumes` maps the name of each volume of the pod to its type, such as "configMap".
    """
    _validate_image_and_command(errors, container, path)
    validate_ports(errors, container, path)
    validate_environment(errors, container, path, volumes)
    _validate_mounts(errors, container, path, volumes)
    if container.volumeDevices:
        _validate_volume_devices(errors, container, path, volumes)
    if container.HasField("resources"):
        validate_resources(errors, container.resources, f"{path}.resources")
    if container.resources.claims:
        pod_claim_names = {claim.name for claim in spec.resourceClaims}
        validate_claims(errors, container.resources, pod_claim_names, f"{path}.resources")
    _validate_resize_policy(errors, container, f"{path}.resizePolicy")
    if container.HasField("securityContext"):
        validate_container_security(errors, container.securityContext, f"{path}.securityContext", spec)
    is_sidecar = is_init and container.restartPolicy == "Always"
    validate_restart_policy(errors, container, path)
    if is_init and not is_sidecar:
        for field in ("livenessProbe", "readinessProbe", "startupProbe", "lifecycle"):
            if container.HasField(field):
                errors.forbidden(
                    f"{path}.{field}", "may not be set for init containers without restartPolicy=Always"
                )
    else:
        validate_probes(errors, container, path)
        if container.HasField("lifecycle"):
            grace_seconds = spec.terminationGracePeriodSeconds
            validate_lifecycle(errors, container.lifecycle, f"{path}.lifecycle", grace_seconds)


def _validate_resize_policy(errors: FieldErrors, container: core.Container, path: str) -> None:
    seen = set[str]()
    for index, policy in enumerate(container.resizePolicy):
        item_path = f"{path}[{index}]"
        name_path = f"{item_path}.resourceName"
        if errors.with_kubernetes_path(name_path, path).one_of(
            name_path, policy.resourceName, ("cpu", "memory"), optional=False
        ):
            errors.with_kubernetes_path(name_path, item_path).unique(name_path, policy.resourceName, seen)
        policy_path = f"{item_path}.restartPolicy"
        errors.with_kubernetes_path(policy_path, path).one_of(
            policy_path, policy.restartPolicy, ("NotRequired", "RestartContainer"), optional=False
        )


def _validate_image_and_command(errors: FieldErrors, container: core.Container, path: str) -> None:
    errors.check_required(f"{path}.name", container.name, names.dns_label)
    if not container.image and not container.command:
        errors.with_kubernetes_path(f"{path}.command", f"{path}.image").required(
            f"{path}.command",
            "a container without an image runs its command from the node's own file system: "
            "set command (or image)",
        )
    if not container.image and container.command and not container.command[0]:
        errors.invalid(f"{path}.command[0]", value="", detail="must name a program")
    if any("\0" in word for word in (*container.command, *container.args)):
        errors.invalid(f"{path}.command", value="", detail="must not contain a null character")
    errors.one_of(f"{path}.imagePullPolicy", container.imagePullPolicy, PULL_POLICIES)
    errors.one_of(
        f"{path}.terminationMessagePolicy", container.terminationMessagePolicy, _TERMINATION_MESSAGE_POLICIES
    )


def validate_ports(errors: FieldErrors, container: core.Container, path: str) -> None:
    """Checks that ports are in range and have unique names."""
    seen_names = set[str]()
    for index, port in enumerate(container.ports):
        item_path = f"{path}.ports[{index}]"
        if port.name and errors.check(f"{item_path}.name", port.name, names.port_name):
            errors.unique(f"{item_path}.name", port.name, seen_names)
        if not port.containerPort:
            errors.required(f"{item_path}.containerPort")
        else:
            validate_port_number(errors, f"{item_path}.containerPort", port.containerPort)
        if port.hostPort:
            validate_port_number(errors, f"{item_path}.hostPort", port.hostPort)
        errors.one_of(f"{item_path}.protocol", port.protocol, PROTOCOLS, optional=False)


def _validate_mounts(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    seen = set[str]()
    for index, mount in enumerate(container.volumeMounts):
        item_path = f"{path}.volumeMounts[{index}]"
        if not mount.name:
            errors.required(f"{item_path}.name")
        elif mount.name not in volumes:
            errors.not_found(f"{item_path}.name", mount.name)
        if not mount.mountPath:
            errors.required(f"{item_path}.mountPath")
        elif mount.mountPath in seen:
            errors.invalid(f"{item_path}.mountPath", mount.mountPath, "must be unique")
        seen.add(mount.mountPath)
        # For most of the remaining rules, Kubernetes leaves the index out of the path.
        without_index = errors.with_kubernetes_path(item_path, f"{path}.volumeMounts")
        for field, sub_path in (("subPath", mount.subPath), ("subPathExpr", mount.subPathExpr)):
            if sub_path:
                without_index.check(f"{item_path}.{field}", sub_path, names.local_path)
        if mount.subPath and mount.subPathExpr:
            why = "subPathExpr and subPath are mutually exclusive"
            errors.invalid(f"{item_path}.subPathExpr", mount.subPathExpr, why)
        without_index.one_of_if_set(item_path, mount, "mountPropagation", _PROPAGATION_MODES)
        if mount.mountPropagation == "Bidirectional" and not container.securityContext.privileged:
            why = "Bidirectional mount propagation is available only to privileged containers"
            without_index.forbidden(f"{item_path}.mountPropagation", why)
        if mount.HasField("recursiveReadOnly"):
            _validate_recursive_read_only(without_index, mount, item_path)


def _validate_recursive_read_only(errors: FieldErrors, mount: core.VolumeMount, path: str) -> None:
    errors.one_of_if_set(path, mount, "recursiveReadOnly", _RECURSIVE_READ_ONLY_MODES)
    if mount.recursiveReadOnly not in ("Enabled", "IfPossible"):
        return
    if not mount.readOnly:
        errors.forbidden(f"{path}.recursiveReadOnly", "may only be specified when readOnly is true")
    if mount.mountPropagation not in ("", "None"):
        why = "may only be specified when mountPropagation is None or not specified"
        errors.forbidden(f"{path}.recursiveReadOnly", why)


def _validate_volume_devices(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks a container's volumeDevices. Their names and paths must also differ from those of its mounts."""
    used_values = {
        "name": {mount.name for mount in container.volumeMounts},
        "devicePath": {mount.mountPath for mount in container.volumeMounts},
    }
    for index, device in enumerate(container.volumeDevices):
        item_path = f"{path}.volumeDevices[{index}]"
        errors.require_fields(item_path, device, "name", "devicePath")
        if device.name and device.name not in volumes:
            errors.not_found(f"{item_path}.name", device.name)
        elif device.name and volumes[device.name] not in ("persistentVolumeClaim", "ephemeral"):
            why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            errors.invalid(f"{item_path}.name", device.name, why)
        errors.check(f"{item_path}.devicePath", device.devicePath, names.no_backsteps)
        for field, seen in used_values.items():
            if (value := getattr(device, field)) in seen:
                why = "must be unique among volumeDevices and volumeMounts"
                errors.invalid(f"{item_path}.{field}", value, why)
            seen.add(value)
