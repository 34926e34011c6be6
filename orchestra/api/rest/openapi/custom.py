"""Converts the schema of a CustomResourceDefinition to a schema in the OpenAPI v2 or v3 document.

A schema may be huge, so the functions are generators (`Steps`) that yield wherever the caller may let other
tasks run. They do no I/O.

For OpenAPI v2, whatever that version cannot express is omitted, and so is whatever would make a client reject
a valid object.
Source: k8s.io/apiextensions-apiserver/pkg/controller/openapi.
"""

from collections.abc import Callable, Generator
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor import FieldDescriptor

from orchestra.objects.codec.json_schema import field_to_json
from orchestra.pb.apiextensions import JSONSchemaProps

Json: TypeAlias = dict[str, Any]
# A computation that yields wherever it may be paused, and returns its result.
Steps: TypeAlias = Generator[None, None, Any]

# The work between two pauses: this many schema nodes, or this many items of a list such as an enum.
_NODES_PER_STEP: Final = 25
ITEMS_PER_STEP: Final = 256
_COMBINATORS: Final = ("allOf", "anyOf", "oneOf")
# The names of the fields of JSONSchemaProps that are never published.
_UNPUBLISHED: Final = frozenset(
    ("id", "schema", "ref", "example", "externalDocs", "patternProperties", "dependencies", "additionalItems",
     "definitions")
)  # fmt: skip
_ONLY_IN_V3: Final = frozenset((*_COMBINATORS, "not", "nullable", "default"))
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]


class SchemaConverter:
    """Converts schemas for one version of OpenAPI.

    major: the version of OpenAPI, 2 or 3.
    object_fields: the schemas of apiVersion, kind and metadata.
    encode: is applied to each nested schema after its conversion, and the result replaces that schema. For a
        document that is served as JSON, pass the function `unchanged`. For protobuf, pass one that serializes
        the nested schema, because serializing a huge schema in one piece would block the event loop.
    """

    def __init__(self, major: int, object_fields: Json, encode: Callable[[Json], Steps]) -> None:
        self._is_v2 = major == 2
        self._object_fields = object_fields
        self._encode = encode
        self._nodes = 0

    def convert_root(self, schema: JSONSchemaProps) -> Steps:
        """Converts the schema of a whole custom object."""
        if self._is_v2 and schema.xKubernetesPreserveUnknownFields:
            return {"type": "object"}
        result = yield from self._node(schema)
        result["properties"] = dict(sorted((result.get("properties", {}) | self._object_fields).items()))
        return result

    def _nested(self, schema: JSONSchemaProps) -> Steps:
        return (yield from self._encode((yield from self._node(schema))))

    def _node(self, schema: JSONSchemaProps) -> Steps:
        """Converts one schema with all its nested schemas."""
        self._nodes += 1
        if self._nodes % _NODES_PER_STEP == 0:
            yield
        keeps_unknown = schema.xKubernetesPreserveUnknownFields
        omits_properties_and_items = self._is_v2 and (schema.nullable or keeps_unknown)
        result: Json = {}
        for field, value in schema.ListFields():
            name = field.name
            if name in _UNPUBLISHED or (self._is_v2 and name in _ONLY_IN_V3):
                continue
            if not (omits_properties_and_items and name in ("properties", "items")):
                result[field.json_name] = yield from self._value(field, value)
        if not keeps_unknown:
            result.pop("x-kubernetes-preserve-unknown-fields", None)
        if self._is_v2:
            _loosen_for_v2(result, schema)
        elif schema.xKubernetesIntOrString:
            _expand_int_or_string(result)
        if schema.xKubernetesEmbeddedResource and not (self._is_v2 and keeps_unknown):
            result["properties"] = dict(sorted((result.get("properties", {}) | self._object_fields).items()))
            result["required"] = list(dict.fromkeys((*result.get("required", ()), "kind", "apiVersion")))
        return result

    def _value(self, field: FieldDescriptor, value: Any) -> Steps:
        """Converts the value of one field of a JSONSchemaProps to JSON."""
        if field.name == "properties":
            properties = {}
            for key in sorted(value):
                properties[key] = yield from self._nested(value[key])
            return properties
        if field.name in _COMBINATORS:
            choices = []
            for each in value:
                choices.append((yield from self._nested(each)))
            return choices
        if field.name == "not":
            return (yield from self._nested(value))
        if field.name in ("items", "additionalProperties") and value.HasField("schema"):
            return (yield from self._nested(value.schema))
        # No nested schema is left to convert.
        if not field.is_repeated:
            return field_to_json(field, value)
        items = []
        for start in range(0, len(value), ITEMS_PER_STEP):
            if start:
                yield
            items += field_to_json(field, value[start : start + ITEMS_PER_STEP])
        return items


def unchanged(schema: Json) -> Steps:
    """Returns the schema unchanged, without a pause."""
    yield from ()
    return schema


def _loosen_for_v2(result: Json, schema: JSONSchemaProps) -> None:
    """Removes each `type` and `required` that would make an OpenAPI v2 client reject a valid value."""
    is_free_form_object = schema.xKubernetesPreserveUnknownFields and schema.type == "object"
    if schema.nullable or is_free_form_object or (schema.type == "array" and "items" not in result):
        result.pop("type", None)
    # A v2 client treats a null value as missing, so a property that may be null must not be required.
    required = [
        name
        for name in result.pop("required", ())
        if not ("properties" in result and name in schema.properties and schema.properties[name].nullable)
    ]
    # If the values of a map (additionalProperties) may be null, none of its keys may be required.
    if required and not schema.additionalProperties.schema.nullable:
        result["required"] = required


def _expand_int_or_string(result: Json) -> None:
    """Adds the `anyOf` that x-kubernetes-int-or-string stands for, unless the schema already has it."""
    if "anyOf" not in result and result.get("allOf", [{}])[0].get("anyOf") != _INT_OR_STRING:
        result["anyOf"] = _INT_OR_STRING
    elif result.get("anyOf", _INT_OR_STRING) != _INT_OR_STRING:
        result["allOf"] = [{"anyOf": _INT_OR_STRING}, *result.get("allOf", ())]
