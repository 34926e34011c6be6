"""Everything below /dashboard/: the page, its sign-in, and the REST API under that prefix.

So a reverse proxy needs to pass one path only. The page's files are public. It sends its token in a header,
never in a cookie, so that no other site can make a browser act with it.
"""

import asyncio
import gzip
from typing import Final

from orchestra.aio.rpc.web import HttpHandler, HttpRequest, HttpResponse, json_reply
from orchestra.api.rest.dashboard.files import file_named, names
from orchestra.api.rest.server import error_reply
from orchestra.api.rest.status import no_such_path
from orchestra.base.errors import ApiError, BadRequest, NotSupported, Unauthorized, Unavailable
from orchestra.base.system.local_sockets import is_local
from orchestra.security.access.authn.browser_sessions import BrowserSessions
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import WebContext
from orchestra.store.kv.contract import StoreUnavailable

PREFIX: Final = "/dashboard"
_OF_THE_API: Final = frozenset(("api", "apis", "insight", "version"))
_SESSION_SECONDS: Final = 5.0


class Dashboard:
    """`api` answers the requests of the REST API."""

    def __init__(self, api: HttpHandler, gate: Gate) -> None:
        self._api = api
        self._gate = gate

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answers a request whose path begins with PREFIX."""
        below = request.target.removeprefix(PREFIX)
        path = below.partition("?")[0]
        if not path:
            # It is relative, because a proxy may serve the page below a path of its own.
            return HttpResponse(308, (("location", f"{PREFIX[1:]}/"),))
        if path.startswith("/") and path.split("/")[1] in _OF_THE_API:
            request.target = below
            return await self._api(request)
        try:
            return await (self._session(request) if path == "/session" else _file(request, path))
        except ApiError as error:
            if isinstance(error, Unauthorized):
                self._gate.log_refusal(f"{request.method} {PREFIX}/session", request.peer(), error)
            return error_reply(request, error)

    async def _session(self, request: HttpRequest) -> HttpResponse:
        """A POST trades the code in its Authorization header for a token, and a DELETE ends that one."""
        if request.method not in ("POST", "DELETE"):
            raise NotSupported("a session is begun with POST and ended with DELETE")
        origin = request.origin
        shown = WebContext(request).token
        if self._gate.keys.is_secure and not (origin.has_tls or (origin.socket and is_local(origin.socket))):
            raise BadRequest(
                "a browser on another machine signs in over TLS only: run `orchestra dashboard` there"
            )
        sessions = BrowserSessions(self._gate.credential_cache)
        try:
            async with asyncio.timeout(_SESSION_SECONDS):
                if request.method == "DELETE":
                    await sessions.end_by_token(shown)
                    return HttpResponse(204)
                return json_reply({"token": await sessions.begin(shown)}, ("cache-control", "no-store"))
        except (StoreUnavailable, TimeoutError):
            raise Unavailable("no majority of masters answers: try again", retry_after_ms=1000) from None


async def _file(request: HttpRequest, path: str) -> HttpResponse:
    name = path.removeprefix("/") or "index.html"
    if not path.startswith("/") or name not in names():
        raise no_such_path()
    if request.method not in ("GET", "HEAD"):
        raise NotSupported("the files of the dashboard can only be read")
    file = await asyncio.to_thread(file_named, name)
    if any(each.removeprefix("W/") == file.tag for each in request.values("if-none-match")):
        return HttpResponse(304, file.headers)
    if any(each.partition(";")[0] == "gzip" for each in request.values("accept-encoding")):
        return HttpResponse(200, (*file.headers, ("content-encoding", "gzip")), file.compressed)
    return HttpResponse(200, file.headers, gzip.decompress(file.compressed))
