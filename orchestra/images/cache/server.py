"""Serves the cache as a registry mirror: the pulls of the OCI distribution specification.

The query parameter `ns` names the registry. Every failure to get an image has the status 502, after which an
agent goes straight to the registry itself, with the pod's pull secrets. After a 404 or a 401 it would first
try other logins here, and add their refusals to the pod's event.
"""

import asyncio
import hmac
import re
import socket
from typing import Final

from aiohttp import web

from orchestra.aio.waiting import run_to_completion
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.images.cache.registry_settings import USERNAME
from orchestra.images.cache.store import ImageCache
from orchestra.images.distribution.endpoints import Login
from orchestra.images.oci.digests import check_digest
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import Reference, parse_reference

log = get_logger("images.cache")
_PATH: Final = re.compile(r"/v2/(?P<repository>.+)/(?P<kind>manifests|blobs)/(?P<version>[^/]+)")
# A connection is closed unless it has presented the secret by then.
_LOGIN_TIMEOUT_S: Final = 60.0


async def serve_connection(cache: ImageCache, connection: socket.socket, secret: str) -> None:
    """Serves an accepted HTTP connection until it closes. If cancelled, it closes the connection.

    Requests must present the `secret` that `mirror.registries_file` was given.
    """
    server = _ConnectionServer(cache, secret)
    loop = asyncio.get_running_loop()
    transport, _ = await loop.connect_accepted_socket(server, connection)

    def close_unless_logged_in() -> None:
        if not server.has_logged_in:
            transport.abort()

    timer = loop.call_later(_LOGIN_TIMEOUT_S, close_unless_logged_in)
    try:
        await server.closed.wait()
    finally:
        timer.cancel()
        transport.abort()
        await run_to_completion(server.wait_finished())


class _ConnectionServer(web.Server):
    """An aiohttp server for a single connection."""

    def __init__(self, cache: ImageCache, secret: str) -> None:
        super().__init__(self._answer, handler_cancellation=True, access_log=None)
        self._cache = cache
        self._authorization = Login(USERNAME, secret).basic().encode()
        self._handler: asyncio.Task[object] | None = None
        self.has_logged_in = False
        self.closed = asyncio.Event()

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self.closed.set()

    async def wait_finished(self) -> None:
        """Waits until the connection is closed, and the last request has released its files."""
        await self.closed.wait()
        if self._handler is not None:
            await asyncio.wait([self._handler])

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        self._handler = asyncio.current_task()
        presented = request.headers.get("Authorization", "").encode(errors="replace")
        if not hmac.compare_digest(presented, self._authorization):
            refusal = _error(401, "UNAUTHORIZED", "the image cache serves only the nodes of its cluster")
            refusal.headers["WWW-Authenticate"] = 'Basic realm="orchestra image cache"'
            return refusal
        self.has_logged_in = True
        if request.method not in ("GET", "HEAD"):
            return _error(405, "UNSUPPORTED", "the image cache serves only pulls")
        if request.path in ("/v2", "/v2/"):
            return web.json_response({})
        if not (path := _PATH.fullmatch(request.path)):
            return _error(404, "UNSUPPORTED", "the image cache serves only manifests and blobs")
        try:
            name = _name_of(request.query.get("ns", ""), path["repository"], path["version"])
            if path["kind"] == "blobs":
                check_digest(path["version"])
        except FormatError as error:
            return _error(400, "NAME_INVALID", str(error))
        try:
            if path["kind"] == "blobs":
                return await _send_blob(self._cache, request, name)
            digest, data, media_type = await self._cache.manifest(name)
        except (OrchestraError, OSError) as error:
            message = f"the image cache cannot get it: {error}"
            if request.method == "HEAD":
                # Without a body, only the status line can explain the error.
                return web.Response(status=502, reason=re.sub(r"[^ -~]", "?", f"Bad Gateway: {message:.500}"))
            return _error(502, "UNAVAILABLE", message)
        return web.Response(body=data, headers={"Content-Type": media_type, "Docker-Content-Digest": digest})


def _name_of(registry: str, repository: str, version: str) -> Reference:
    """Validates the parts of a request. `version` is a tag or a digest. Raises: FormatError."""
    separator = "@" if ":" in version else ":"
    name = parse_reference(f"{registry}/{repository}{separator}{version}") if registry else None
    if name is None or not name.host:
        raise FormatError("name the registry in the query, as in ?ns=docker.io")
    return name


async def _send_blob(cache: ImageCache, request: web.BaseRequest, name: Reference) -> web.StreamResponse:
    """Streams a blob. It raises OrchestraError or OSError only before the response has begun."""
    # Any other form of range is ignored, as HTTP allows.
    wanted = re.fullmatch(r"bytes=([0-9]{1,18})-", request.headers.get("Range", ""))
    offset = int(wanted[1]) if wanted else 0
    async with cache.blob(name, offset) as (size, chunks):
        if offset and offset >= size:
            return _error(416, "SIZE_INVALID", f"the blob has only {size} bytes")
        response = web.StreamResponse(headers={"Docker-Content-Digest": name.digest})
        response.content_length = size - offset
        if offset:
            response.set_status(206)
            response.headers["Content-Range"] = f"bytes {offset}-{size - 1}/{size}"
        if request.method == "HEAD":
            return response
        first_chunk = await anext(chunks, b"")
        try:
            await response.prepare(request)
            await response.write(first_chunk)
            async for chunk in chunks:
                await response.write(chunk)
        except (OrchestraError, OSError) as error:
            # The agent sees that the body is too short, and resumes.
            log.info("a layer was interrupted", blob=str(name), why=str(error))
            response.force_close()
        return response


def _error(status: int, code: str, message: str) -> web.Response:
    return web.json_response({"errors": [{"code": code, "message": message}]}, status=status)
