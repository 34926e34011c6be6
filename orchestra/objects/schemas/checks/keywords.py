"""The rules of single keywords, which hold wherever in a schema they stand."""

import math
from collections.abc import Callable
from typing import Any, Final

from orchestra.base import large_json
from orchestra.objects.schemas.nodes import TYPES, Props
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.syntax.tree import DEPTH_MAX
from orchestra.objects.validation.field_checks import check_not_empty, check_supported, with_paths
from orchestra.objects.validation.violations import FieldErrors

_REASONS: Final = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
_UNSUPPORTED: Final = frozenset(
    ("id", "$schema", "$ref", "additionalItems", "patternProperties", "definitions", "dependencies")
)


def check_keyword(errors: FieldErrors, schema: Props, path: str, word: str, value: Any) -> None:
    """Checks a keyword that a schema has."""
    if word in _CHECKS:
        _CHECKS[word](errors, schema, path)
    elif word in _UNSUPPORTED:
        errors.forbidden(f"{path}.{word}", f"{word} is not supported")
    elif word in ("default", "example", "enum"):
        for one in value if word == "enum" else (value,):
            if not _is_json(one.raw):
                detail = f"must be JSON with at most {DEPTH_MAX} levels"
                errors.invalid(f"{path}.{word}", one.raw[:64].decode(errors="replace"), detail)
    elif isinstance(value, float) and not math.isfinite(value):
        errors.invalid(f"{path}.{word}", str(value), "must be a finite number")


def _is_json(raw: bytes) -> bool:
    try:
        level = [large_json.loads(raw or b"null")]
    except (ValueError, RecursionError):
        return False
    for _ in range(DEPTH_MAX + 1):
        if any(type(one) is float and not math.isfinite(one) for one in level):
            return False
        holders = (one.values() if type(one) is dict else one for one in level if type(one) in (dict, list))
        level = [item for holder in holders for item in holder]
        if not level:
            return True
    return False


def _type(errors: FieldErrors, schema: Props, path: str) -> None:
    if schema.type not in TYPES:
        errors.not_supported(f"{path}.type", schema.type, TYPES)
    if schema.type == "null":
        errors.forbidden(f"{path}.type", "type cannot be set to null, use nullable as an alternative")


def _unique_items(errors: FieldErrors, schema: Props, path: str) -> None:
    detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
    errors.forbidden(f"{path}.uniqueItems", detail)


def _items(errors: FieldErrors, schema: Props, path: str) -> None:
    if schema.items.jSONSchemas:
        errors.forbidden(f"{path}.items", "items must be a schema object and not an array")


def _additional(errors: FieldErrors, schema: Props, path: str) -> None:
    more = schema.additionalProperties
    if schema.properties and (not more.allows or more.HasField("schema")):
        errors.forbidden(
            f"{path}.additionalProperties", "additionalProperties and properties are mutual exclusive"
        )


def _preserving(errors: FieldErrors, schema: Props, path: str) -> None:
    if not schema.xKubernetesPreserveUnknownFields:
        errors.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")


def needs(errors: FieldErrors, path: str, value: str, wanted: str, when: str) -> bool:
    """Checks a keyword that another one asks for. Returns whether it has the wanted value."""
    if not value:
        errors.required(path, f"must be {wanted} if {when}")
    elif value != wanted:
        errors.invalid(path, value, f"must be {wanted} if {when}")
    return value == wanted


def _map_type(errors: FieldErrors, schema: Props, path: str) -> None:
    needs(errors, f"{path}.type", schema.type, "object", "x-kubernetes-map-type is specified")
    check_supported(
        errors, f"{path}.x-kubernetes-map-type", schema.xKubernetesMapType, ("atomic", "granular")
    )


def _map_keys(errors: FieldErrors, schema: Props, path: str) -> None:
    when = "x-kubernetes-list-map-keys is non-empty"
    needs(errors, f"{path}.x-kubernetes-list-type", schema.xKubernetesListType, "map", when)


def _list_type(errors: FieldErrors, schema: Props, path: str) -> None:
    how = schema.xKubernetesListType
    item = schema.items.schema
    needs(errors, f"{path}.type", schema.type, "array", "x-kubernetes-list-type is specified")
    check_supported(errors, f"{path}.x-kubernetes-list-type", how, ("atomic", "set", "map"))
    if how in ("set", "map") and item.nullable:
        errors.forbidden(f"{path}.items.nullable", f"cannot be nullable when x-kubernetes-list-type is {how}")
    if how == "set":
        detail = "must be atomic as item of a list with x-kubernetes-list-type=set"
        if item.type == "array" and item.xKubernetesListType not in ("", "atomic"):
            errors.invalid(f"{path}.items.x-kubernetes-list-type", item.xKubernetesListType, detail)
        elif item.type == "object" and item.xKubernetesMapType != "atomic":
            errors.invalid(f"{path}.items.x-kubernetes-map-type", item.xKubernetesMapType or None, detail)
    elif how == "map":
        _keyed_list(errors, schema, path)


def _keyed_list(errors: FieldErrors, schema: Props, path: str) -> None:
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
        at = property_path(f"{path}.items", key)
        is_key = "this property is in x-kubernetes-list-map-keys, so it"
        if field.type in ("array", "object"):
            errors.invalid(f"{at}.type", field.type, f"must be a scalar type if {when}")
        if key not in required and not field.HasField("default"):
            errors.required(f"{at}.default", f"{is_key} must have a default or be a required property")
        if field.nullable:
            errors.forbidden(f"{at}.nullable", f"{is_key} cannot be nullable")


def _validations(errors: FieldErrors, schema: Props, path: str) -> None:
    for at, rule in with_paths(f"{path}.x-kubernetes-validations", schema.xKubernetesValidations):
        check_not_empty(errors, f"{at}.rule", rule.rule.strip(), "rule is not specified")
        if rule.message.isspace():
            errors.invalid(f"{at}.message", rule.message, "must be non-empty if specified")
        elif _has_lines(rule.message.strip()):
            errors.invalid(f"{at}.message", rule.message, "must not contain line breaks")
        elif _has_lines(rule.rule.strip()) and not rule.message:
            errors.required(f"{at}.message", "message must be specified if rule contains line breaks")
        if rule.messageExpression.isspace():
            errors.required(f"{at}.messageExpression", "messageExpression must be non-empty if specified")
        if rule.HasField("reason"):
            check_supported(errors, f"{at}.reason", rule.reason, _REASONS)
        if _has_lines(rule.fieldPath):
            errors.invalid(f"{at}.fieldPath", rule.fieldPath, "must not contain line breaks")


def _has_lines(text: str) -> bool:
    return "\n" in text or "\r" in text


_CHECKS: Final[dict[str, Callable[[FieldErrors, Props, str], None]]] = {
    "type": _type,
    "uniqueItems": _unique_items,
    "items": _items,
    "additionalProperties": _additional,
    "x-kubernetes-preserve-unknown-fields": _preserving,
    "x-kubernetes-map-type": _map_type,
    "x-kubernetes-list-map-keys": _map_keys,
    "x-kubernetes-list-type": _list_type,
    "x-kubernetes-validations": _validations,
}
