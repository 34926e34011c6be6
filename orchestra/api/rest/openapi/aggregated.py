"""Takes one API out of an aggregated server's OpenAPI v2 document, for the document of all groups. Pure.

kubectl and helm refuse the whole document for one mistake in it. So only what is known to be well-formed is
kept, and any other schema becomes one that takes every value.
"""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import TYPE_KEY
from orchestra.objects.aggregation import parse_json_object

_REFERENCE: Final = "#/definitions/"
_DEPTH_MAX: Final = 32
# Of one definition or path, which is encoded in one step.
_NODES_MAX: Final = 2000
_ITEMS_MAX: Final = 1000
_ALL_NODES_MAX: Final = 200_000
_SCALARS: Final = ("string", "number", "integer", "boolean")
_METHODS: Final = ("get", "put", "post", "delete", "patch")
_SCHEMA_TEXTS: Final = (
    "description",
    "format",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
    "x-kubernetes-patch-merge-key",
    "x-kubernetes-patch-strategy",
)


class Foreign(NamedTuple):
    """The paths of one API, and the definitions that they need."""

    paths: Json
    definitions: Json


def read_foreign(text: bytes, group: str, version: str) -> Foreign:
    """Reads a server's document. Raises: ValueError."""
    reader = _Reader(parse_json_object(text), group, version)
    paths = {
        path: reader.path(item)
        for path, item in _members(reader.document, "paths")
        if path.startswith(f"/apis/{group}/{version}/")
    }
    definitions: Json = {}
    while reader.wanted:
        if (name := reader.wanted.pop()) not in definitions:
            definitions[name] = reader.definition(name)
    return Foreign(paths, dict(sorted(definitions.items())))


def _get(holder: object, key: str, type_: type) -> Any:
    found = holder.get(key) if isinstance(holder, dict) else None
    return found if isinstance(found, type_) else type_()


def _text(text: str) -> str:
    return text.encode(errors="replace").decode()


def _members(holder: object, key: str) -> Iterator[tuple[str, Any]]:
    return ((_text(name), value) for name, value in _get(holder, key, dict).items())


def _texts(holder: object, *keys: str) -> Json:
    return {key: _text(found) for key in keys if (found := _get(holder, key, str))}


def _lists(holder: object, *keys: str) -> Json:
    found = {key: _get(holder, key, list)[:_ITEMS_MAX] for key in keys}
    return {key: [_text(each) for each in its if isinstance(each, str)] for key, its in found.items() if its}


class _Reader:
    def __init__(self, document: Json, group: str, version: str) -> None:
        self.document = document
        # The names of the definitions that have been referred to.
        self.wanted: list[str] = []
        self._definitions = dict(_members(document, "definitions"))
        self._api = {"group": group, "version": version}
        self._nodes = self._all_nodes = 0

    def _count(self, nodes: int = 1) -> bool:
        """Returns whether the current definition or path has room for more. Raises: ValueError."""
        self._nodes = self._nodes + nodes
        self._all_nodes = self._all_nodes + nodes
        if self._all_nodes > _ALL_NODES_MAX:
            raise ValueError(f"its OpenAPI document has more than {_ALL_NODES_MAX} parts")
        return self._nodes <= _NODES_MAX

    def _own_type(self, named: object) -> Json | None:
        """A server describes its own kinds only."""
        found = _texts(named, "group", "kind", "version")
        return found if "kind" in found and self._api.items() <= found.items() else None

    def definition(self, name: str) -> Json:
        self._nodes = 0
        source = self._definitions[name]
        made = self._schema(source, 0)
        # A definition that is only a reference may lead to itself.
        made.pop("$ref", None)
        types = list(filter(None, map(self._own_type, _get(source, TYPE_KEY, list)[:_ITEMS_MAX])))
        return made | ({TYPE_KEY: types} if types else {})

    def _schema(self, source: object, depth: int) -> Json:
        made = _texts(source, *_SCHEMA_TEXTS)
        properties = dict(_members(source, "properties"))
        type_ = _get(source, "type", str)
        if depth > _DEPTH_MAX or not self._count(1 + len(properties)):
            return made
        made |= _lists(source, "x-kubernetes-list-map-keys")
        if (name := _text(_get(source, "$ref", str)).removeprefix(_REFERENCE)) in self._definitions:
            self.wanted.append(name)
            made["$ref"] = _REFERENCE + name
        elif type_ in _SCALARS:
            made |= {"type": type_, **(_lists(source, "enum") if type_ == "string" else {})}
        elif type_ == "array":
            made |= {"type": type_, "items": self._schema(_get(source, "items", dict), depth + 1)}
        elif properties:
            made |= {"type": "object", **_lists(source, "required")}
            made["properties"] = {key: self._schema(each, depth + 1) for key, each in properties.items()}
        elif type_ == "object":
            made["type"] = type_
            if values := _get(source, "additionalProperties", dict):
                made["additionalProperties"] = self._schema(values, depth + 1)
        return made

    def path(self, source: object) -> Json:
        self._nodes = 0
        operations = {
            name: self._operation(found) for name in _METHODS if (found := _get(source, name, dict))
        }
        return self._parameters(source) | operations

    def _operation(self, source: Json) -> Json:
        made = _texts(source, "description", "operationId", "x-kubernetes-action")
        made |= _lists(source, "tags", "produces", "consumes") | self._parameters(source)
        if named := self._own_type(source.get(TYPE_KEY)):
            made[TYPE_KEY] = named
        responses = made["responses"] = {}
        for code, response in _members(source, "responses"):
            if self._count():
                responses[code] = {"description": "", **_texts(response, "description")}
                if schema := _get(response, "schema", dict):
                    responses[code]["schema"] = self._schema(schema, 0)
        return made

    def _parameters(self, holder: object) -> Json:
        made = []
        for source in _get(holder, "parameters", list):
            if shared := _get(source, "$ref", str).removeprefix("#/parameters/"):
                source = _get(self.document, "parameters", dict).get(shared)
            one = _texts(source, "name", "in") | {"required": _get(source, "required", bool)}
            if not self._count() or "name" not in one:
                continue
            if one.get("in") == "body":
                made.append(one | {"schema": self._schema(_get(source, "schema", dict), 0)})
            elif one.get("in") in ("query", "path"):
                made.append(one | {"type": "string"} | _texts(source, "description", "type"))
        return {"parameters": made} if made else {}
