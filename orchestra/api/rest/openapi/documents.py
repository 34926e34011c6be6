"""Writes whole OpenAPI documents as JSON, in small pieces between which other work can go on. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from json import JSONEncoder
from typing import Final

from orchestra.api.rest.calls import Route
from orchestra.api.rest.health import KUBERNETES_VERSION
from orchestra.api.rest.openapi.definitions import Definitions, Json
from orchestra.api.rest.openapi.operations import paths

INFO: Final = {"title": "Kubernetes", "version": KUBERNETES_VERSION.rpartition(".")[0]}
_TOKEN: Final = {
    "BearerToken": {"type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer TOKEN"}
}

_dumps = JSONEncoder(separators=(",", ":"), check_circular=False).encode


def v3_json(routes: Sequence[Route]) -> Iterator[bytes]:
    """Yields the document of one version of an API group."""
    definitions = Definitions(3)
    yield f'{{"openapi":"3.0.0","info":{_dumps(INFO)},"paths":{{'.encode()
    yield from _members(paths(routes, definitions))
    yield f'}},"components":{{"securitySchemes":{_dumps(_TOKEN)},"schemas":{{'.encode()
    yield from _members(definitions.all())
    yield b"}}}"


def v2_json(versions: Iterable[Sequence[Route]]) -> Iterator[bytes]:
    """Yields the one document of all groups, given the routes of each of their versions."""
    definitions = Definitions(2)
    head = {"swagger": "2.0", "info": INFO, "securityDefinitions": _TOKEN, "security": [{"BearerToken": []}]}
    yield f'{_dumps(head)[:-1]},"paths":{{'.encode()
    yield from _members(path for routes in versions for path in paths(routes, definitions))
    yield b'},"definitions":{'
    yield from _members(definitions.all())
    yield b"}}"


def _members(members: Iterable[tuple[str, Json]]) -> Iterator[bytes]:
    for count, (name, value) in enumerate(members):
        yield f"{',' * bool(count)}{_dumps(name)}:{_dumps(value)}".encode()
