"""Serves everything below /dashboard/: the web dashboard's files, its sign-in, and the REST API.

The REST API is repeated under this prefix so that a reverse proxy needs to forward only one path. The files
are public. The page sends its session token in a header, never in a cookie, so that no other site can make a
browser use the token.
"""

import asyncio
import gzip
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpHandler, HttpRequest, HttpResponse, json_reply
from orchestra.api.rest.server import error_reply
from orchestra.api.rest.status import no_such_path
from orchestra.apiserver import ObjectStore
from orchestra.base.dashboard_libraries import dashboard_problem
from orchestra.base.errors import ApiError, BadRequest, NotFound, NotSupported, Unauthorized, Unavailable
from orchestra.base.system.local_sockets import is_local
from orchestra.features.dashboard.api.files import file_names, load_file
from orchestra.security.access.authn.browser_sessions import BrowserSessions
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.web_context import WebContext
from orchestra.store.kv.contract import StoreUnavailable

if TYPE_CHECKING:
    from orchestra.features.dashboard.api.sign_in.endpoints import SignInEndpoints

PREFIX: Final = "/dashboard"
# The first path segments that belong to the REST API. Five of them are Orchestra's own.
_API_ROOTS: Final = frozenset(("api", "apis", "backups", "compose", "drains", "insight", "rights", "version"))
# The time limit for beginning or ending a session.
_SESSION_TIMEOUT_SECONDS: Final = 5.0
_NO_STORE: Final = ("cache-control", "no-store")


class Dashboard:
    """The HTTP handler of the dashboard.

    `api` is the handler of the REST API. `objects` is for signing in through a provider, which needs the keys
    in a Secret.
    """

    def __init__(self, api: HttpHandler, gate: Gate, objects: ObjectStore) -> None:
        self._api = api
        self._gate = gate
        self._objects = objects
        self._sign_in: SignInEndpoints | None = None

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answers a request whose path begins with PREFIX. Returns None if the response was streamed."""
        relative_target = request.target.removeprefix(PREFIX)
        path = relative_target.partition("?")[0]
        if not path:
            # The location is relative, because a proxy may serve the dashboard below a path of its own.
            return HttpResponse(308, (("location", f"{PREFIX[1:]}/"),))
        if path.startswith("/") and path.split("/")[1] in _API_ROOTS:
            request.target = relative_target
            return await self._api(request)
        try:
            if path.startswith("/sign-in/"):
                return await self._answer_sign_in(request, path)
            return await (self._session(request) if path == "/session" else _serve_file(request, path))
        except ApiError as error:
            if isinstance(error, Unauthorized):
                self._gate.log_refusal(f"{request.method} {PREFIX}{path}", request.peer(), error)
            return error_reply(request, error)

    async def _answer_sign_in(self, request: HttpRequest, path: str) -> HttpResponse:
        """Answers a request below /sign-in/. Its code is imported only if the cluster has a provider."""
        if not self._gate.sign_in.is_configured:
            if path == "/sign-in/options":
                return json_reply({})
            raise NotFound("this cluster has no sign-in provider")
        if self._sign_in is None:
            await import_in_thread("orchestra.features.dashboard.api.sign_in.endpoints")
            from orchestra.features.dashboard.api.sign_in.endpoints import SignInEndpoints

            # A concurrent request may have set it during the import.
            self._sign_in = self._sign_in or SignInEndpoints(self._gate, self._objects)
        return await self._sign_in.answer(request, path)

    async def _session(self, request: HttpRequest) -> HttpResponse:
        """Signs a browser in or out.

        The command `orchestra dashboard` gives the browser a link with a single-use sign-in code. A POST
        exchanges that code, in its Authorization header, for a session token. A GET only returns the code's
        user, so that the page can ask for confirmation first. A DELETE ends the session whose token is in
        that header.
        """
        if request.method not in ("GET", "POST", "DELETE"):
            raise NotSupported(
                "a link is checked with GET, and a session is begun with POST and ended with DELETE"
            )
        connection = request.origin
        credential = WebContext(request).token
        cluster_requires_authentication = self._gate.keys.is_secure
        if cluster_requires_authentication and not (
            connection.has_tls or (connection.socket and is_local(connection.socket))
        ):
            raise BadRequest(
                "a browser on another machine signs in over TLS only: run `orchestra dashboard` there"
            )
        # The cache of credentials also writes them to the cluster's store, so all masters accept a session.
        sessions = BrowserSessions(self._gate.credential_cache)
        try:
            async with asyncio.timeout(_SESSION_TIMEOUT_SECONDS):
                if request.method == "DELETE":
                    await sessions.end_by_token(credential)
                    return HttpResponse(204)
                if request.method == "GET":
                    return json_reply({"user": await sessions.user_of_code(credential)}, _NO_STORE)
                seconds = await sessions.seconds_left(credential)
                return json_reply({"token": await sessions.begin(credential), "seconds": seconds}, _NO_STORE)
        except (StoreUnavailable, TimeoutError):
            raise Unavailable("no majority of masters answers: try again", retry_after_ms=1000) from None


async def _serve_file(request: HttpRequest, path: str) -> HttpResponse:
    # This comes before `file_names`, whose cache would hide libraries that are fetched later.
    if problem := dashboard_problem():
        return HttpResponse(503, (("content-type", "text/plain; charset=utf-8"), _NO_STORE), problem.encode())
    name = path.removeprefix("/") or "index.html"
    if not path.startswith("/") or name not in file_names():
        raise no_such_path()
    if request.method not in ("GET", "HEAD"):
        raise NotSupported("the files of the dashboard can only be read")
    file = await asyncio.to_thread(load_file, name)
    if any(each.removeprefix("W/") == file.etag for each in request.values("if-none-match")):
        return HttpResponse(304, file.headers)
    if any(each.partition(";")[0] == "gzip" for each in request.values("accept-encoding")):
        return HttpResponse(200, (*file.headers, ("content-encoding", "gzip")), file.compressed)
    return HttpResponse(200, file.headers, gzip.decompress(file.compressed))
