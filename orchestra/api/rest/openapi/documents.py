"""Writes whole OpenAPI documents as JSON, in small pieces between which other work can go on. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from orchestra.api.rest.calls import Route
from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import Definitions
from orchestra.api.rest.openapi.operations import paths
from orchestra.base import large_json
from orchestra.base.versions import KUBERNETES_VERSION

INFO: Final = {"title": "Kubernetes", "version": KUBERNETES_VERSION.rpartition(".")[0]}
_TOKEN: Final = {
    "BearerToken": {"type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer TOKEN"}
}

# Paths or definitions by their names. None is a pause.
Members: TypeAlias = Iterable[tuple[str, Json] | None]

_dumps = large_json.encoder(check_circular=False)


def v3_json(routes: Sequence[Route]) -> Iterator[bytes]:
    """Yields the document of one version of an API group."""
    definitions = Definitions(3)
    yield f'{{"openapi":"3.0.0","info":{_dumps(INFO)},"paths":{{'.encode()
    yield from _members(paths(routes, definitions))
    yield f'}},"components":{{"securitySchemes":{_dumps(_TOKEN)},"schemas":{{'.encode()
    yield from _members(definitions.all())
    yield b"}}}"


class V2Json:
    """Joins the document of all groups from parts, so that a changed kind needs only one new part.

    A part has the paths or the definitions of the built-in kinds, which come first, or of one custom kind.
    """

    def definitions(self) -> Definitions:
        """Returns what gathers the definitions of a part."""
        return Definitions(2)

    def of_paths(self, members: Members, is_first: bool) -> Iterator[bytes]:
        """Yields a part with paths."""
        yield b"" if is_first else b","
        yield from _members(members)

    def of_definitions(self, members: Members, is_first: bool) -> Iterator[bytes]:
        """Yields a part with definitions."""
        return self.of_paths(members, is_first)

    def frame(self, paths_size: int, definitions_size: int) -> tuple[bytes, bytes, bytes]:
        """Returns what comes before the paths, between them and the definitions, and after those."""
        head = {
            "swagger": "2.0",
            "info": INFO,
            "securityDefinitions": _TOKEN,
            "security": [{"BearerToken": []}],
        }
        return f'{_dumps(head)[:-1]},"paths":{{'.encode(), b'},"definitions":{', b"}}"


def _members(members: Members) -> Iterator[bytes]:
    comma = ""
    for member in members:
        if member is None:
            yield b""
        else:
            yield f"{comma}{_dumps(member[0])}:{_dumps(member[1])}".encode()
            comma = ","
