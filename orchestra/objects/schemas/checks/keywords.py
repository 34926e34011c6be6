"""Checks single keywords in the OpenAPI schema of a CustomResourceDefinition, with Kubernetes' messages.

These rules apply wherever in the schema a keyword occurs.
"""

import math
from collections.abc import Callable
from typing import Any, Final

from orchestra.base import large_json
from orchestra.objects.schemas.nodes import PYTHON_TYPES, Props
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.syntax.tree import DEPTH_MAX
from orchestra.objects.validation.field_checks import check_not_empty, check_supported, with_paths
from orchestra.objects.validation.violations import FieldErrors

# The values that the field `reason` of a rule in x-kubernetes-validations may have.
_REASONS: Final = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
# Keywords of JSON Schema that a CustomResourceDefinition may not use.
_UNSUPPORTED: Final = frozenset(
    ("id", "$schema", "$ref", "additionalItems", "patternProperties", "definitions", "dependencies")
)


def check_keyword(errors: FieldErrors, schema: Props, path: str, keyword: str, value: Any) -> None:
    """Checks one keyword of the schema at `path`. `value` is the keyword's field in the protobuf message."""
    if keyword in _CHECKS:
        _CHECKS[keyword](errors, schema, path)
    elif keyword in _UNSUPPORTED:
        errors.forbidden(f"{path}.{keyword}", f"{keyword} is not supported")
    elif keyword in ("default", "example", "enum"):
        json_values = value if keyword == "enum" else (value,)
        for json_value in json_values:
            if not _is_json(json_value.raw):
                detail = f"must be JSON with at most {DEPTH_MAX} levels"
                errors.invalid(f"{path}.{keyword}", json_value.raw[:64].decode(errors="replace"), detail)
    elif isinstance(value, float) and not math.isfinite(value):
        errors.invalid(f"{path}.{keyword}", str(value), "must be a finite number")


def _is_json(raw: bytes) -> bool:
    """Whether the bytes are JSON with finite numbers and at most DEPTH_MAX levels of nesting."""
    try:
        level = [large_json.loads(raw or b"null")]
    except (ValueError, RecursionError):
        return False
    # A breadth-first walk: `level` has all values at one depth of nesting.
    for _ in range(DEPTH_MAX + 1):
        if any(type(value) is float and not math.isfinite(value) for value in level):
            return False
        containers = (
            value.values() if type(value) is dict else value for value in level if type(value) in (dict, list)
        )
        level = [item for container in containers for item in container]
        if not level:
            return True
    return False


def _check_type(errors: FieldErrors, schema: Props, path: str) -> None:
    if schema.type not in PYTHON_TYPES:
        errors.not_supported(f"{path}.type", schema.type, PYTHON_TYPES)
    if schema.type == "null":
        errors.forbidden(f"{path}.type", "type cannot be set to null, use nullable as an alternative")


def _check_unique_items(errors: FieldErrors, schema: Props, path: str) -> None:
    # This is called only for true, since the protobuf field counts as unset if it is false.
    detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
    errors.forbidden(f"{path}.uniqueItems", detail)


def _check_items(errors: FieldErrors, schema: Props, path: str) -> None:
    # `jSONSchemas` is set if `items` is a list of schemas.
    if schema.items.jSONSchemas:
        errors.forbidden(f"{path}.items", "items must be a schema object and not an array")


def _check_additional_properties(errors: FieldErrors, schema: Props, path: str) -> None:
    # The keyword is either a boolean, which is in the field `allows`, or a schema.
    additional = schema.additionalProperties
    if schema.properties and (not additional.allows or additional.HasField("schema")):
        errors.forbidden(
            f"{path}.additionalProperties", "additionalProperties and properties are mutual exclusive"
        )


def _check_preserve_unknown_fields(errors: FieldErrors, schema: Props, path: str) -> None:
    if not schema.xKubernetesPreserveUnknownFields:
        errors.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")


def require_value(errors: FieldErrors, path: str, value: str, wanted: str, condition: str) -> bool:
    """Reports an error unless a keyword has the value that another keyword requires. Returns whether it has.

    `condition` completes the error message. An example is "x-kubernetes-map-type is specified".
    """
    if not value:
        errors.required(path, f"must be {wanted} if {condition}")
    elif value != wanted:
        errors.invalid(path, value, f"must be {wanted} if {condition}")
    return value == wanted


def _check_map_type(errors: FieldErrors, schema: Props, path: str) -> None:
    require_value(errors, f"{path}.type", schema.type, "object", "x-kubernetes-map-type is specified")
    check_supported(
        errors, f"{path}.x-kubernetes-map-type", schema.xKubernetesMapType, ("atomic", "granular")
    )


def _check_list_map_keys(errors: FieldErrors, schema: Props, path: str) -> None:
    when = "x-kubernetes-list-map-keys is non-empty"
    require_value(errors, f"{path}.x-kubernetes-list-type", schema.xKubernetesListType, "map", when)


def _check_list_type(errors: FieldErrors, schema: Props, path: str) -> None:
    list_type = schema.xKubernetesListType
    item = schema.items.schema
    require_value(errors, f"{path}.type", schema.type, "array", "x-kubernetes-list-type is specified")
    check_supported(errors, f"{path}.x-kubernetes-list-type", list_type, ("atomic", "set", "map"))
    if list_type in ("set", "map") and item.nullable:
        errors.forbidden(
            f"{path}.items.nullable", f"cannot be nullable when x-kubernetes-list-type is {list_type}"
        )
    if list_type == "set":
        detail = "must be atomic as item of a list with x-kubernetes-list-type=set"
        if item.type == "array" and item.xKubernetesListType not in ("", "atomic"):
            errors.invalid(f"{path}.items.x-kubernetes-list-type", item.xKubernetesListType, detail)
        elif item.type == "object" and item.xKubernetesMapType != "atomic":
            errors.invalid(f"{path}.items.x-kubernetes-map-type", item.xKubernetesMapType or None, detail)
    elif list_type == "map":
        _check_map_list(errors, schema, path)


def _check_map_list(errors: FieldErrors, schema: Props, path: str) -> None:
    keys = list(schema.xKubernetesListMapKeys)
    item = schema.items.schema
    keys_path = f"{path}.x-kubernetes-list-map-keys"
    when = "parent array's x-kubernetes-list-type is map"
    check_not_empty(errors, keys_path, keys, "must not be empty if x-kubernetes-list-type is map")
    if not schema.items.HasField("schema"):
        errors.required(f"{path}.items", "must have a schema if x-kubernetes-list-type is map")
        return
    if item.type != "object":
        errors.invalid(f"{path}.items.type", item.type, f"must be object if {when}")
        return
    if len(set(keys)) < len(keys):
        errors.invalid(keys_path, keys, "must not contain duplicate entries")
    if not all(key in item.properties for key in keys):
        errors.invalid(keys_path, keys, "entries must all be names of item properties")
        return
    required = set(item.required)
    for key in keys:
        field = item.properties[key]
        key_path = property_path(f"{path}.items", key)
        prefix = "this property is in x-kubernetes-list-map-keys, so it"
        if field.type in ("array", "object"):
            errors.invalid(f"{key_path}.type", field.type, f"must be a scalar type if {when}")
        if key not in required and not field.HasField("default"):
            errors.required(f"{key_path}.default", f"{prefix} must have a default or be a required property")
        if field.nullable:
            errors.forbidden(f"{key_path}.nullable", f"{prefix} cannot be nullable")


def _check_validations(errors: FieldErrors, schema: Props, path: str) -> None:
    for rule_path, rule in with_paths(f"{path}.x-kubernetes-validations", schema.xKubernetesValidations):
        check_not_empty(errors, f"{rule_path}.rule", rule.rule.strip(), "rule is not specified")
        if rule.message.isspace():
            errors.invalid(f"{rule_path}.message", rule.message, "must be non-empty if specified")
        elif _has_line_break(rule.message.strip()):
            errors.invalid(f"{rule_path}.message", rule.message, "must not contain line breaks")
        elif _has_line_break(rule.rule.strip()) and not rule.message:
            errors.required(f"{rule_path}.message", "message must be specified if rule contains line breaks")
        if rule.messageExpression.isspace():
            errors.required(
                f"{rule_path}.messageExpression", "messageExpression must be non-empty if specified"
            )
        if rule.HasField("reason"):
            check_supported(errors, f"{rule_path}.reason", rule.reason, _REASONS)
        if _has_line_break(rule.fieldPath):
            errors.invalid(f"{rule_path}.fieldPath", rule.fieldPath, "must not contain line breaks")


def _has_line_break(text: str) -> bool:
    return "\n" in text or "\r" in text


_CHECKS: Final[dict[str, Callable[[FieldErrors, Props, str], None]]] = {
    "type": _check_type,
    "uniqueItems": _check_unique_items,
    "items": _check_items,
    "additionalProperties": _check_additional_properties,
    "x-kubernetes-preserve-unknown-fields": _check_preserve_unknown_fields,
    "x-kubernetes-map-type": _check_map_type,
    "x-kubernetes-list-map-keys": _check_list_map_keys,
    "x-kubernetes-list-type": _check_list_type,
    "x-kubernetes-validations": _check_validations,
}
