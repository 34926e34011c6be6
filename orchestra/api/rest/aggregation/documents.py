"""Fetches what an aggregated server says of itself, in the background, so that no request waits for it."""

import asyncio
import contextvars
import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, quote, urlsplit

from orchestra.aio.loading import load
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.aggregation import Listed, is_available, json_object, parse_resources
from orchestra.objects.kinds import API_SERVICE, ApiObject
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.remote import (
    AS_AGGREGATOR,
    DISCOVERY_BYTES_MAX,
    Answer,
    RemoteError,
    aggregated_server,
    failure_of,
)

if TYPE_CHECKING:
    from orchestra.api.rest.openapi.foreign import Foreign

log = get_logger("aggregation")

# Requests wait for a new server's first documents until this long after the fetch has begun.
FIRST_SECONDS: Final = 1.0
_REFRESH_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 2.0
_FETCH_SECONDS: Final = 5.0
_OPENAPI_BYTES_MAX: Final = 8 << 20


class Documents:
    """The documents of one APIService. They are fetched until it changes or stops being available."""

    def __init__(self, objects: ObjectStore, service: ApiObject) -> None:
        self.service = service
        self.root = f"apis/{service.spec.group}/{service.spec.version}"
        # None while the server does not list them.
        self.resources: Sequence[Listed] | None = None
        # The query of its document of OpenAPI v3, which may be empty. None if it has no such document.
        self.v3_query: str | None = None
        self.v2: Foreign | None = None
        self.v2_digest = b""
        self.has_resources, self.has_openapi = asyncio.Event(), asyncio.Event()
        self._objects = objects
        self._v2_tag = ""
        self._has_warned = False
        self.due = asyncio.get_running_loop().time() + FIRST_SECONDS
        self._task = asyncio.create_task(self._follow(), name="aggregated", context=contextvars.Context())

    def is_of(self, service: ApiObject) -> bool:
        """Whether it is still being fetched, and from the server that this APIService names."""
        return not self._task.done() and service.spec == self.service.spec

    def stop(self) -> None:
        """Stops fetching."""
        self._task.cancel()

    async def _follow(self) -> None:
        while await self._is_wanted():
            try:
                self.resources = parse_resources((await self._get(f"/{self.root}", DISCOVERY_BYTES_MAX)).body)
            except (RemoteError, ValueError) as error:
                self.resources = None
                self._note(error)
            self.has_resources.set()
            for fetch in (self._fetch_v3, self._fetch_v2) if self.resources is not None else ():
                try:
                    await fetch()
                except (RemoteError, ValueError) as error:
                    self._note(error)
            self.has_openapi.set()
            await asyncio.sleep(_RETRY_SECONDS if self.resources is None else _REFRESH_SECONDS)

    async def _is_wanted(self) -> bool:
        try:
            now = await self._objects.get(API_SERVICE, "", self.service.metadata.name)
        except ApiError as error:
            return not isinstance(error, NotFound)
        return bool(now.spec == self.service.spec) and is_available(now)

    def _note(self, error: Exception) -> None:
        if not self._has_warned:
            log.warning("a document of an aggregated server cannot be read", api=self.root, why=error)
        self._has_warned = True

    async def _get(self, path: str, limit: int, tag: str = "", *, also: Sequence[int] = ()) -> Answer:
        """Raises: RemoteError; ValueError for a status other than 200 and those of `also`."""
        headers = [*AS_AGGREGATOR, ("accept", "application/json"), *[("if-none-match", tag)] * bool(tag)]
        answer = await self._objects.remote.send(
            aggregated_server(self.service), "GET", path, headers, seconds=_FETCH_SECONDS, limit=limit
        )
        if answer.status not in (200, *also):
            raise ValueError(f"{path}: {failure_of(answer)}")
        return answer

    async def _fetch_v3(self) -> None:
        answer = await self._get("/openapi/v3", DISCOVERY_BYTES_MAX, also=(404,))
        paths = json_object(answer.body).get("paths") if answer.status == 200 else None
        match paths.get(self.root) if isinstance(paths, dict) else None:
            case {"serverRelativeURL": str(url)}:
                digest = parse_qs(urlsplit(url).query).get("hash", [""])[0]
                self.v3_query = f"?hash={quote(digest[:256])}" * bool(digest)
            case _:
                self.v3_query = None

    async def _fetch_v2(self) -> None:
        answer = await self._get("/openapi/v2", _OPENAPI_BYTES_MAX, self._v2_tag, also=(304, 404))
        if answer.status == 404:
            self.v2, self.v2_digest, self._v2_tag = None, b"", ""
        elif answer.status == 200 and (digest := hashlib.sha256(answer.body).digest()) != self.v2_digest:
            spec, foreign = self.service.spec, await load("orchestra.api.rest.openapi.foreign")
            self.v2 = await asyncio.to_thread(foreign.read_foreign, answer.body, spec.group, spec.version)
            self.v2_digest, self._v2_tag = digest, dict(answer.headers).get("etag", "")


async def first_fetch(all_: Iterable[Documents], *, of_openapi: bool = False) -> None:
    """Waits for the first documents of new servers. Bound: FIRST_SECONDS, once for each server."""
    for documents in tuple(all_):
        with suppress(TimeoutError):
            async with asyncio.timeout_at(documents.due):
                await (documents.has_openapi if of_openapi else documents.has_resources).wait()
