"""Validates ephemeral containers, which may be added to a pod but never changed or removed.

Source: Kubernetes' validateEphemeralContainers and ValidatePodEphemeralContainersUpdate.
"""

from collections.abc import Mapping

from orchestra.objects.validation.pod.containers import validate_container
from orchestra.objects.validation.pod.known_annotations import MIRROR
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# An ephemeral container may not set these fields: it receives no traffic and reserves no resources.
_FORBIDDEN_FIELDS = (
    "ports", "resources", "resizePolicy", "livenessProbe", "readinessProbe", "startupProbe", "lifecycle",
    "restartPolicy", "restartPolicyRules",
)  # fmt: skip


def validate_ephemeral_containers(
    errors: FieldErrors, spec: core.PodSpec, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks a pod's ephemeral containers. `volumes` maps volume names to types, such as "secret"."""
    regular_names = {container.name for container in (*spec.initContainers, *spec.containers)}
    names = set(regular_names)
    for index, ephemeral in enumerate(spec.ephemeralContainers):
        item_path = f"{path}.ephemeralContainers[{index}]"
        common = ephemeral.ephemeralContainerCommon
        for field, value in common.ListFields():
            # Clients written in Go always send `resources`, so an empty one is allowed.
            if field.name in _FORBIDDEN_FIELDS and (field.name != "resources" or value.ByteSize()):
                errors.forbidden(f"{item_path}.{field.name}", "cannot be set for an Ephemeral Container")
                # Otherwise validate_container would report further errors about the same field.
                common = _copy_without_field(common, field.name)
        for number, mount in enumerate(common.volumeMounts):
            for name in ("subPath", "subPathExpr"):
                if getattr(mount, name):
                    field_path = f"{item_path}.volumeMounts[{number}].{name}"
                    errors.forbidden(field_path, "cannot be set for an Ephemeral Container")
        # EphemeralContainerCommon and Container have the same protobuf fields, so the bytes convert directly.
        container = core.Container.FromString(common.SerializeToString())
        validate_container(errors, container, item_path, spec, volumes, is_init=False)
        if common.name:
            errors.unique(f"{item_path}.name", common.name, names)
        if ephemeral.targetContainerName and ephemeral.targetContainerName not in regular_names:
            errors.not_found(f"{item_path}.targetContainerName", ephemeral.targetContainerName)


def _copy_without_field(common: core.EphemeralContainerCommon, field: str) -> core.EphemeralContainerCommon:
    copy = core.EphemeralContainerCommon()
    copy.CopyFrom(common)
    copy.ClearField(field)  # type: ignore[arg-type]
    return copy


def validate_ephemeral_update(errors: FieldErrors, new: core.Pod, old: core.Pod) -> None:
    """Checks that a write only adds containers."""
    # The path is empty because no one field is wrong.
    if MIRROR in old.metadata.annotations:
        errors.forbidden(path="", detail="static pods do not support ephemeral containers")
        return
    new_containers = {
        container.ephemeralContainerCommon.name: container for container in new.spec.ephemeralContainers
    }
    for container in old.spec.ephemeralContainers:
        name = container.ephemeralContainerCommon.name
        if name not in new_containers:
            why = f'existing ephemeral containers "{name}" may not be removed'
        elif new_containers[name] != container:
            why = f'existing ephemeral containers "{name}" may not be changed'
        else:
            continue
        errors.forbidden("spec.ephemeralContainers", why)
