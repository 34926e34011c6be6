"""Rules of the schema of a custom kind: which keywords it may use, and that it is structural.

A schema is structural if it gives every field a type outside of allOf, anyOf, oneOf and not. Expressions in
CEL and patterns are not checked, and a default only against the type and the enum beside it.
"""

import math
from collections.abc import Iterator
from typing import Any, TypeAlias

from orchestra.objects.codec.json_schema import DEPTH_MAX, TOO_DEEP, value_of
from orchestra.objects.validation.findings import Findings
from orchestra.objects.validation.rules import choice, each, present
from orchestra.pb import apiextensions

Schema: TypeAlias = apiextensions.JSONSchemaProps

_TYPES: dict[str, tuple[type, ...]] = {
    "array": (list,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "object": (dict,),
    "string": (str,),
}
_REASONS = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
_UNSUPPORTED = ("id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref")
# What only the schema of a field itself may say, and none of its alternatives.
_STRUCTURE = (
    "type",
    "description",
    "title",
    "default",
    "nullable",
    "additionalProperties",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
    "x-kubernetes-validations",
)
# What the root cannot say if the status is written on its own, because it would tie the status to the rest.
_WHOLE = (
    "$schema",
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "allOf",
    "oneOf",
    "anyOf",
    "not",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-map-type",
)
_INT_OR_STRING = [Schema(type="integer"), Schema(type="string")]


def validate_schema(found: Findings, root: Schema, path: str, *, has_status: bool) -> None:
    """Checks the schema of one version of a kind."""
    if has_status and (whole := [word for word in _keywords(root) if word in _WHOLE]):
        detail = "is not allowed at the root of the schema if the status subresource is enabled"
        found.invalid(path, whole[0], detail)
    if root.nullable:
        found.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    if root.HasField("additionalProperties"):
        found.forbidden(f"{path}.additionalProperties", "must not be used at the root")
    if root.type not in ("", "object"):
        found.invalid(f"{path}.type", root.type, "must be object at the root")
    _whole_object(found, root, path)
    if "metadata" in root.properties:
        metadata = root.properties["metadata"]
        if {*_keywords(metadata)} - {"type", "properties"} or {*metadata.properties} - {
            "name",
            "generateName",
        }:
            detail = "must not specify anything other than name and generateName"
            found.forbidden(f"{path}.properties[metadata]", detail)
    _field(found, root, path, "at the root", 1)


def field_at(root: Schema, steps: list[str]) -> Schema | None:
    """The schema of a field, by the names that lead to it; None if there is no such field."""
    schema = root
    for step in steps:
        if step in schema.properties:
            schema = schema.properties[step]
        elif schema.additionalProperties.HasField("schema"):
            schema = schema.additionalProperties.schema
        else:
            return None
    return schema


def _keywords(schema: Schema) -> list[str]:
    return [field.json_name for field, _ in schema.ListFields()]


def _field(found: Findings, schema: Schema, path: str, where: str, depth: int) -> None:
    """Checks the schema of a field, and all below it. depth: in protobuf's messages."""
    if not _any_schema(found, schema, path, depth):
        return
    if schema.xKubernetesEmbeddedResource:
        _embedded(found, schema, path)
    elif not (schema.type or schema.xKubernetesIntOrString or schema.xKubernetesPreserveUnknownFields):
        found.required(f"{path}.type", f"must not be empty {where}")
    if schema.xKubernetesIntOrString and schema.xKubernetesPreserveUnknownFields:
        detail = "must be false if x-kubernetes-int-or-string is true"
        found.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", True, detail)
    if schema.items.HasField("schema"):
        _field(found, schema.items.schema, f"{path}.items", "for specified array items", depth + 2)
    elif schema.type == "array" and not schema.items.jSONSchemas:
        found.required(f"{path}.items", "must be specified")
    for at, inner in _members(schema, path):
        _field(found, inner, at, "for specified object fields", depth + 2)
    for at, alternative in _alternatives(schema, path, may_name_types=True):
        _alternative(found, alternative, at, depth + 1)


def _members(schema: Schema, path: str) -> Iterator[tuple[str, Schema]]:
    for name in sorted(schema.properties):
        yield f"{path}.properties[{name}]", schema.properties[name]
    if schema.additionalProperties.HasField("schema"):
        yield f"{path}.additionalProperties", schema.additionalProperties.schema


def _alternatives(schema: Schema, path: str, *, may_name_types: bool) -> Iterator[tuple[str, Schema]]:
    """The schemas under allOf, anyOf, oneOf and not, without those that only say `an integer or a string`."""
    for word in ("allOf", "anyOf", "oneOf"):
        items = list(getattr(schema, word))
        if may_name_types and word == "anyOf" and items == _INT_OR_STRING:
            continue
        if may_name_types and word == "allOf" and items and list(items[0].anyOf) == _INT_OR_STRING:
            first = items[0] = Schema.FromString(items[0].SerializeToString())
            first.ClearField("anyOf")
        yield from each(f"{path}.{word}", items)
    if schema.HasField("not"):
        yield f"{path}.not", getattr(schema, "not")


def _alternative(found: Findings, schema: Schema, path: str, depth: int) -> None:
    """Checks a schema that only restricts the values of a field."""
    if not _any_schema(found, schema, path, depth):
        return
    for word in _keywords(schema):
        if word in _STRUCTURE:
            found.forbidden(f"{path}.{word}", "must be empty to be structural")
    if schema.items.HasField("schema"):
        _alternative(found, schema.items.schema, f"{path}.items", depth + 2)
    for name in sorted(schema.properties):
        _alternative(found, schema.properties[name], f"{path}.properties[{name}]", depth + 2)
    for at, alternative in _alternatives(schema, path, may_name_types=False):
        _alternative(found, alternative, at, depth + 1)


def _any_schema(found: Findings, schema: Schema, path: str, depth: int) -> bool:
    """Checks the keywords of one schema. Returns False if it is too deep to go on."""
    if depth > DEPTH_MAX:
        found.forbidden(path, TOO_DEEP)
        return False
    for field, value in schema.ListFields():
        word = field.json_name
        if word in _UNSUPPORTED:
            found.forbidden(f"{path}.{word}", f"{word} is not supported")
        elif isinstance(value, float) and not math.isfinite(value):
            found.invalid(f"{path}.{word}", str(value), "must be a finite number")
        elif word in ("default", "example", "enum"):
            for one in value if word == "enum" else (value,):
                if value_of(one) is None and one.raw not in (b"", b"null"):
                    found.invalid(f"{path}.{word}", one.raw[:64].decode(errors="replace"), "must be JSON")
        if word in _CHECKS:
            _CHECKS[word](found, schema, path)
    return True


def _type(found: Findings, schema: Schema, path: str) -> None:
    choice(found, f"{path}.type", schema.type, tuple(_TYPES))


def _default(found: Findings, schema: Schema, path: str) -> None:
    value = value_of(schema.default)
    if value is None:
        return
    whole = int(value) if isinstance(value, float) and value.is_integer() else value
    if type(whole) not in _TYPES.get(schema.type, (type(whole),)):
        found.invalid(f"{path}.default", value, f"must be of type {schema.type}")
    elif schema.enum and value not in map(value_of, schema.enum):
        found.not_supported(f"{path}.default", value, [value_of(one) for one in schema.enum[:16]])


def _unique_items(found: Findings, schema: Schema, path: str) -> None:
    detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
    found.forbidden(f"{path}.uniqueItems", detail)


def _items(found: Findings, schema: Schema, path: str) -> None:
    if schema.items.jSONSchemas:
        found.forbidden(f"{path}.items", "items must be a schema object and not an array")


def _additional(found: Findings, schema: Schema, path: str) -> None:
    more = schema.additionalProperties
    if schema.properties and (not more.allows or more.HasField("schema")):
        found.forbidden(
            f"{path}.additionalProperties", "additionalProperties and properties are mutual exclusive"
        )


def _preserving(found: Findings, schema: Schema, path: str) -> None:
    if not schema.xKubernetesPreserveUnknownFields:
        found.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")


def _needs(found: Findings, path: str, value: str, wanted: str, when: str) -> bool:
    if not value:
        found.required(path, f"must be {wanted} if {when}")
    elif value != wanted:
        found.invalid(path, value, f"must be {wanted} if {when}")
    return value == wanted


def _map_type(found: Findings, schema: Schema, path: str) -> None:
    _needs(found, f"{path}.type", schema.type, "object", "x-kubernetes-map-type is specified")
    choice(found, f"{path}.x-kubernetes-map-type", schema.xKubernetesMapType, ("atomic", "granular"))


def _map_keys(found: Findings, schema: Schema, path: str) -> None:
    when = "x-kubernetes-list-map-keys is non-empty"
    _needs(found, f"{path}.x-kubernetes-list-type", schema.xKubernetesListType, "map", when)


def _list_type(found: Findings, schema: Schema, path: str) -> None:
    how, item = schema.xKubernetesListType, schema.items.schema
    _needs(found, f"{path}.type", schema.type, "array", "x-kubernetes-list-type is specified")
    choice(found, f"{path}.x-kubernetes-list-type", how, ("atomic", "set", "map"))
    if how in ("set", "map") and item.nullable:
        found.forbidden(f"{path}.items.nullable", f"cannot be nullable when x-kubernetes-list-type is {how}")
    if how == "set":
        detail = "must be atomic as item of a list with x-kubernetes-list-type=set"
        if item.type == "array" and item.xKubernetesListType not in ("", "atomic"):
            found.invalid(f"{path}.items.x-kubernetes-list-type", item.xKubernetesListType, detail)
        elif item.type == "object" and item.xKubernetesMapType != "atomic":
            found.invalid(f"{path}.items.x-kubernetes-map-type", item.xKubernetesMapType, detail)
    elif how == "map":
        _keyed_list(found, schema, path)


def _keyed_list(found: Findings, schema: Schema, path: str) -> None:
    keys, item = list(schema.xKubernetesListMapKeys), schema.items.schema
    keys_path, when = f"{path}.x-kubernetes-list-map-keys", "parent array's x-kubernetes-list-type is map"
    present(found, keys_path, keys, "must not be empty if x-kubernetes-list-type is map")
    if not _needs(found, f"{path}.items.type", item.type, "object", when):
        return
    if len(set(keys)) < len(keys):
        found.invalid(keys_path, keys, "must not contain duplicate entries")
    if not all(key in item.properties for key in keys):
        found.invalid(keys_path, keys, "entries must all be names of item properties")
        return
    required = set(item.required)
    for key in keys:
        field, at = item.properties[key], f"{path}.items.properties[{key}]"
        is_key = "this property is in x-kubernetes-list-map-keys, so it"
        if field.type in ("array", "object"):
            found.invalid(f"{at}.type", field.type, f"must be a scalar type if {when}")
        if key not in required and not field.HasField("default"):
            found.required(f"{at}.default", f"{is_key} must have a default or be a required property")
        if field.nullable:
            found.forbidden(f"{at}.nullable", f"{is_key} cannot be nullable")


def _validations(found: Findings, schema: Schema, path: str) -> None:
    for at, rule in each(f"{path}.x-kubernetes-validations", schema.xKubernetesValidations):
        present(found, f"{at}.rule", rule.rule.strip(), "rule is not specified")
        for field in ("message", "messageExpression", "fieldPath"):
            if getattr(rule, field).isspace():
                found.invalid(f"{at}.{field}", getattr(rule, field), "must be non-empty if specified")
        if "\n" in rule.message.strip():
            found.invalid(f"{at}.message", rule.message, "must not contain line breaks")
        elif "\n" in rule.rule.strip() and not rule.message:
            found.required(f"{at}.message", "message must be specified if rule contains line breaks")
        found.choice(at, rule, "reason", _REASONS)


def _embedded(found: Findings, schema: Schema, path: str) -> None:
    when = "x-kubernetes-embedded-resource is true"
    _needs(found, f"{path}.type", schema.type, "object", when)
    if schema.HasField("additionalProperties"):
        found.forbidden(
            f"{path}.additionalProperties", "must not be used if x-kubernetes-embedded-resource is set"
        )
    if not schema.properties and not schema.xKubernetesPreserveUnknownFields:
        found.required(
            f"{path}.properties", f"must not be empty if {when} without x-kubernetes-preserve-unknown-fields"
        )
    _whole_object(found, schema, path)


def _whole_object(found: Findings, schema: Schema, path: str) -> None:
    for name, wanted in (("apiVersion", "string"), ("kind", "string"), ("metadata", "object")):
        if name in schema.properties and (given := schema.properties[name].type) != wanted:
            found.invalid(f"{path}.properties[{name}].type", given, f"must be {wanted}")


_CHECKS: dict[str, Any] = {
    "type": _type,
    "default": _default,
    "uniqueItems": _unique_items,
    "items": _items,
    "additionalProperties": _additional,
    "x-kubernetes-preserve-unknown-fields": _preserving,
    "x-kubernetes-map-type": _map_type,
    "x-kubernetes-list-map-keys": _map_keys,
    "x-kubernetes-list-type": _list_type,
    "x-kubernetes-validations": _validations,
}
