"""Encodes OpenAPI v2 and v3 documents as JSON. It does no I/O.

The documents are large, so the functions yield small pieces of bytes, some of them empty. The caller lets
other tasks run in between.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from orchestra.api.rest.calls import RestRoute
from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import Definitions
from orchestra.api.rest.openapi.operations import generate_paths
from orchestra.base import large_json
from orchestra.base.versions import KUBERNETES_VERSION

INFO: Final = {"title": "Kubernetes", "version": KUBERNETES_VERSION.rpartition(".")[0]}
_SECURITY_SCHEMES: Final = {
    "BearerToken": {"type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer TOKEN"}
}

# The members of a document's paths or of its schema definitions, as (name, value). None marks a point where
# the consumer may pause.
Members: TypeAlias = Iterable[tuple[str, Json] | None]

_dumps = large_json.encoder(check_circular=False)


def v3_json(routes: Sequence[RestRoute]) -> Iterator[bytes]:
    """Yields the OpenAPI v3 document for the routes of one version of an API group."""
    definitions = Definitions(major=3)
    yield f'{{"openapi":"3.0.0","info":{_dumps(INFO)},"paths":{{'.encode()
    yield from _members(generate_paths(routes, definitions))
    yield f'}},"components":{{"securitySchemes":{_dumps(_SECURITY_SCHEMES)},"schemas":{{'.encode()
    yield from _members(definitions.generate_all())
    yield b"}}}"


class V2JsonWriter:
    """Writes the OpenAPI v2 document, which covers all groups, in parts that can be cached separately.

    A part is a group of consecutive entries in the document's "paths" object or in its "definitions" object.
    In each of the two objects, the built-in kinds share the first part, and each custom kind or aggregated
    API has one of its own. A part that is not the first (`is_first` is False) begins with a comma.
    """

    def definitions(self) -> Definitions:
        """Returns a new collector for the definitions that the paths of a part refer to."""
        return Definitions(major=2)

    def encode_paths(self, members: Members, is_first: bool) -> Iterator[bytes]:
        """Yields the bytes of one part of the "paths" object."""
        yield b"" if is_first else b","
        yield from _members(members)

    def encode_definitions(self, members: Members, is_first: bool) -> Iterator[bytes]:
        """Yields the bytes of one part of the "definitions" object."""
        return self.encode_paths(members, is_first)

    def frame(self, paths_size: int, definitions_size: int) -> tuple[bytes, bytes, bytes]:
        """Returns the bytes before the paths, between the paths and the definitions, and at the end.

        The arguments are the total bytes of the parts. Only the subclass that writes this document as
        protobuf needs them.
        """
        head = {
            "swagger": "2.0",
            "info": INFO,
            "securityDefinitions": _SECURITY_SCHEMES,
            "security": [{"BearerToken": []}],
        }
        return f'{_dumps(head)[:-1]},"paths":{{'.encode(), b'},"definitions":{', b"}}"


def _members(members: Members) -> Iterator[bytes]:
    """Yields the entries of a JSON object without its braces, and b"" for each pause."""
    comma = ""
    for member in members:
        if member is None:
            yield b""
        else:
            yield f"{comma}{_dumps(member[0])}:{_dumps(member[1])}".encode()
            comma = ","
