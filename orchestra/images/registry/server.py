"""Serves connections with aiohttp, and takes each request through the Gate as a unary call."""

import asyncio
import base64
import errno
import os
from typing import Any, Final, NoReturn, cast

from aiohttp import web
from yarl import URL

from orchestra.aio.rpc.contract import Context, Metadata, Method, Origin
from orchestra.aio.rpc.http2.link import peer_of
from orchestra.aio.rpc.metadata import AUTHORIZATION, HAS_OTHERS, IMPERSONATE_GROUP, IMPERSONATE_USER
from orchestra.base.errors import (
    ApiError,
    BadRequest,
    Forbidden,
    InternalError,
    TooManyRequests,
    Unauthorized,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.images.oci.errors import FormatError
from orchestra.images.registry.errors import Refusal
from orchestra.images.registry.issuer import IssuerExchange
from orchestra.images.registry.routes import Exchange
from orchestra.images.registry.service import RegistryService
from orchestra.objects.validation.addresses import ip_problem
from orchestra.security.access.calls import CALLER
from orchestra.security.access.guard import PortGuard
from orchestra.security.auth.model import ISSUER_PATHS

log = get_logger("registry")

_IDLE_SECONDS: Final = 120
# Each running request holds a chunk in memory and an open file.
_REQUESTS_MAX: Final = 512
_STATUSES: Final = (
    (Unauthorized, 401, "UNAUTHORIZED"),
    (Forbidden, 403, "DENIED"),
    (TooManyRequests, 429, "TOOMANYREQUESTS"),
    (BadRequest, 400, "UNSUPPORTED"),
    (InternalError, 500, "UNKNOWN"),
    (ApiError, 503, "UNAVAILABLE"),
)


class _Connection(web.RequestHandler):
    origin: Origin

    def log_exception(self, *args: Any, **options: Any) -> None:
        """Logs at debug level only, because anyone can send any number of malformed requests.

        Server logs the errors of handlers itself.
        """
        log.debug("a request failed", why=repr(options.get("exc_info")))


class _Call:
    """Presents an HTTP request as a gRPC Context, as far as the Gate reads one."""

    def __init__(self, request: web.BaseRequest) -> None:
        self._request = request
        self._metadata = tuple(
            (key, _as_bearer(value) if key == AUTHORIZATION else value)
            for name, value in request.headers.items()
            if (key := name.lower()) in (AUTHORIZATION, IMPERSONATE_USER, IMPERSONATE_GROUP)
        )

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    def peer(self) -> str:
        return peer_of(self._request.transport)

    def peer_certificate(self) -> bytes | None:
        return cast("bytes | None", self._request.get_extra_info("peer_certificate"))

    def origin(self) -> Origin:
        return cast("_Connection", self._request.protocol).origin


class Server:
    """The registry's HTTP server. Bound: it serves _REQUESTS_MAX requests at a time."""

    def __init__(self, service: RegistryService) -> None:
        self._service = service
        self._hosts = {each.lower() for each in ("localhost", os.uname().nodename, *service.hosts)}
        self._web = web.Server(self._handle)
        self._requests = 0

    def protocol(self, origin: Origin) -> web.RequestHandler:
        """Returns the asyncio protocol that serves a new connection."""
        made = _Connection(
            self._web,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]
            keepalive_timeout=_IDLE_SECONDS,
            auto_decompress=False,
        )
        made.origin = origin
        return made

    async def close(self) -> None:
        """Cancels the requests that still run."""
        self._web.pre_shutdown()
        await self._web.shutdown(0.1)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        call, path = _Call(request), f"{request.method} {request.raw_path:.500}"
        response: web.StreamResponse
        try:
            self._refuse_browsers(request, call.origin())
            if (problem := self._service.out_of_touch()) and HAS_OTHERS[0] in request.headers:
                raise Unavailable(problem)
            exchange = (
                IssuerExchange(self._service.gate, request)
                if request.path in ISSUER_PATHS
                else Exchange(self._service, request)
            )
            guard = PortGuard(self._service.gate, {path: lambda _: exchange.rights}, _raise)
            method = guard.protect(Method(path, self._answer, None, None))
            response = await method.behave(exchange, cast("Context", call))
        except ApiError as error:
            response = _response_of(error)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request answers everything
            log.error("internal error in a request", error, request=path)
            response = _response_of(InternalError("an internal error: see the master's log"))
        if not response.prepared:
            response.headers["Docker-Distribution-API-Version"] = "registry/2.0"
        return response

    async def _answer(self, exchange: Exchange | IssuerExchange, context: Context) -> web.StreamResponse:
        if self._requests >= _REQUESTS_MAX:
            raise Unavailable("this master has too many requests for images: try again")
        release = CALLER.get().hold()
        self._requests += 1
        try:
            return await exchange.answer()
        except FormatError as error:
            raise Refusal(400, "DIGEST_INVALID", str(error)) from None
        except TimeoutError:
            raise Unavailable("the other masters are too slow: try again") from None
        except OSError as error:
            log.warning("cannot use the disk for images", why=error)
            status = 507 if error.errno == errno.ENOSPC else 500
            raise Refusal(
                status, "UNKNOWN", f"the disk of master {self._service.pieces.master}: {error.strerror}"
            ) from error
        finally:
            self._requests -= 1
            release()

    def _refuse_browsers(self, request: web.BaseRequest, origin: Origin) -> None:
        """Refuses requests from web browsers.

        The owner's browser counts as a local caller, and any web page can make it send requests. A page whose
        own name resolves to this machine (DNS rebinding) sends no Origin with a GET, but it sends that name
        as Host.
        """
        headers = request.headers
        if (
            "Origin" in headers
            or "Sec-Fetch-Site" in headers
            or headers.get("User-Agent", "").startswith("Mozilla/")
        ):
            raise Forbidden("the registry takes no requests from web browsers")
        if origin.has_tls or not self._service.gate.keys.is_secure:
            return
        try:
            host = URL(f"//{headers.get('Host', '')}").host or ""
        except ValueError:
            raise BadRequest("the header Host is not HOST:PORT") from None
        if host not in self._hosts and ip_problem(host):
            raise Forbidden("without TLS, call this master by its IP address or as localhost")


def _as_bearer(value: str) -> str:
    """Converts Basic credentials to a bearer token: the password is the token.

    A malformed value becomes a wrong token, and never counts as no credentials.
    """
    scheme, _, encoded = value.partition(" ")
    try:
        if scheme.lower() == "basic":
            return "Bearer " + base64.b64decode(encoded).partition(b":")[2].decode("ascii")
    except ValueError:
        return scheme
    return value.encode("ascii", "replace").decode()


async def _raise(context: Context, error: ApiError) -> NoReturn:
    raise error


def _response_of(error: ApiError) -> web.Response:
    if isinstance(error, Refusal):
        status, word = error.status, error.word
    else:
        status, word = next(each[1:] for each in _STATUSES if isinstance(error, each[0]))
    headers = {401: {"WWW-Authenticate": 'Basic realm="orchestra"'}, 429: {"Retry-After": "1"}}.get(status)
    return web.json_response(
        {"errors": [{"code": word, "message": error.message}]}, status=status, headers=headers
    )
