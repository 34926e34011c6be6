"""Describes messages as OpenAPI's schemas, under Kubernetes' names. Pure."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor

from orchestra.api.rest.formats import Type
from orchestra.api.rest.openapi.custom import Json, Publisher, Steps, as_it_is
from orchestra.objects.codec import Field, Schema, Shape, schema_of, type_meta
from orchestra.objects.codec.encode import served_zero
from orchestra.objects.custom import CustomVersion
from orchestra.objects.docs.schemas import SCHEMA_DOCS
from orchestra.objects.generic.docs import choices, field_doc, message_doc
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import apiextensions, meta

TYPE_KEY: Final = "x-kubernetes-group-version-kind"
_META: Final = "io.k8s.apimachinery.pkg.apis.meta.v1"
PATCH: Final = f"{_META}.Patch"

# The packages of our protos that are not in Kubernetes' module `api`.
_PACKAGES: Final = {
    "orchestra.meta.v1": _META,
    "orchestra.rest.v1": _META,
    "orchestra.apiextensions.v1": "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1",
    "orchestra.apiregistration.v1": "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1",
}
_SCALARS: Final[Mapping[Shape, Json]] = {
    Shape.STRING: {"type": "string"},
    Shape.ENUM: {"type": "string"},
    Shape.INT32: {"type": "integer", "format": "int32"},
    Shape.INT64: {"type": "integer", "format": "int64"},
    Shape.BOOL: {"type": "boolean"},
    Shape.BYTES: {"type": "string", "format": "byte"},
    Shape.STRINGS: {"type": "array", "items": {"type": "string"}},
}
_KEYWORDS: Final[Mapping[int, Json]] = {
    FieldDescriptor.TYPE_STRING: _SCALARS[Shape.STRING],
    FieldDescriptor.TYPE_BOOL: _SCALARS[Shape.BOOL],
    FieldDescriptor.TYPE_INT64: _SCALARS[Shape.INT64],
    FieldDescriptor.TYPE_DOUBLE: {"type": "number", "format": "double"},
}
_QUANTITY: Final = "io.k8s.apimachinery.pkg.api.resource.Quantity"
_INT_OR_STRING: Final = "io.k8s.apimachinery.pkg.util.intstr.IntOrString"
_FIELDS: Final = f"{_META}.FieldsV1"
_NAMED: Final = {
    Shape.TIME: f"{_META}.Time",
    Shape.MICRO_TIME: f"{_META}.MicroTime",
    Shape.DURATION: f"{_META}.Duration",
    Shape.QUANTITY: _QUANTITY,
    Shape.INT_OR_STRING: _INT_OR_STRING,
    Shape.RAW: "io.k8s.apimachinery.pkg.runtime.RawExtension",
}
_TIME: Final = {"type": "string", "format": "date-time"}
# The definitions of values that are no messages in JSON.
_VALUES: Final[Mapping[str, Json]] = {
    _NAMED[Shape.TIME]: {"description": "A time to the second, such as 2026-01-31T12:00:00Z.", **_TIME},
    _NAMED[Shape.MICRO_TIME]: {"description": "A time to the microsecond, as in RFC 3339.", **_TIME},
    _NAMED[Shape.DURATION]: {"description": "A length of time, such as 1m30s.", "type": "string"},
    _QUANTITY: {"description": "An amount with an optional suffix, such as 500m or 128Mi.", "type": "string"},
    _INT_OR_STRING: {"description": "A number or a string.", "type": "string", "format": "int-or-string"},
    _NAMED[Shape.RAW]: {"description": "Any JSON object.", "type": "object"},
    _FIELDS: {"description": "A set of fields.", "type": "object"},
    PATCH: {"description": "A patch in the format that the header Content-Type names.", "type": "object"},
}
# The other type that a value may have. Only version 3 can say so.
_ALSO: Final = {_QUANTITY: "number", _INT_OR_STRING: "integer"}


def type_key(api_version: str, kind: str) -> Json:
    """Returns a kind as the extension TYPE_KEY names it."""
    group, _, version = api_version.rpartition("/")
    return {"group": group, "version": version, "kind": kind}


def _name(schema: Schema) -> str:
    package = schema.message_type.DESCRIPTOR.file.package
    if package == "orchestra.rest.v1" and schema.name.startswith("Component"):
        package = "orchestra.core.v1"
    elif package == "orchestra.rest.v1" and schema.name.endswith("Metrics"):
        package = "io.k8s.metrics.pkg.apis.metrics.v1beta1"
    return f"{_PACKAGES.get(package) or package.replace('orchestra.', 'io.k8s.api.', 1)}.{schema.name}"


def _custom_name(form: CustomVersion, kind: str) -> str:
    return ".".join((*reversed(form.group.split(".")), form.version, kind))


class Definitions:
    """Gathers the definitions that one document refers to. `major` is the version of OpenAPI, 2 or 3.

    encode: gives each schema of a custom kind its final form.
    """

    def __init__(self, major: int, encode: Callable[[Json], Steps] = as_it_is) -> None:
        self.major = major
        self._encode = encode
        self._custom: dict[CustomVersion, None] = {}
        # By name: a finished definition, or a message and the resource whose documentation describes it.
        self._wanted: dict[str, Json | tuple[Schema, Resource | None]] = {}
        self._types: dict[Schema, tuple[str, str]] = {}

    def of_value(self, name: str) -> Json:
        """Returns a reference to the definition of a value such as PATCH."""
        value = _VALUES[name]
        if self.major == 3 and name in _ALSO:
            value = {key: each for key, each in value.items() if key != "type"}
            value["oneOf"] = [{"type": "string"}, {"type": _ALSO[name]}]
        return self._refer(name, value)

    def of_type(self, type_: Type, resource: Resource | None) -> Json:
        """Returns a reference to the definition of a kind."""
        if isinstance(resource, CustomVersion):
            if type_.api_version == resource.api_version:
                self._custom[resource] = None
                return self._reference(_custom_name(resource, resource.kind))
            resource = None
        schema = schema_of(type_.message)
        self._types[schema] = type_.api_version, type_.kind
        return self._of_message(schema, resource)

    def of_list(self, type_: Type, resource: Resource | None) -> Json:
        """Returns a reference to the definition of a list of a kind."""
        if isinstance(resource, CustomVersion):
            self._custom[resource] = None
            return self._reference(_custom_name(resource, resource.list_kind))
        definition = self._list(type_, resource, f"{type_.kind}List")
        return self._refer(f"{_name(schema_of(type_.message))}List", definition)

    def _list(self, type_: Type, resource: Resource | None, list_kind: str) -> Json:
        metadata = self._of_message(schema_of(meta.ListMeta), None)
        items = {"type": "array", "items": self._with(self.of_type(type_, resource), {})}
        properties = {
            **_type_fields(),
            "items": {"description": "The objects.", **items},
            "metadata": self._with(metadata, {"description": "The list's revision and its next page."}),
        }
        return {
            "description": f"A list of objects of the kind {type_.kind}.",
            "type": "object",
            "required": ["items"],
            "properties": properties,
            TYPE_KEY: [type_key(type_.api_version, list_kind)],
        }

    def custom(self) -> Iterator[tuple[str, Json] | None]:
        """Makes the definitions of the custom kinds and their lists. None is a pause within a large one."""
        for form in tuple(self._custom):
            metadata = self._of_message(schema_of(meta.ObjectMeta), None)
            described = self._with(metadata, {"description": field_doc(None, "", "metadata")})
            publisher = Publisher(self.major, {**_type_fields(), "metadata": described}, self._encode)
            schema = yield from publisher.root(form.props())
            paths = [{"fieldPath": each.jsonPath.removeprefix(".")} for each in form.spec.selectableFields]
            more = _without_empty(("x-kubernetes-selectable-fields", paths))
            named = {TYPE_KEY: [type_key(form.api_version, form.kind)]}
            yield _custom_name(form, form.kind), (yield from self._encode(schema | named | more))
            listed = self._list(Type(form.api_version, form.kind, form.message), form, form.list_kind)
            yield _custom_name(form, form.list_kind), listed | more

    def all(self) -> Iterator[tuple[str, Json] | None]:
        """Makes the definitions that were referred to, and those that they refer to, one by one."""
        yield from self.custom()
        done = 0
        while done < len(self._wanted):
            for name, wanted in list(self._wanted.items())[done:]:
                done += 1
                yield name, wanted if isinstance(wanted, dict) else self._definition(*wanted)

    def _refer(self, name: str, wanted: Json | tuple[Schema, Resource | None]) -> Json:
        self._wanted.setdefault(name, wanted)
        return self._reference(name)

    def _reference(self, name: str) -> Json:
        return {"$ref": f"#/components/schemas/{name}" if self.major == 3 else f"#/definitions/{name}"}

    def _of_message(self, schema: Schema, resource: Resource | None) -> Json:
        return self._refer(_name(schema), (schema, resource))

    def _with(self, value: Json, more: Json) -> Json:
        """Adds to a schema. In version 3, nothing may stand beside a reference."""
        return (
            {**more, "allOf": [value]} if more and "$ref" in value and self.major == 3 else {**more, **value}
        )

    def _definition(self, schema: Schema, resource: Resource | None) -> Json:
        properties = {field.name: self._property(schema, field, resource) for field in schema}
        named = self._types.get(schema) or type_meta(schema.message_type)
        return _without_empty(
            ("description", message_doc(resource, schema.name)),
            ("type", "object"),
            ("required", [field.name for field in schema if field.required]),
            ("properties", dict(sorted({**(_type_fields() if named else {}), **properties}.items()))),
            (TYPE_KEY, [type_key(*named)] if named else None),
        )

    def _property(self, schema: Schema, field: Field, resource: Resource | None) -> Json:
        value = self._value(field, resource)
        if values := choices(schema.name, field.name):
            value = {**value, "enum": list(values)}
        more = _without_empty(("description", field_doc(resource, schema.name, field.name)), *_merging(field))
        atomic = {"x-kubernetes-map-type": "atomic"} if field.atomic else {}
        if field.is_list:
            return {**more, "type": "array", "items": self._with(value, atomic)}
        if field.is_map:
            return {**more, **atomic, "type": "object", "additionalProperties": value}
        if self.major == 3 and (
            field.key_default or (field.plain and field.always_written and "type" in value)
        ):
            # Clients that merge as the server does take a list's missing keys from here.
            more["default"] = field.key_default or served_zero(field)
        return self._with(value, {**more, **atomic})

    def _value(self, field: Field, resource: Resource | None) -> Json:
        if field.schema is not None:
            return self._of_message(field.schema, resource)
        if field.shape in _SCALARS:
            return _SCALARS[field.shape]
        if field.shape is Shape.JSON_SCHEMA:
            return self._of_schema_part(apiextensions.JSONSchemaProps.DESCRIPTOR)
        return self.of_value(_FIELDS if field.name == "fieldsV1" else _NAMED[field.shape])

    def _of_schema_part(self, message: Any) -> Json:
        """Refers to a message of a definition's schema, which the codec knows only as one value."""
        name = f"{_PACKAGES[message.file.package]}.{message.name}"
        if name not in self._wanted:
            docs = SCHEMA_DOCS[message.name]
            made = self._wanted[name] = {"description": docs[""]}
            # The other messages hold values of several types, and have no fields in JSON.
            if len(docs) > 1:
                properties = {
                    each.json_name: self._with(self._keyword(each), {"description": docs[each.json_name]})
                    for each in message.fields
                }
                required = {"required": ["rule"]} if "rule" in properties else {}
                made.update(type="object", **required, properties=dict(sorted(properties.items())))
        return self._reference(name)

    def _keyword(self, field: Any) -> Json:
        inner = field.message_type
        if inner is not None and inner.GetOptions().map_entry:
            return {"type": "object", "additionalProperties": self._keyword(inner.fields_by_name["value"])}
        value = _KEYWORDS[field.type] if inner is None else self._of_schema_part(inner)
        return {"type": "array", "items": value} if field.is_repeated else value


def _type_fields() -> Json:
    return {
        "apiVersion": {"description": field_doc(None, "", "apiVersion"), "type": "string"},
        "kind": {"description": field_doc(None, "", "kind"), "type": "string"},
    }


def _merging(field: Field) -> Iterable[tuple[str, Any]]:
    """Says how server-side apply and a strategic merge patch treat a field."""
    if field.is_list:
        yield "x-kubernetes-list-type", "map" if field.map_keys else "set" if field.list_set else "atomic"
        yield "x-kubernetes-list-map-keys", list(field.map_keys)
    ways = {
        "merge": field.merge_key or field.merge_set,
        "retainKeys": field.retain_keys,
        "replace": field.replace,
    }
    yield "x-kubernetes-patch-merge-key", field.merge_key
    yield "x-kubernetes-patch-strategy", ",".join(way for way, holds in ways.items() if holds)


def _without_empty(*pairs: tuple[str, Any]) -> Json:
    return {key: value for key, value in pairs if value}
