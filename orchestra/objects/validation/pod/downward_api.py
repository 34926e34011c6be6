"""Validates references to the downward API (fieldRef and resourceFieldRef) in variables and volumes.

Source: Kubernetes, validateObjectFieldSelector and validateContainerResourceFieldSelector.
"""

import re

from orchestra.objects import names
from orchestra.objects.validation.violations import INVALID, FieldErrors
from orchestra.pb import core

# The fields that an environment variable may refer to.
VARIABLE_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
# The fields that a file in a volume may refer to. Only a file can hold all labels or annotations.
_FILE_FIELDS = ("metadata.annotations", "metadata.labels", *VARIABLE_FIELDS[:3])
# A reference to one label or annotation, such as metadata.labels['app']. It captures "labels" and "app".
_MAP_ENTRY_REFERENCE = re.compile(r"metadata\.(labels|annotations)\['([^']*)'\]")
_STANDARD_RESOURCES = ("cpu", "memory", "ephemeral-storage")
_BYTE_DIVISORS = ("1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei")
_RESOURCE_FIELDS = tuple(
    f"{section}.{name}" for section in ("limits", "requests") for name in _STANDARD_RESOURCES
)


def validate_field_ref(
    errors: FieldErrors, selector: core.ObjectFieldSelector, path: str, *, in_file: bool = False
) -> None:
    """Checks a fieldRef. `in_file` is true for a file in a volume, and false for an environment variable."""
    item_path = f"{path}.fieldPath"
    if not selector.fieldPath:
        errors.required(item_path)
        return
    if selector.apiVersion not in ("", "v1"):
        why = f"error converting fieldPath: unsupported pod version: {selector.apiVersion[:64]}"
        errors.invalid(item_path, selector.fieldPath, why)
    map_entry = _MAP_ENTRY_REFERENCE.fullmatch(selector.fieldPath)
    if map_entry is not None:
        map_name, key = map_entry.groups()
        problem = names.qualified_name(key.lower() if map_name == "annotations" else key)
        if problem is not None:
            errors.invalid(item_path, selector.fieldPath, problem)
        return
    # spec.host is the old name of spec.nodeName.
    field = "spec.nodeName" if selector.fieldPath == "spec.host" else selector.fieldPath
    errors.with_kubernetes_reason(INVALID).one_of(
        item_path, field, _FILE_FIELDS if in_file else VARIABLE_FIELDS
    )


def validate_resource_field_ref(errors: FieldErrors, selector: core.ResourceFieldSelector, path: str) -> None:
    section, _, name = selector.resource.partition(".")
    is_extended_resource = "/" in name
    if not selector.resource:
        errors.required(f"{path}.resource")
    elif (
        section not in ("limits", "requests")
        or not (name in _STANDARD_RESOURCES or name.startswith("hugepages-") or is_extended_resource)
        or is_extended_resource
    ):
        errors.not_supported(f"{path}.resource", selector.resource, _RESOURCE_FIELDS)
    divisor = errors.quantity(f"{path}.divisor", selector.divisor.string) if selector.divisor.string else None
    divisors = ("1m", "1") if name == "cpu" else _BYTE_DIVISORS
    if divisor and section in ("limits", "requests") and str(divisor) not in divisors:
        why = f"only divisor's values {', '.join(divisors)} are supported with {selector.resource}"
        errors.invalid(f"{path}.divisor", selector.divisor.string, why)
