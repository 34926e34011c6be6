"""Serves /openapi/v2 and /openapi/v3, and caches the documents.

OpenAPI v2 is one document for all APIs. OpenAPI v3 has an index, and one document for each root: the path of
an API version, such as `apis/apps/v1`. A document is built at its first request, and kept compressed until
its kinds change. The APIs of APIServices (aggregated APIs) are merged into the v2 document, and their v3
documents are proxied.

Building a document takes long, so it is done in steps, between which the event loop runs.
"""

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
from orchestra.api.rest.aggregation.documents import ApiServiceDocuments, wait_for_first_fetch
from orchestra.api.rest.calls import RestCall, RestRoute
from orchestra.api.rest.discovery import group_routes
from orchestra.api.rest.openapi.aggregated import AggregatedOpenApi
from orchestra.api.rest.openapi.documents import Members, V2JsonWriter, v3_json
from orchestra.api.rest.openapi.gnostic import V2ProtobufWriter
from orchestra.api.rest.openapi.operations import generate_paths, root_of
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import NotAcceptable, no_such_path
from orchestra.base.steps import Steps, finish
from orchestra.objects.custom import CustomVersion
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.resources import Resource

V2: Final = "/openapi/v2"
V3: Final = "/openapi/v3"
V2_PROTOBUF: Final = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
# The older name of V2_PROTOBUF, which clients send in Accept. Go cannot parse it as a Content-Type.
_V2_PROTOBUF_LEGACY: Final = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
# The value of `wbits` that makes zlib use the gzip format.
_GZIP: Final = 16 + zlib.MAX_WBITS
# A document is produced in pieces, such as one path or one definition. Other tasks may run after this many
# pieces, which take a few milliseconds. A piece that is longer than _SLICE_BYTES counts as several.
_PIECES_PER_STEP: Final = 8
# The most compressed bytes to decompress at once.
_CHUNK_BYTES: Final = 8 << 10
# The most plain bytes to compress at once.
_SLICE_BYTES: Final = 64 << 10
# The limit for all cached documents together, in their compressed size.
DOCUMENTS_BYTES_MAX: Final = 32 << 20


class _Compressed(NamedTuple):
    """A document or a part of one, compressed with gzip."""

    # The content's SHA-256, sent as the ETag. A v3 document of custom kinds gets its `_fingerprint` instead.
    digest: str
    # The uncompressed size in bytes.
    size: int
    compressed: bytes


class _Section(NamedTuple):
    """A part of the v2 document. It covers all built-in kinds, one CRD version, or one aggregated API."""

    paths: _Compressed
    definitions: _Compressed
    # The names of these paths and definitions. An aggregated API's entries with the same names are dropped.
    names: Collection[str] = ()


class OpenApi:
    """Builds, caches and sends the OpenAPI documents.

    Beyond DOCUMENTS_BYTES_MAX, the least recently used documents are dropped. The sections of the v2 document
    are cached separately, for as long as their kinds are served unchanged.
    """

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        # By root for v3, and by media type for v2. Each document is stored with a value that identifies its
        # inputs, and is outdated when that value changes.
        self._documents: OrderedDict[str, tuple[Hashable, _Compressed]] = OrderedDict()
        # By custom kind, and then by (media type, version of that kind). The built-in kinds share one section
        # for each media type, at `_sections[None][media_type, None]`.
        self._sections: dict[Kind | None, dict[tuple[str, Resource | None], _Section]] = {}
        self._v2_lock = asyncio.Lock()
        self._v3_lock = asyncio.Lock()
        routes.kinds.follow(self._forget)

    def _forget(self, kind: Kind) -> None:
        self._sections.pop(kind, None)

    async def answer(self, call: RestCall) -> HttpResponse | None:
        """Answers a GET of /openapi/v2, of the index /openapi/v3, or of a document that it lists.

        Returns None if the response has already been streamed to the client.
        """
        path = call.target.path.rstrip("/")
        media_type = _negotiate_media_type(call, (V2_PROTOBUF, _V2_PROTOBUF_LEGACY) if path == V2 else ())
        await self._routes.crd_cache.catch_up()
        if path == V2:
            fetched = [each for each in await self._aggregated_documents() if each.v2 is not None]
            inputs = self._routes.kinds.version, *((each.root, each.v2_digest) for each in fetched)
            build = partial(self._build_v2, media_type, [each.v2 for each in fetched if each.v2])
            return await _send(call, await self._cached(media_type, inputs, build, self._v2_lock), media_type)
        if path == V3:
            roots = await self._roots(group=None)
            urls = {root: f"{V3}/{root}?hash={await self._hash(root, each)}" for root, each in roots.items()}
            # The URL of an aggregated API gets no `?hash=`. Its own server checks that parameter, and would
            # answer with a redirect if the hash known here were out of date.
            urls |= {
                each.root: f"{V3}/{each.root}" for each in await self._aggregated_documents() if each.has_v3
            }
            return json_reply({"paths": {root: {"serverRelativeURL": url} for root, url in urls.items()}})
        root = path.removeprefix(f"{V3}/")
        aggregator = self._routes.aggregator
        match root.split("/"):
            case ["apis", group, version]:
                service = await aggregator.find(group, version)
                if service is not None:
                    # The fallback is used only for the metrics API, when metrics-server is unreachable.
                    # Orchestra has a built-in implementation of that API.
                    fallback = partial(self._answer_local_v3, root)
                    return await aggregator.forward(call, service, local_handler=fallback)
        return await self._answer_local_v3(root, call)

    async def _aggregated_documents(self) -> Sequence[ApiServiceDocuments]:
        aggregator = self._routes.aggregator
        fetched = list(aggregator.documents(await aggregator.services()).values())
        await wait_for_first_fetch(fetched, for_openapi=True)
        return fetched

    async def _answer_local_v3(self, root: str, call: RestCall) -> HttpResponse | None:
        """Answers with the v3 document of an API version that is not aggregated."""
        # The root is `apis/GROUP/VERSION`, or `api/VERSION` for the core group, whose name is "".
        group = root.rpartition("/")[0].partition("/")[2]
        routes = (await self._roots(group)).get(root)
        if routes is None:
            raise no_such_path()
        digest = await self._hash(root, routes)
        requested_hash = call.query.text("hash")
        if requested_hash and requested_hash != digest:
            # The redirect has no hash. During an upgrade, two API servers with different hashes would
            # otherwise redirect a client back and forth.
            return HttpResponse(307, (("location", f"{V3}/{root}"),))
        document = (await self._v3_document(root, routes))._replace(digest=digest)
        return await _send(call, document, formats.JSON, is_immutable=bool(requested_hash))

    async def _roots(self, group: str | None) -> Mapping[str, Sequence[RestRoute]]:
        """Returns the routes by root, of one group or of all."""
        groups = group_routes(await self._routes.all(group)).values()
        return {root_of(routes[0].api_version): routes for each in groups for routes in each.values()}

    async def _hash(self, root: str, routes: Sequence[RestRoute]) -> str:
        """Returns the hash in a v3 document's URL. For custom kinds, this does not build the document."""
        return _fingerprint(routes) or (await self._v3_document(root, routes)).digest

    async def _v3_document(self, root: str, routes: Sequence[RestRoute]) -> _Compressed:
        is_custom = any(route.is_custom for route in routes)
        return await self._cached(
            root, _fingerprint(routes), lambda: _compress(v3_json(routes), is_slow=is_custom), self._v3_lock
        )

    async def _build_v2(self, media_type: str, aggregated_apis: Sequence[AggregatedOpenApi]) -> _Compressed:
        """Builds the v2 document from the sections of the built-in kinds, CRDs and aggregated APIs."""
        writer = V2JsonWriter() if media_type == formats.JSON else V2ProtobufWriter()
        # For each section, its routes grouped by API version. None stands for all built-in kinds.
        by_resource: dict[Resource | None, list[Sequence[RestRoute]]] = {None: []}
        for routes in (await self._roots(group=None)).values():
            by_resource[None].append([route for route in routes if not route.is_custom])
            custom_routes = (route for route in routes if route.is_custom)
            for resource, resource_routes in groupby(custom_routes, lambda route: route.resource):
                by_resource.setdefault(resource, []).append(list(resource_routes))
        sections = [
            await self._section(media_type, writer, resource, routes)
            for resource, routes in by_resource.items()
        ]
        taken = {name for each in sections for name in each.names} if aggregated_apis else set()
        for each in aggregated_apis:
            sections.append(
                _Section(
                    await _aggregated_part(writer.encode_paths, each.paths, taken),
                    await _aggregated_part(writer.encode_definitions, each.definitions, taken),
                )
            )
        path_parts = [each.paths for each in sections]
        definition_parts = [each.definitions for each in sections]
        head, middle, end = writer.frame(
            sum(part.size for part in path_parts), sum(part.size for part in definition_parts)
        )
        return await _compress(
            chain(
                (head,), *map(_decompress, path_parts), (middle,), *map(_decompress, definition_parts), (end,)
            )
        )

    async def _section(
        self,
        media_type: str,
        writer: V2JsonWriter,
        resource: Resource | None,
        versions: Sequence[Sequence[RestRoute]],
    ) -> _Section:
        """Returns the section of a custom kind's version, or of all built-in kinds if `resource` is None."""
        kind = None if resource is None else resource.stored
        # Do not cache the section of a kind that has been deleted meanwhile: nothing would remove it.
        cache = self._sections.setdefault(kind, {}) if kind is None or kind in self._routes.kinds else {}
        if (media_type, resource) not in cache:
            definitions = writer.definitions()
            # The built-in kinds come first in the document. In JSON, each later section begins with a comma.
            is_first = resource is None
            names: list[str] = []

            def recording_names(members: Members) -> Members:
                for member in members:
                    if member is not None:
                        names.append(member[0])
                    yield member

            path_members = (path for routes in versions for path in generate_paths(routes, definitions))
            path_part = await _compress(writer.encode_paths(recording_names(path_members), is_first))
            # The built-in definitions that a custom kind refers to are in the first section already.
            definition_members = definitions.generate_all() if is_first else definitions.generate_custom()
            definition_part = await _compress(
                writer.encode_definitions(recording_names(definition_members), is_first), is_slow=not is_first
            )
            cache[media_type, resource] = _Section(path_part, definition_part, names)
        return cache[media_type, resource]

    async def _cached(
        self, key: str, inputs: Hashable, build: Callable[[], Awaitable[_Compressed]], lock: asyncio.Lock
    ) -> _Compressed:
        """Returns a cached document. Builds it under `lock` if it is missing or its inputs differ."""
        documents = self._documents
        if key not in documents or documents[key][0] != inputs:
            async with lock:
                if key not in documents or documents[key][0] != inputs:
                    documents[key] = inputs, await build()
                    # The build leaves much garbage.
                    release_memory_soon()
        documents.move_to_end(key)
        while (
            len(documents) > 1
            and sum(len(each.compressed) for _, each in documents.values()) > DOCUMENTS_BYTES_MAX
        ):
            documents.popitem(last=False)
        return documents[key][1]


async def _aggregated_part(
    write: Callable[[Members, bool], Iterator[bytes]], members: Mapping[str, Any], taken: set[str]
) -> _Compressed:
    """Encodes an aggregated API's paths or definitions, except those in `taken`, and adds them to `taken`."""
    new = [each for each in members.items() if each[0] not in taken]
    taken.update(members)
    is_first_section = False
    return await _compress(write(new, is_first_section) if new else ())


def _fingerprint(routes: Sequence[RestRoute]) -> str:
    """Returns a hash of everything that the document of custom kinds depends on, or "" for built-in kinds."""
    inputs = []
    for route in routes:
        resource = route.resource
        if isinstance(resource, CustomVersion):
            selectable = [each.jsonPath for each in resource.spec.selectableFields]
            inputs.append(
                (
                    route.name,
                    route.namespaced,
                    resource.kind,
                    resource.list_kind,
                    resource.schema_hash,
                    selectable,
                )
            )
    return hashlib.sha256(repr((__version__, inputs)).encode()).hexdigest().upper() if inputs else ""


async def _compress(pieces: Iterable[bytes], *, is_slow: bool = False) -> _Compressed:
    """Produces and compresses the pieces of a document without blocking the event loop.

    Set `is_slow` if a single piece may take long, such as a schema with a large default. A thread is then
    used.
    """
    steps = _compression_steps(pieces)
    if is_slow:
        return await compute_in_thread(partial(finish, steps), queue_name="openapi")
    return await run_time_sliced(steps)


def _compression_steps(pieces: Iterable[bytes]) -> Steps[_Compressed]:
    digest = hashlib.sha256()
    compressor = zlib.compressobj(level=4, wbits=_GZIP)
    parts = []
    size = 0
    # An empty piece still gives one slice, so that it counts towards the next pause.
    slices = (
        piece[offset : offset + _SLICE_BYTES]
        for piece in pieces
        for offset in range(0, len(piece) or 1, _SLICE_BYTES)
    )
    for count, piece in enumerate(slices):
        digest.update(piece)
        parts.append(compressor.compress(piece))
        size += len(piece)
        if count % _PIECES_PER_STEP == 0:
            yield
    return _Compressed(digest.hexdigest().upper(), size, b"".join(parts) + compressor.flush())


def _negotiate_media_type(call: RestCall, protobuf_names: tuple[str, ...]) -> str:
    """Returns the media type for the response. Raises: NotAcceptable.

    `protobuf_names` are the accepted names of the protobuf format, if there is one. The first is the name to
    answer with.
    """
    for offer in call.request.values("accept") or (formats.JSON,):
        media_type = offer.partition(";")[0].strip().lower()
        if media_type in protobuf_names:
            return protobuf_names[0]
        if media_type in (formats.JSON, "application/*", "*/*"):
            return formats.JSON
    raise NotAcceptable(
        f"only the following media types are accepted: {', '.join((formats.JSON, *protobuf_names))}"
    )


async def _send(
    call: RestCall, document: _Compressed, media_type: str, *, is_immutable: bool = False
) -> HttpResponse | None:
    etag = f'"{document.digest}"'
    caching = "private, max-age=31536000, immutable" if is_immutable else "no-cache, private"
    headers = [("etag", etag), ("cache-control", caching), ("vary", "Accept, Accept-Encoding")]
    if call.has_cached_etag(etag):
        return HttpResponse(304, headers)
    if "gzip" in call.request.values("accept-encoding"):
        return HttpResponse(
            200, (("content-type", media_type), ("content-encoding", "gzip"), *headers), document.compressed
        )
    return await call.send_body(media_type, _decompress(document), headers)


def _decompress(document_part: _Compressed) -> Iterator[bytes]:
    inflater = zlib.decompressobj(_GZIP)
    compressed = document_part.compressed
    for offset in range(0, len(compressed), _CHUNK_BYTES):
        yield inflater.decompress(compressed[offset : offset + _CHUNK_BYTES])
