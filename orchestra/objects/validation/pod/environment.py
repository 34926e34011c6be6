"""Validates a container's environment variables (env and envFrom).

Source: Kubernetes' ValidateEnv and ValidateEnvFrom.
"""

from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.validation.pod.downward_api import validate_field_ref, validate_resource_field_ref
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

_SOURCES = "`fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`"


def validate_environment(
    errors: FieldErrors, container: core.Container, path: str, volumes: Mapping[str, str]
) -> None:
    """Checks env and envFrom. The keys of `volumes` are the names of the pod's volumes."""
    for index, variable in enumerate(container.env):
        item_path = f"{path}.env[{index}]"
        errors.check_required(f"{item_path}.name", variable.name, names.env_var_name)
        if "\0" in variable.value:
            errors.invalid(f"{item_path}.value", variable.value, "must not contain a null character")
        if variable.HasField("valueFrom"):
            _validate_value_from(errors, variable, f"{item_path}.valueFrom", volumes)
    for index, source in enumerate(container.envFrom):
        item_path = f"{path}.envFrom[{index}]"
        if source.HasField("configMapRef") == source.HasField("secretRef"):
            errors.with_kubernetes_path(item_path, f"{path}.envFrom").invalid(
                item_path, "", "must specify one of: `configMapRef` or `secretRef`"
            )
        if source.prefix:
            errors.check(f"{item_path}.prefix", source.prefix, names.env_var_name)
        for field, value in source.ListFields():
            if field.name != "prefix":
                errors.check_required(
                    f"{item_path}.{field.name}.name", value.localObjectReference.name, _source_name_problem
                )


def _source_name_problem(text: str) -> str | None:
    """Checks a ConfigMap's or Secret's name in envFrom.

    Kubernetes accepts a trailing "-" there, so a letter is appended to such a name before the check.
    """
    return names.dns_subdomain(text + "a" if text.endswith("-") and len(text) > 1 else text)


def _validate_value_from(
    errors: FieldErrors, variable: core.EnvVar, path: str, volumes: Mapping[str, str]
) -> None:
    sources = {field.name: value for field, value in variable.valueFrom.ListFields()}
    if variable.value:
        errors.invalid(path, list(sources), "may not be specified when `value` is not empty")
    if not sources:
        errors.invalid(path, "", f"must specify one of: {_SOURCES}")
    elif len(sources) > 1:
        errors.invalid(path, list(sources), "may not have more than one field specified at a time")
    for name, source in sources.items():
        item_path = f"{path}.{name}"
        if name == "fieldRef":
            validate_field_ref(errors, source, item_path)
        elif name == "resourceFieldRef":
            validate_resource_field_ref(errors, source, item_path)
        elif name == "fileKeyRef":
            _validate_file_key_ref(errors, source, item_path, volumes)
        else:
            errors.check(f"{item_path}.name", source.localObjectReference.name, names.dns_subdomain)
            errors.check_required(f"{item_path}.key", source.key, names.config_key)


def _validate_file_key_ref(
    errors: FieldErrors, file: core.FileKeySelector, path: str, volumes: Mapping[str, str]
) -> None:
    errors.require_fields(path, file, "volumeName", "path", "key")
    is_outside_volume = bool(names.local_path(file.path))
    if is_outside_volume:
        errors.invalid(f"{path}.path", file.path, "must be a path inside the volume")
    if file.volumeName and file.volumeName not in volumes:
        errors.not_found(f"{path}.volumeName", file.volumeName)
    elif file.volumeName and volumes[file.volumeName] != "emptyDir":
        why = "referenced volume must be of type emptyDir"
        errors.invalid(f"{path}.volumeName", file.volumeName, why)
