"""Publishes the schema of a custom kind in OpenAPI v2 or v3, in small steps. Pure.

Version 2 leaves out what it cannot say, and what would make a client refuse a valid object.
Source: k8s.io/apiextensions-apiserver/pkg/controller/openapi.
"""

from collections.abc import Callable, Generator
from typing import Any, Final, TypeAlias

from orchestra.objects.codec.json_schema import field_to_json
from orchestra.pb.apiextensions import JSONSchemaProps

Json: TypeAlias = dict[str, Any]
# Yields wherever other work may go on, and returns the result.
Steps: TypeAlias = Generator[None, None, Any]

_NODES_PER_STEP: Final = 25
ITEMS_PER_STEP: Final = 256
_JUNCTORS: Final = ("allOf", "anyOf", "oneOf")
_UNPUBLISHED: Final = frozenset(
    ("id", "schema", "ref", "example", "externalDocs", "patternProperties", "dependencies", "additionalItems",
     "definitions")
)  # fmt: skip
_ONLY_IN_V3: Final = frozenset((*_JUNCTORS, "not", "nullable", "default"))
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]


class Publisher:
    """Converts schemas for one version of OpenAPI.

    object_fields: the schemas of apiVersion, kind and metadata.
    encode: gives each inner schema its final form, so that no large one is left to encode in one step.
    """

    def __init__(self, major: int, object_fields: Json, encode: Callable[[Json], Steps]) -> None:
        self._is_v2 = major == 2
        self._object_fields = object_fields
        self._encode = encode
        self._nodes = 0

    def root(self, schema: JSONSchemaProps) -> Steps:
        """Returns the schema of a whole object."""
        if self._is_v2 and schema.xKubernetesPreserveUnknownFields:
            return {"type": "object"}
        made = yield from self._node(schema)
        made["properties"] = dict(sorted((made.get("properties", {}) | self._object_fields).items()))
        return made

    def _inner(self, schema: JSONSchemaProps) -> Steps:
        return (yield from self._encode((yield from self._node(schema))))

    def _node(self, schema: JSONSchemaProps) -> Steps:
        self._nodes += 1
        if self._nodes % _NODES_PER_STEP == 0:
            yield
        keeps_unknown = schema.xKubernetesPreserveUnknownFields
        is_opaque = self._is_v2 and (schema.nullable or keeps_unknown)
        made: Json = {}
        for field, value in schema.ListFields():
            name = field.name
            if name in _UNPUBLISHED or (self._is_v2 and name in _ONLY_IN_V3):
                continue
            if not (is_opaque and name in ("properties", "items")):
                made[field.json_name] = yield from self._value(field, value)
        if not keeps_unknown:
            made.pop("x-kubernetes-preserve-unknown-fields", None)
        if self._is_v2:
            _loosen(made, schema)
        elif schema.xKubernetesIntOrString:
            _unfold(made)
        if schema.xKubernetesEmbeddedResource and not (self._is_v2 and keeps_unknown):
            made["properties"] = dict(sorted((made.get("properties", {}) | self._object_fields).items()))
            made["required"] = list(dict.fromkeys((*made.get("required", ()), "kind", "apiVersion")))
        return made

    def _value(self, field: Any, value: Any) -> Steps:
        if field.name == "properties":
            properties = {}
            for key in sorted(value):
                properties[key] = yield from self._inner(value[key])
            return properties
        if field.name in _JUNCTORS:
            choices = []
            for each in value:
                choices.append((yield from self._inner(each)))
            return choices
        if field.name == "not":
            return (yield from self._inner(value))
        if field.name in ("items", "additionalProperties") and value.HasField("schema"):
            return (yield from self._inner(value.schema))
        if not field.is_repeated:
            return field_to_json(field, value)
        items = []
        for at in range(0, len(value), ITEMS_PER_STEP):
            if at:
                yield
            items += field_to_json(field, value[at : at + ITEMS_PER_STEP])
        return items


def as_it_is(schema: Json) -> Steps:
    """The `encode` of a document in JSON."""
    yield from ()
    return schema


def _loosen(made: Json, schema: JSONSchemaProps) -> None:
    """Takes away each type and requirement that a valid value would not meet in the eyes of version 2."""
    is_open = schema.xKubernetesPreserveUnknownFields and schema.type == "object"
    if schema.nullable or is_open or (schema.type == "array" and "items" not in made):
        made.pop("type", None)
    required = [
        name
        for name in made.pop("required", ())
        if not ("properties" in made and name in schema.properties and schema.properties[name].nullable)
    ]
    if required and not schema.additionalProperties.schema.nullable:
        made["required"] = required


def _unfold(made: Json) -> None:
    """Spells out x-kubernetes-int-or-string, unless the schema does so itself."""
    if "anyOf" not in made and made.get("allOf", [{}])[0].get("anyOf") != _INT_OR_STRING:
        made["anyOf"] = _INT_OR_STRING
    elif made.get("anyOf", _INT_OR_STRING) != _INT_OR_STRING:
        made["allOf"] = [{"anyOf": _INT_OR_STRING}, *made.get("allOf", ())]
