"""A vocabulary for declaring the schema of a custom kind in Python, with Python checks in place of CEL rules.

The checks are no part of the OpenAPI schema, so a CRD with an equal schema does not get them. They run when
CEL rules would, on pruned and defaulted values, and are ratcheted in the same way.
"""

import copy
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from orchestra.pb import apiextensions

if TYPE_CHECKING:
    from orchestra.objects.schemas.nodes import Check, SchemaNode, UpdateCheck

Props: TypeAlias = apiextensions.JSONSchemaProps
# A JSON object, as a check sees it.
Fields: TypeAlias = Mapping[str, Any]


@dataclass(frozen=True)
class Schema:
    """The schema of one value."""

    # All keywords except `properties` and `items`.
    keywords: Props
    fields: Mapping[str, "Schema"] = field(default_factory=dict)
    items: "Schema | None" = None
    checks: tuple["Check", ...] = ()
    update_checks: tuple["UpdateCheck", ...] = ()

    def having(self, keywords: Props) -> "Schema":
        """Returns a copy with further keywords."""
        merged = Props()
        merged.MergeFrom(self.keywords)
        merged.MergeFrom(keywords)
        return replace(self, keywords=merged)

    def described(self, description: str) -> "Schema":
        return self.having(Props(description=description))

    def default(self, value: object) -> "Schema":
        return self.having(Props(default=json_value(value)))

    def atomic(self) -> "Schema":
        """Returns a copy that server-side apply replaces as a whole."""
        return self.having(Props(xKubernetesMapType="atomic"))

    def checked(self, *checks: "Check") -> "Schema":
        return replace(self, checks=self.checks + checks)

    def checked_on_update(self, *checks: "UpdateCheck") -> "Schema":
        return replace(self, update_checks=self.update_checks + checks)

    def props(self) -> Props:
        """Returns the OpenAPI schema."""
        props = Props(properties={name: schema.props() for name, schema in self.fields.items()})
        props.MergeFrom(self.keywords)
        if self.items is not None:
            props.items.schema.CopyFrom(self.items.props())
        return props

    def attach_checks(self, shared: "SchemaNode") -> "SchemaNode":
        """Returns the compiled `props()` with the checks. It copies the shared nodes that it changes."""
        properties = {name: self.fields[name].attach_checks(each) for name, each in shared.properties.items()}
        items = self.items.attach_checks(shared.items) if self.items and shared.items else None
        has_checks_below = any(child and child.has_rules for child in (*properties.values(), items))
        if not (self.checks or self.update_checks or has_checks_below):
            return shared
        node = copy.copy(shared)
        node.properties = properties
        node.items = items
        node.checks = self.checks
        node.update_checks = self.update_checks
        node.has_rules = True
        return node


def json_value(value: object) -> apiextensions.JSON:
    return apiextensions.JSON(raw=json.dumps(value, sort_keys=True, separators=(",", ":")).encode())


def _with_description(keywords: Props, description: str | None) -> Schema:
    return Schema(keywords).described(description) if description else Schema(keywords)


def text(
    description: str | None = None,
    *,
    min_length: int | None = None,
    max_length: int | None = None,
    pattern: str | None = None,
) -> Schema:
    keywords = Props(type="string", minLength=min_length, maxLength=max_length)
    if pattern is not None:
        keywords.pattern = pattern
    return _with_description(keywords, description)


def timestamp(description: str) -> Schema:
    return Schema(Props(type="string", format="date-time", description=description))


def choice(description: str | None, *values: str | int) -> Schema:
    """Returns an enum of strings or of integers."""
    json_type = "string" if isinstance(values[0], str) else "integer"
    return _with_description(Props(type=json_type, enum=map(json_value, values)), description)


def integer(
    description: str, *, minimum: int | None = None, maximum: int | None = None, bits: Literal[32, 64] = 32
) -> Schema:
    return Schema(
        Props(type="integer", format=f"int{bits}", description=description, minimum=minimum, maximum=maximum)
    )


def boolean(description: str) -> Schema:
    return Schema(Props(type="boolean", description=description))


def list_of(
    description: str,
    items: Schema,
    *,
    min_items: int | None = None,
    max_items: int | None = None,
    key: str | None = None,
) -> Schema:
    """Returns an atomic list or, with `key`, a list whose items are identified by that field."""
    keywords = Props(
        type="array",
        description=description,
        minItems=min_items,
        maxItems=max_items,
        xKubernetesListType="map" if key else "atomic",
        xKubernetesListMapKeys=[key] if key else [],
    )
    return Schema(keywords, items=items)


def set_of(description: str, items: Schema, *, max_items: int) -> Schema:
    return list_of(description, items, max_items=max_items).having(Props(xKubernetesListType="set"))


def map_of(description: str, values: Schema, *, max_entries: int | None = None) -> Schema:
    """Returns an object with arbitrary keys. Checks belong on the map: those of `values` would not run."""
    additional = apiextensions.JSONSchemaPropsOrBool(allows=True, schema=values.props())
    return Schema(
        Props(
            type="object", description=description, maxProperties=max_entries, additionalProperties=additional
        )
    )


def record(
    description: str,
    *,
    required: Mapping[str, Schema] | None = None,
    optional: Mapping[str, Schema] | None = None,
) -> Schema:
    """Returns an object with fixed fields."""
    keywords = Props(type="object", description=description, required=sorted(required or ()))
    return Schema(keywords, fields={**(required or {}), **(optional or {})})


def union(description: str, members: Mapping[str, tuple[str, Schema]]) -> Schema:
    """Returns an object with a `type`, and the one field that `members` names for that type."""

    def check_member(value: Fields) -> Iterable[str]:
        for member_type, (name, _schema) in members.items():
            if value["type"] == member_type and name not in value:
                yield f"the type {member_type} needs {name}"
            if value["type"] != member_type and name in value:
                yield f"{name} is only for the type {member_type}"

    selector = choice("Which of the other fields is set.", *members)
    schema = record(description, required={"type": selector}, optional=dict(members.values()))
    return schema.checked(check_member)


def api_object(
    description: str, *, required: Mapping[str, Schema], optional: Mapping[str, Schema] | None = None
) -> Schema:
    """Returns the schema of a whole object, which also has apiVersion, kind and metadata."""
    standard = {
        "apiVersion": text("The group and version of the API that the object is written in."),
        "kind": text("The object's kind."),
        "metadata": Schema(Props(type="object")),
    }
    return record(description, required=required, optional={**standard, **(optional or {})})


def immutable(value: object, old: object) -> Iterable[str]:
    if value != old:
        yield "cannot be changed"


def has_duplicates(values: Sequence[object]) -> bool:
    return len(set(values)) < len(values)
