"""Serves /openapi. A document is made at the first request, and kept compressed until its kinds change."""

import asyncio
import hashlib
import zlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, groupby
from typing import Any, Final, NamedTuple

from orchestra import __version__
from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.memory import release_memory_soon
from orchestra.aio.rpc.web import HttpResponse, json_reply
from orchestra.aio.time_slicing import run_time_sliced
from orchestra.api.rest import formats
from orchestra.api.rest.aggregation.documents import Documents, first_fetch
from orchestra.api.rest.calls import Call, Route
from orchestra.api.rest.discovery import grouped
from orchestra.api.rest.openapi.aggregated import Foreign
from orchestra.api.rest.openapi.documents import Members, V2Json, v3_json
from orchestra.api.rest.openapi.gnostic import V2Protobuf
from orchestra.api.rest.openapi.operations import paths, root_of
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import NotAcceptable, no_such_path
from orchestra.base.steps import Steps, finish
from orchestra.objects.custom import CustomVersion
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.resources import Resource

V2: Final = "/openapi/v2"
V3: Final = "/openapi/v3"
V2_PROTOBUF: Final = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
# Clients ask by this older name, which Go cannot parse as the type of a response.
_V2_PROTOBUF_ASKED: Final = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_GZIP: Final = 16 + zlib.MAX_WBITS
# Other tasks run after this many pieces of a document, which take a few milliseconds.
_PIECES_PER_TURN: Final = 8
_CHUNK_BYTES: Final = 8 << 10
_SLICE_BYTES: Final = 64 << 10
# Counted compressed.
DOCUMENTS_BYTES: Final = 32 << 20


class _Packed(NamedTuple):
    """A document or a part of one, in the format of gzip."""

    digest: str
    size: int
    compressed: bytes


class _Section(NamedTuple):
    """What the built-in kinds, or one version of a custom kind, add to the document of version 2."""

    paths: _Packed
    definitions: _Packed
    # The names of both, which an aggregated server cannot take.
    names: Collection[str] = ()


class OpenApi:
    """The documents of one master.

    Bound: DOCUMENTS_BYTES, from which the least recently used are dropped, and the sections of the kinds that
    are served.
    """

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        # By path or media type, each with what it was made from.
        self._documents: OrderedDict[str, tuple[Hashable, _Packed]] = OrderedDict()
        # By kind, which is None for all built-in ones; then by media type and form.
        self._sections: dict[Kind | None, dict[tuple[str, Resource | None], _Section]] = {}
        self._making_v2 = asyncio.Lock()
        self._making_v3 = asyncio.Lock()
        routes.kinds.follow(self._forget)

    def _forget(self, kind: Kind) -> None:
        self._sections.pop(kind, None)

    async def answer(self, call: Call) -> HttpResponse | None:
        """Answers a GET of /openapi/v2, of the index /openapi/v3, or of a document that it lists."""
        path = call.target.path.rstrip("/")
        media = _media(call, (V2_PROTOBUF, _V2_PROTOBUF_ASKED) if path == V2 else ())
        await self._routes.defined.catch_up()
        if path == V2:
            fetched = [each for each in await self._aggregated() if each.v2 is not None]
            source = self._routes.kinds.version, *((each.root, each.v2_digest) for each in fetched)
            make = partial(self._v2, media, [each.v2 for each in fetched if each.v2])
            return await _send(call, await self._kept(media, source, make, self._making_v2), media)
        if path == V3:
            roots = await self._roots(None)
            urls = {root: f"{V3}/{root}?hash={await self._hash(root, each)}" for root, each in roots.items()}
            # These have no hash, because a server redirects the request for an outdated one.
            urls |= {each.root: f"{V3}/{each.root}" for each in await self._aggregated() if each.has_v3}
            return json_reply({"paths": {root: {"serverRelativeURL": url} for root, url in urls.items()}})
        root = path.removeprefix(f"{V3}/")
        aggregator = self._routes.aggregator
        match root.split("/"):
            case ["apis", group, version] if service := await aggregator.find(group, version):
                return await aggregator.pass_on(call, service, partial(self._own_v3, root))
        return await self._own_v3(root, call)

    async def _aggregated(self) -> Sequence[Documents]:
        aggregator = self._routes.aggregator
        fetched = list(aggregator.documents(await aggregator.services()).values())
        await first_fetch(fetched, of_openapi=True)
        return fetched

    async def _own_v3(self, root: str, call: Call) -> HttpResponse | None:
        routes = (await self._roots(root.rpartition("/")[0].partition("/")[2])).get(root)
        if routes is None:
            raise no_such_path()
        digest = await self._hash(root, routes)
        asked = call.query.text("hash")
        if asked and asked != digest:
            # The new address has no hash: in an upgrade, two masters would send a client back and forth.
            return HttpResponse(307, (("location", f"{V3}/{root}"),))
        document = (await self._v3(root, routes))._replace(digest=digest)
        return await _send(call, document, formats.JSON, is_immutable=bool(asked))

    async def _roots(self, group: str | None) -> Mapping[str, Sequence[Route]]:
        """Returns the routes below each path such as apis/apps/v1, of one group or of all."""
        groups = grouped(await self._routes.all(group)).values()
        return {root_of(routes[0].api_version): routes for each in groups for routes in each.values()}

    async def _hash(self, root: str, routes: Sequence[Route]) -> str:
        """Returns what changes with a document of version 3. That of custom kinds is not made for this."""
        return _fingerprint(routes) or (await self._v3(root, routes)).digest

    async def _v3(self, root: str, routes: Sequence[Route]) -> _Packed:
        is_custom = any(route.is_custom for route in routes)
        return await self._kept(
            root, _fingerprint(routes), lambda: _packed(v3_json(routes), is_long=is_custom), self._making_v3
        )

    async def _v2(self, media: str, foreign: Sequence[Foreign]) -> _Packed:
        writer = V2Json() if media == formats.JSON else V2Protobuf()
        by_form: dict[Resource | None, list[Sequence[Route]]] = {None: []}
        for routes in (await self._roots(None)).values():
            by_form[None].append([route for route in routes if not route.is_custom])
            for form, its in groupby((each for each in routes if each.is_custom), lambda each: each.resource):
                by_form.setdefault(form, []).append(list(its))
        sections = [await self._section(media, writer, form, routes) for form, routes in by_form.items()]
        taken = {name for each in sections for name in each.names} if foreign else set()
        for each in foreign:
            sections.append(
                _Section(
                    await _foreign_part(writer.of_paths, each.paths, taken),
                    await _foreign_part(writer.of_definitions, each.definitions, taken),
                )
            )
        first = [each.paths for each in sections]
        second = [each.definitions for each in sections]
        head, middle, end = writer.frame(*(sum(part.size for part in each) for each in (first, second)))
        return await _packed(
            chain((head,), *map(_inflated, first), (middle,), *map(_inflated, second), (end,))
        )

    async def _section(
        self, media: str, writer: V2Json, form: Resource | None, versions: Sequence[Sequence[Route]]
    ) -> _Section:
        kind = None if form is None else form.stored
        kept = self._sections.setdefault(kind, {}) if kind is None or kind in self._routes.kinds else {}
        if (media, form) not in kept:
            wanted = writer.definitions()
            is_first = form is None
            names = list[str]()

            def noted(members: Members) -> Members:
                for member in members:
                    names.extend(member[:1] if member else ())
                    yield member

            members = (path for routes in versions for path in paths(routes, wanted))
            kept[media, form] = _Section(
                await _packed(writer.of_paths(noted(members), is_first)),
                await _packed(
                    writer.of_definitions(noted(wanted.all() if is_first else wanted.custom()), is_first),
                    is_long=not is_first,
                ),
                names,
            )
        return kept[media, form]

    async def _kept(
        self, key: str, source: Hashable, make: Callable[[], Awaitable[_Packed]], making: asyncio.Lock
    ) -> _Packed:
        documents = self._documents
        if key not in documents or documents[key][0] != source:
            async with making:
                if key not in documents or documents[key][0] != source:
                    documents[key] = source, await make()
                    release_memory_soon()
        documents.move_to_end(key)
        while (
            len(documents) > 1
            and sum(len(each.compressed) for _, each in documents.values()) > DOCUMENTS_BYTES
        ):
            documents.popitem(last=False)
        return documents[key][1]


async def _foreign_part(
    write: Callable[[Members, bool], Iterator[bytes]], members: Mapping[str, Any], taken: set[str]
) -> _Packed:
    """Returns the paths or the definitions of an aggregated server whose names are free, and takes those."""
    new = [each for each in members.items() if each[0] not in taken]
    taken.update(members)
    return await _packed(write(new, False) if new else ())


def _fingerprint(routes: Sequence[Route]) -> str:
    """Returns a hash of all that the document of these routes is made from, "" without custom kinds."""
    made_from = [
        (
            route.name,
            route.namespaced,
            form.kind,
            form.list_kind,
            form.schema_hash,
            [each.jsonPath for each in form.spec.selectableFields],
        )
        for route in routes
        if isinstance(form := route.resource, CustomVersion)
    ]
    return hashlib.sha256(repr((__version__, made_from)).encode()).hexdigest().upper() if made_from else ""


async def _packed(pieces: Iterable[bytes], *, is_long: bool = False) -> _Packed:
    """Compresses a document. is_long: one piece, such as a large default, may be a long step."""
    steps = _packing(pieces)
    if is_long:
        return await compute_in_thread(partial(finish, steps), "openapi")
    return await run_time_sliced(steps)


def _packing(pieces: Iterable[bytes]) -> Steps[_Packed]:
    digest = hashlib.sha256()
    compressor = zlib.compressobj(4, wbits=_GZIP)
    parts = []
    size = 0
    slices = (
        piece[at : at + _SLICE_BYTES] for piece in pieces for at in range(0, len(piece) or 1, _SLICE_BYTES)
    )
    for count, piece in enumerate(slices):
        digest.update(piece)
        parts.append(compressor.compress(piece))
        size += len(piece)
        if count % _PIECES_PER_TURN == 0:
            yield
    return _Packed(digest.hexdigest().upper(), size, b"".join(parts) + compressor.flush())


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


async def _send(
    call: Call, document: _Packed, media: str, *, is_immutable: bool = False
) -> HttpResponse | None:
    tag = f'"{document.digest}"'
    caching = "private, max-age=31536000, immutable" if is_immutable else "no-cache, private"
    headers = [("etag", tag), ("cache-control", caching), ("vary", "Accept, Accept-Encoding")]
    if call.has_tag(tag):
        return HttpResponse(304, headers)
    if "gzip" in call.request.values("accept-encoding"):
        return HttpResponse(
            200, (("content-type", media), ("content-encoding", "gzip"), *headers), document.compressed
        )
    return await call.send(media, _inflated(document), headers)


def _inflated(packed: _Packed) -> Iterator[bytes]:
    inflater = zlib.decompressobj(_GZIP)
    compressed = packed.compressed
    for at in range(0, len(compressed), _CHUNK_BYTES):
        yield inflater.decompress(compressed[at : at + _CHUNK_BYTES])
