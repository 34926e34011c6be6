"""Serves /openapi. A document is made at the first request, and kept compressed until its kinds change."""

import asyncio
import hashlib
import zlib
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.rpc.web import Reply, json_reply
from orchestra.api.rest import formats
from orchestra.api.rest.calls import Call, Route
from orchestra.api.rest.discovery import grouped
from orchestra.api.rest.openapi.documents import v2_json, v3_json
from orchestra.api.rest.openapi.gnostic import v2_protobuf
from orchestra.api.rest.openapi.operations import root_of
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import NotAcceptable, no_such_path

V2: Final = "/openapi/v2"
V3: Final = "/openapi/v3"
V2_PROTOBUF: Final = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
# Clients ask by this older name, which Go cannot parse as the type of a response.
_V2_PROTOBUF_ASKED: Final = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_GZIP: Final = 16 + zlib.MAX_WBITS
# Other tasks run after this many pieces of a document, which take a few milliseconds.
_PIECES_PER_TURN: Final = 8
_CHUNK_BYTES: Final = 8 << 10


class _Document(NamedTuple):
    # What the document was made from.
    source: Hashable
    digest: str
    compressed: bytes


class OpenApi:
    """The documents of one master. Bound: one for each version of each group, and two for all of them."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        # The registry's version, and at that version the routes below each path such as apis/apps/v1.
        self._known: tuple[int, Mapping[str, Sequence[Route]]] = -1, {}
        self._documents: dict[str, _Document] = {}
        self._making = asyncio.Lock()

    async def answer(self, call: Call) -> Reply | None:
        """Answers a GET of /openapi/v2, of the index /openapi/v3, or of a document that it lists."""
        path, versions = call.target.path.rstrip("/"), await self._versions()
        if path == V2:
            media = _media(call, (V2_PROTOBUF, _V2_PROTOBUF_ASKED))
            write = v2_json if media == formats.JSON else v2_protobuf
            document = await self._made(media, self._known[0], partial(write, list(versions.values())))
            return await _send(call, document, media)
        _media(call, ())
        if path == V3:
            urls = {root: _url(root, await self._v3(root, routes)) for root, routes in versions.items()}
            return json_reply({"paths": {root: {"serverRelativeURL": url} for root, url in urls.items()}})
        root = path.removeprefix(f"{V3}/")
        if root not in versions:
            raise no_such_path()
        document, digest = await self._v3(root, versions[root]), call.query.text("hash")
        if digest and digest != document.digest:
            # The new address has no hash: in an upgrade, two masters would send a client back and forth.
            return Reply(307, (("location", f"{V3}/{root}"),))
        return await _send(call, document, formats.JSON, is_immutable=bool(digest))

    async def _versions(self) -> Mapping[str, Sequence[Route]]:
        if (version := self._routes.kinds.version) != self._known[0]:
            groups = grouped(await self._routes.all()).values()
            found = {root_of(routes[0].api_version): routes for group in groups for routes in group.values()}
            self._known = version, found
            self._documents = {root: kept for root, kept in self._documents.items() if root in found}
        return self._known[1]

    async def _v3(self, root: str, routes: Sequence[Route]) -> _Document:
        source = tuple((route.name, route.resource) for route in routes)
        return await self._made(root, source, partial(v3_json, routes))

    async def _made(self, key: str, source: Hashable, write: Callable[[], Iterator[bytes]]) -> _Document:
        kept = self._documents.get(key)
        if kept is not None and kept.source == source:
            return kept
        async with self._making:
            kept = self._documents.get(key)
            if kept is None or kept.source != source:
                kept = self._documents[key] = _Document(source, *await _compressed(write()))
            return kept


async def _compressed(pieces: Iterator[bytes]) -> tuple[str, bytes]:
    """Returns the digest of a document, and the document in the format of gzip."""
    digest, compressor, parts = hashlib.sha256(), zlib.compressobj(4, wbits=_GZIP), []
    for count, piece in enumerate(pieces):
        digest.update(piece)
        parts.append(compressor.compress(piece))
        if count % _PIECES_PER_TURN == 0:
            await asyncio.sleep(0)
    return digest.hexdigest().upper(), b"".join(parts) + compressor.flush()


def _url(root: str, document: _Document) -> str:
    return f"{V3}/{root}?hash={document.digest}"


def _media(call: Call, protobuf: tuple[str, ...]) -> str:
    """Returns the first type that the client accepts: JSON, or the first of the names of a protobuf form."""
    for offer in call.request.values("accept") or (formats.JSON,):
        media = offer.partition(";")[0].strip().lower()
        if media in protobuf:
            return protobuf[0]
        if media in (formats.JSON, "application/*", "*/*"):
            return formats.JSON
    raise NotAcceptable(
        f"only the following media types are accepted: {', '.join((formats.JSON, *protobuf))}"
    )


async def _send(call: Call, document: _Document, media: str, *, is_immutable: bool = False) -> Reply | None:
    tag = f'"{document.digest}"'
    caching = "private, max-age=31536000, immutable" if is_immutable else "no-cache, private"
    headers = [("etag", tag), ("cache-control", caching), ("vary", "Accept, Accept-Encoding")]
    if call.has_tag(tag):
        return Reply(304, headers)
    if "gzip" in call.request.values("accept-encoding"):
        return Reply(
            200, (("content-type", media), ("content-encoding", "gzip"), *headers), document.compressed
        )
    return await call.send(media, _inflated(document.compressed), headers)


def _inflated(compressed: bytes) -> Iterator[bytes]:
    inflater = zlib.decompressobj(_GZIP)
    for at in range(0, len(compressed), _CHUNK_BYTES):
        yield inflater.decompress(compressed[at : at + _CHUNK_BYTES])
