"""Fetches what an aggregated server says of itself, in the background, so that no request waits for it."""

import asyncio
import contextvars
import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.loading import import_in_thread
from orchestra.api.rest.aggregation.discovery import listed_version
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.aggregation import parse_json_object, parse_resources
from orchestra.objects.kinds import API_SERVICE
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.extension_client import (
    AS_AGGREGATOR,
    DISCOVERY_BYTES_MAX,
    ExtensionResponse,
    FailureCause,
    RemoteError,
    aggregated_server,
    failure_message,
    parse_response,
    routine_calls,
)

if TYPE_CHECKING:
    from orchestra.api.rest.openapi.aggregated import Foreign
    from orchestra.pb import apiregistration

log = get_logger("aggregation")

# Requests wait for a new server's first documents until this long after the fetch has begun.
FIRST_SECONDS: Final = 1.0
_REFRESH_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 2.0
_FETCH_SECONDS: Final = 5.0
_OPENAPI_BYTES_MAX: Final = 8 << 20


class Documents:
    """The documents of one APIService. They are fetched until it changes."""

    def __init__(self, objects: ObjectStore, service: "apiregistration.APIService") -> None:
        self.service = service
        self.root = f"apis/{service.spec.group}/{service.spec.version}"
        # Its APIVersionDiscovery. None while the server does not list its resources.
        self.discovered: dict[str, Any] | None = None
        self.has_v3 = False
        self.v2: Foreign | None = None
        self.v2_digest = b""
        self.has_resources = asyncio.Event()
        self.has_openapi = asyncio.Event()
        self._objects = objects
        self._v2_tag = ""
        self._has_warned = False
        self.due = asyncio.get_running_loop().time() + FIRST_SECONDS
        self._task = asyncio.create_task(self._follow(), name="aggregated", context=contextvars.Context())

    def is_of(self, service: "apiregistration.APIService") -> bool:
        """Whether it is still being fetched, and for this state of the APIService or a later one."""
        asked, own = (int(each.metadata.resourceVersion) for each in (service, self.service))
        return not self._task.done() and asked <= own

    def stop(self) -> None:
        """Stops fetching."""
        self._task.cancel()

    async def _follow(self) -> None:
        while await self._is_wanted():
            # A server that sleeps is woken only for its first documents, which stay valid while it sleeps.
            with routine_calls(self.discovered is not None):
                await self._fetch()
            await asyncio.sleep(_RETRY_SECONDS if self.discovered is None else _REFRESH_SECONDS)

    async def _fetch(self) -> None:
        try:
            answer = await self._get(f"/{self.root}", DISCOVERY_BYTES_MAX)
            self.discovered = await parse_response(answer, self._discovered)
        except (RemoteError, ValueError) as error:
            if isinstance(error, RemoteError) and error.why is FailureCause.ASLEEP:
                return
            self.discovered = None
            self._note(error)
        self.has_resources.set()
        for fetch in (self._fetch_v3, self._fetch_v2) if self.discovered is not None else ():
            try:
                await fetch()
            except (RemoteError, ValueError) as error:
                self._note(error)
        self.has_openapi.set()

    def _discovered(self, text: bytes) -> dict[str, Any]:
        return listed_version(self.service.spec.version, parse_resources(text))

    async def _is_wanted(self) -> bool:
        try:
            now = await self._objects.get(API_SERVICE, "", self.service.metadata.name)
        except ApiError as error:
            return not isinstance(error, NotFound)
        return self.is_of(now)

    def _note(self, error: Exception) -> None:
        if not self._has_warned:
            log.warning("a document of an aggregated server cannot be read", api=self.root, why=error)
        self._has_warned = True

    async def _get(
        self, path: str, limit: int, tag: str = "", *, also: Sequence[int] = ()
    ) -> ExtensionResponse:
        """Fetches a document. Raises: RemoteError; ValueError for a status that is not 200 or in `also`."""
        headers = [*AS_AGGREGATOR, ("accept", "application/json"), *[("if-none-match", tag)] * bool(tag)]
        answer = await self._objects.remote.send(
            aggregated_server(self.service), "GET", path, headers, seconds=_FETCH_SECONDS, limit=limit
        )
        if answer.status not in (200, *also):
            raise ValueError(f"{path}: {failure_message(answer)}")
        return answer

    async def _fetch_v3(self) -> None:
        answer = await self._get("/openapi/v3", DISCOVERY_BYTES_MAX, also=(404,))
        paths = (
            (await parse_response(answer, parse_json_object)).get("paths") if answer.status == 200 else None
        )
        self.has_v3 = isinstance(paths, dict) and self.root in paths

    async def _fetch_v2(self) -> None:
        answer = await self._get("/openapi/v2", _OPENAPI_BYTES_MAX, self._v2_tag, also=(304, 404))
        if answer.status == 404:
            self.v2 = None
            self.v2_digest = b""
            self._v2_tag = ""
        elif answer.status == 200 and (digest := hashlib.sha256(answer.body).digest()) != self.v2_digest:
            spec = self.service.spec
            foreign = await import_in_thread("orchestra.api.rest.openapi.aggregated")
            self.v2 = await asyncio.to_thread(foreign.read_foreign, answer.body, spec.group, spec.version)
            self.v2_digest, self._v2_tag = digest, dict(answer.headers).get("etag", "")


async def first_fetch(all_: Iterable[Documents], *, of_openapi: bool = False) -> None:
    """Waits for the first documents of new servers. Bound: FIRST_SECONDS, once for each server."""
    for documents in tuple(all_):
        with suppress(TimeoutError):
            async with asyncio.timeout_at(documents.due):
                await (documents.has_openapi if of_openapi else documents.has_resources).wait()
