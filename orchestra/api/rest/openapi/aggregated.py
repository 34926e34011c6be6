"""Extracts one aggregated API from an extension API server's OpenAPI v2 document.

A master merges the result into its own /openapi/v2. kubectl and helm reject that whole document if it has a
single error, so only what is known to be well-formed is copied. A malformed schema is copied without its
type, and so accepts every value.

`extract_api` runs in a thread.
"""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import GVK_EXTENSION
from orchestra.objects.aggregation import parse_json_object

_REFERENCE: Final = "#/definitions/"
_DEPTH_MAX: Final = 32
# A "node" is an element of the document: a schema, property, parameter or response. After this many nodes of
# one definition or path, its remaining schemas lose their type, and its remaining parameters and responses
# are dropped. The master encodes each definition or path in one call, which blocks its event loop.
_NODES_MAX: Final = 2000
# The most items that are copied from a list.
_ITEMS_MAX: Final = 1000
# An API with more nodes than this in total is rejected.
_ALL_NODES_MAX: Final = 200_000
_SCALARS: Final = ("string", "number", "integer", "boolean")
_METHODS: Final = ("get", "put", "post", "delete", "patch")
_SCHEMA_STRING_KEYS: Final = (
    "description",
    "format",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
    "x-kubernetes-patch-merge-key",
    "x-kubernetes-patch-strategy",
)


class AggregatedOpenApi(NamedTuple):
    """The OpenAPI v2 paths of one aggregated API, and the definitions that they refer to."""

    paths: Json
    definitions: Json


def extract_api(text: bytes, group: str, version: str) -> AggregatedOpenApi:
    """Extracts one version of one group from a server's JSON document. Raises: ValueError."""
    sanitizer = _Sanitizer(parse_json_object(text), group, version)
    paths = {
        path: sanitizer.path(item)
        for path, item in _members(sanitizer.document, "paths")
        if path.startswith(f"/apis/{group}/{version}/")
    }
    definitions: Json = {}
    while sanitizer.pending_definitions:
        name = sanitizer.pending_definitions.pop()
        if name not in definitions:
            definitions[name] = sanitizer.definition(name)
    return AggregatedOpenApi(paths, dict(sorted(definitions.items())))


def _get(parent: object, key: str, type_: type) -> Any:
    """Returns `parent[key]` if it exists and has this type, and otherwise the type's empty value."""
    found = parent.get(key) if isinstance(parent, dict) else None
    return found if isinstance(found, type_) else type_()


def _valid_utf8(text: str) -> str:
    """Replaces lone surrogates, which JSON allows but UTF-8 cannot encode."""
    return text.encode(errors="replace").decode()


def _members(parent: object, key: str) -> Iterator[tuple[str, Any]]:
    """Yields the entries of the JSON object `parent[key]`."""
    return ((_valid_utf8(name), value) for name, value in _get(parent, key, dict).items())


def _copy_strings(parent: object, *keys: str) -> Json:
    """Copies those of the keys whose values are non-empty strings."""
    return {key: _valid_utf8(found) for key in keys if (found := _get(parent, key, str))}


def _copy_string_lists(parent: object, *keys: str) -> Json:
    """Copies those of the keys whose values are non-empty lists, and keeps only the strings in them."""
    lists = {key: _get(parent, key, list)[:_ITEMS_MAX] for key in keys}
    return {
        key: [_valid_utf8(each) for each in items if isinstance(each, str)]
        for key, items in lists.items()
        if items
    }


class _Sanitizer:
    """Makes sanitized copies of the paths and definitions of an untrusted document."""

    def __init__(self, document: Json, group: str, version: str) -> None:
        self.document = document
        # The names of the definitions that have been referred to, and still have to be copied.
        self.pending_definitions: list[str] = []
        self._definitions = dict(_members(document, "definitions"))
        self._api = {"group": group, "version": version}
        # The nodes copied for the current definition or path, and in total.
        self._nodes = 0
        self._all_nodes = 0

    def _count(self, nodes: int = 1) -> bool:
        """Counts nodes, and returns whether the current definition or path is within its limit.

        Raises: ValueError if the total is exceeded.
        """
        self._nodes += nodes
        self._all_nodes += nodes
        if self._all_nodes > _ALL_NODES_MAX:
            raise ValueError(f"its OpenAPI document has more than {_ALL_NODES_MAX} parts")
        return self._nodes <= _NODES_MAX

    def _own_gvk(self, gvk: object) -> Json | None:
        """Copies a group-version-kind if it belongs to this API. A server may describe only its own kinds."""
        found = _copy_strings(gvk, "group", "kind", "version")
        return found if "kind" in found and self._api.items() <= found.items() else None

    def definition(self, name: str) -> Json:
        self._nodes = 0
        source = self._definitions[name]
        result = self._schema(source, depth=0)
        # Drop a top-level $ref, because such aliases could form a cycle, as in A -> B -> A.
        result.pop("$ref", None)
        own_gvks = list(filter(None, map(self._own_gvk, _get(source, GVK_EXTENSION, list)[:_ITEMS_MAX])))
        return result | ({GVK_EXTENSION: own_gvks} if own_gvks else {})

    def _schema(self, source: object, depth: int) -> Json:
        result = _copy_strings(source, *_SCHEMA_STRING_KEYS)
        properties = dict(_members(source, "properties"))
        type_ = _get(source, "type", str)
        if depth > _DEPTH_MAX or not self._count(1 + len(properties)):
            return result
        result |= _copy_string_lists(source, "x-kubernetes-list-map-keys")
        name = _valid_utf8(_get(source, "$ref", str)).removeprefix(_REFERENCE)
        if name in self._definitions:
            self.pending_definitions.append(name)
            result["$ref"] = _REFERENCE + name
        elif type_ in _SCALARS:
            result |= {"type": type_, **(_copy_string_lists(source, "enum") if type_ == "string" else {})}
        elif type_ == "array":
            result |= {"type": type_, "items": self._schema(_get(source, "items", dict), depth + 1)}
        elif properties:
            result |= {"type": "object", **_copy_string_lists(source, "required")}
            result["properties"] = {key: self._schema(each, depth + 1) for key, each in properties.items()}
        elif type_ == "object":
            result["type"] = type_
            if values := _get(source, "additionalProperties", dict):
                result["additionalProperties"] = self._schema(values, depth + 1)
        return result

    def path(self, source: object) -> Json:
        self._nodes = 0
        operations = {
            name: self._operation(found) for name in _METHODS if (found := _get(source, name, dict))
        }
        return self._parameters(source) | operations

    def _operation(self, source: Json) -> Json:
        result = _copy_strings(source, "description", "operationId", "x-kubernetes-action")
        result |= _copy_string_lists(source, "tags", "produces", "consumes") | self._parameters(source)
        if gvk := self._own_gvk(source.get(GVK_EXTENSION)):
            result[GVK_EXTENSION] = gvk
        responses = result["responses"] = {}
        for code, response in _members(source, "responses"):
            if self._count():
                responses[code] = {"description": "", **_copy_strings(response, "description")}
                if schema := _get(response, "schema", dict):
                    responses[code]["schema"] = self._schema(schema, depth=0)
        return result

    def _parameters(self, parent: object) -> Json:
        """Copies the parameters of a path or an operation, and inlines references to shared ones."""
        result = []
        for source in _get(parent, "parameters", list):
            if shared := _get(source, "$ref", str).removeprefix("#/parameters/"):
                source = _get(self.document, "parameters", dict).get(shared)
            parameter = _copy_strings(source, "name", "in") | {"required": _get(source, "required", bool)}
            if not self._count() or "name" not in parameter:
                continue
            if parameter.get("in") == "body":
                result.append(parameter | {"schema": self._schema(_get(source, "schema", dict), depth=0)})
            elif parameter.get("in") in ("query", "path"):
                result.append(parameter | {"type": "string"} | _copy_strings(source, "description", "type"))
        return {"parameters": result} if result else {}
