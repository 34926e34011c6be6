"""Fetches the discovery and OpenAPI documents of an APIService's extension API server.

The master includes them in its own discovery and OpenAPI responses. It fetches them periodically in the
background, so that a slow extension server does not delay those responses.
"""

import asyncio
import contextvars
import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.waiting import spawn_restarting
from orchestra.api.rest.aggregation.discovery import version_discovery
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import (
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
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.aggregation import parse_json_object, parse_resources
from orchestra.objects.kinds import API_SERVICE

if TYPE_CHECKING:
    from orchestra.api.rest.openapi.aggregated import AggregatedOpenApi
    from orchestra.pb import apiregistration

log = get_logger("aggregation")

# Clients' discovery and OpenAPI requests to the master wait for the first fetch from a new extension server,
# but only until this long after that fetch has begun.
FIRST_FETCH_SECONDS: Final = 1.0
# The interval between two fetches, after a success and after a failure.
_REFRESH_SECONDS: Final = 30.0
_RETRY_SECONDS: Final = 2.0
# The timeout of one request for a document.
_FETCH_SECONDS: Final = 5.0
_OPENAPI_BYTES_MAX: Final = 8 << 20


class ApiServiceDocuments:
    """The documents of one APIService. A background task refreshes them until the APIService changes."""

    def __init__(self, objects: ObjectStore, service: "apiregistration.APIService") -> None:
        self.service = service
        # The API's URL path, without the leading slash.
        self.root = f"apis/{service.spec.group}/{service.spec.version}"
        # The APIVersionDiscovery of the API. It is None until a fetch succeeds, and again after one fails,
        # unless it fails because the server is scaled to zero.
        self.discovered: dict[str, Any] | None = None
        # Whether the server has an OpenAPI v3 document for this API.
        self.has_v3 = False
        # This API's part of the server's OpenAPI v2 document, and the SHA-256 of that whole document.
        self.v2: AggregatedOpenApi | None = None
        self.v2_digest = b""
        # These are set after the first attempt to fetch, whether or not it has succeeded.
        self.discovery_fetched = asyncio.Event()
        self.openapi_fetched = asyncio.Event()
        self._objects = objects
        self._v2_etag = ""
        self._has_warned = False
        # Until this time of the event loop, `wait_for_first_fetch` waits for these documents.
        self.wait_deadline = asyncio.get_running_loop().time() + FIRST_FETCH_SECONDS
        # The empty context keeps the task from inheriting the current request's context variables, such as
        # the caller's identity.
        self._task = spawn_restarting(self._refresh_loop, "aggregated", context=contextvars.Context())

    def is_current_for(self, service: "apiregistration.APIService") -> bool:
        """Whether the task still runs, and was started for this revision of the APIService or a later one."""
        revision = int(service.metadata.resourceVersion)
        own_revision = int(self.service.metadata.resourceVersion)
        return not self._task.done() and revision <= own_revision

    def stop(self) -> None:
        self._task.cancel()

    async def _refresh_loop(self) -> None:
        while await self._is_api_service_unchanged():
            # A routine call does not wake a server that is scaled to zero. So a server is scaled up to fetch
            # missing documents, but never just to refresh them.
            with routine_calls(is_routine=self.discovered is not None):
                await self._fetch()
            await asyncio.sleep(_RETRY_SECONDS if self.discovered is None else _REFRESH_SECONDS)

    async def _fetch(self) -> None:
        try:
            response = await self._get(f"/{self.root}", DISCOVERY_BYTES_MAX)
            self.discovered = await parse_response(response, self._parse_discovery)
        except (RemoteError, ValueError) as error:
            if isinstance(error, RemoteError) and error.why is FailureCause.ASLEEP:
                return
            self.discovered = None
            self._warn_once(error)
        self.discovery_fetched.set()
        if self.discovered is not None:
            for fetch in (self._fetch_v3, self._fetch_v2):
                try:
                    await fetch()
                except (RemoteError, ValueError) as error:
                    self._warn_once(error)
        self.openapi_fetched.set()

    def _parse_discovery(self, text: bytes) -> dict[str, Any]:
        """Converts the server's APIResourceList to an APIVersionDiscovery."""
        return version_discovery(self.service.spec.version, parse_resources(text))

    async def _is_api_service_unchanged(self) -> bool:
        """Whether the APIService still exists unchanged. If it cannot be read, assumes that it does."""
        try:
            current = await self._objects.get(API_SERVICE, "", self.service.metadata.name)
        except ApiError as error:
            return not isinstance(error, NotFound)
        return self.is_current_for(current)

    def _warn_once(self, error: Exception) -> None:
        if not self._has_warned:
            log.warning("a document of an aggregated server cannot be read", api=self.root, why=error)
        self._has_warned = True

    async def _get(
        self, path: str, bytes_max: int, etag: str = "", *, other_statuses: Sequence[int] = ()
    ) -> ExtensionResponse:
        """Fetches a document.

        Raises: RemoteError if the call fails; ValueError unless the status is 200 or in `other_statuses`.
        """
        headers = [*AS_AGGREGATOR, ("accept", "application/json")]
        if etag:
            headers.append(("if-none-match", etag))
        response = await self._objects.remote.send(
            aggregated_server(self.service), "GET", path, headers, seconds=_FETCH_SECONDS, limit=bytes_max
        )
        if response.status not in (200, *other_statuses):
            raise ValueError(f"{path}: {failure_message(response)}")
        return response

    async def _fetch_v3(self) -> None:
        response = await self._get("/openapi/v3", DISCOVERY_BYTES_MAX, other_statuses=(404,))
        paths = (
            (await parse_response(response, parse_json_object)).get("paths")
            if response.status == 200
            else None
        )
        self.has_v3 = isinstance(paths, dict) and self.root in paths

    async def _fetch_v2(self) -> None:
        response = await self._get(
            "/openapi/v2", _OPENAPI_BYTES_MAX, self._v2_etag, other_statuses=(304, 404)
        )
        if response.status == 404:
            self.v2 = None
            self.v2_digest = b""
            self._v2_etag = ""
        elif response.status == 200:
            digest = hashlib.sha256(response.body).digest()
            if digest == self.v2_digest:
                return
            spec = self.service.spec
            await import_in_thread("orchestra.api.rest.openapi.aggregated")
            from orchestra.api.rest.openapi.aggregated import extract_api

            self.v2 = await asyncio.to_thread(extract_api, response.body, spec.group, spec.version)
            self.v2_digest = digest
            self._v2_etag = dict(response.headers).get("etag", "")


async def wait_for_first_fetch(
    all_documents: Iterable[ApiServiceDocuments], *, for_openapi: bool = False
) -> None:
    """Waits until new servers' discovery documents, or their OpenAPI documents, have been fetched once.

    The wait for a server ends FIRST_FETCH_SECONDS after its first fetch has begun.
    """
    for documents in tuple(all_documents):
        with suppress(TimeoutError):
            async with asyncio.timeout_at(documents.wait_deadline):
                await (documents.openapi_fetched if for_openapi else documents.discovery_fetched).wait()
