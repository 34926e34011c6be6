"""The registry's HTTP front end: passes each request through the gate, and runs its handler.

Errors are turned into the JSON format of the OCI distribution specification.
"""

import errno
import os
from collections.abc import Callable, Sequence
from typing import Final
from urllib.parse import urlsplit

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS
from orchestra.aio.rpc.web import HttpRequest, HttpResponse, json_reply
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
from orchestra.features.registry.api.bodies import API_VERSION
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.features.registry.api.routes import RegistryRequest
from orchestra.features.registry.api.storage import RegistryStorage
from orchestra.images.oci.errors import FormatError
from orchestra.objects.validation.addresses import ip_problem
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.web_context import WebContext, is_from_browser

log = get_logger("registry")

# Each running request holds a chunk in memory and an open file.
_REQUESTS_MAX: Final = 512
# The HTTP status and the OCI error code for each class of error. The first match counts.
_STATUSES: Final = (
    (Unauthorized, 401, "UNAUTHORIZED"),
    (Forbidden, 403, "DENIED"),
    (TooManyRequests, 429, "TOOMANYREQUESTS"),
    (BadRequest, 400, "UNSUPPORTED"),
    (InternalError, 500, "UNKNOWN"),
    (ApiError, 503, "UNAVAILABLE"),
)
_HEADERS: Final = {401: [("www-authenticate", 'Basic realm="orchestra"')], 429: [("retry-after", "1")]}


class RegistryServer:
    """Serves the registry's requests, at most _REQUESTS_MAX at a time."""

    def __init__(
        self,
        storage: RegistryStorage,
        gate: Gate,
        hosts: Sequence[str],
        unavailable_reason: Callable[[], str],
    ) -> None:
        self._storage = storage
        self._gate = gate
        self._unavailable_reason = unavailable_reason
        # The host names, besides IP addresses, by which a caller without TLS may address this master.
        self._hosts = {each.lower() for each in ("localhost", os.uname().nodename, *hosts)}
        self._requests = 0

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Returns the response to a request, or None if the handler has already streamed the response."""
        try:
            self._refuse_browsers(request)
            problem = self._unavailable_reason()
            # A client sends this header if it can retry with another master. For any other client, this
            # master attempts the request despite the problem.
            header_name, _header_value = HAS_OTHER_MASTERS
            if problem and request.header(header_name):
                raise Unavailable(problem)
            registry_request = RegistryRequest(self._storage, request)
            reply = await WebContext(request).run_guarded(
                self._gate,
                access_rule=lambda _: registry_request.rights,
                handler=self._answer,
                argument=registry_request,
            )
        except ApiError as error:
            reply = _reply_of(error)
        except Exception as error:  # noqa: BLE001 - the client must get a response whatever went wrong
            log.error("internal error in a request", error, request=f"{request.method} {request.target:.500}")
            reply = _reply_of(InternalError("an internal error: see the master's log"))
        if reply is None:
            return None
        if request.has_begun:
            # The error came in the middle of a streamed response, so it cannot be reported.
            request.abort()
            return None
        return reply._replace(headers=(*reply.headers, API_VERSION))

    async def _answer(self, registry_request: RegistryRequest, context: Context) -> HttpResponse | None:
        if self._requests >= _REQUESTS_MAX:
            raise Unavailable("this master has too many requests for images: try again")
        # Each user may have a limited number of watches and other long requests open. This counts as one.
        release = CALLER.get().count_stream()
        self._requests += 1
        try:
            return await registry_request.answer()
        except FormatError as error:
            # Something in the request, such as a digest, does not follow the OCI specification.
            raise RegistryApiError(400, "DIGEST_INVALID", str(error)) from None
        except TimeoutError:
            # Pushed data is copied to other masters before the request succeeds.
            raise Unavailable("the other masters are too slow: try again") from None
        except OSError as error:
            log.warning("cannot use the disk for images", why=error)
            status = 507 if error.errno == errno.ENOSPC else 500
            master_name = self._storage.pieces.master
            raise RegistryApiError(
                status, "UNKNOWN", f"the disk of master {master_name}: {error.strerror}"
            ) from error
        finally:
            self._requests -= 1
            release()

    def _refuse_browsers(self, request: HttpRequest) -> None:
        """Refuses requests from web browsers.

        In an open cluster, or with a login that the browser remembers, any web page could use the registry.
        With DNS rebinding, a page sends no Origin header with a GET, but its own domain name is in the Host
        header. So that is checked too.
        """
        if is_from_browser(request):
            raise Forbidden("the registry takes no requests from web browsers")
        has_access_control = self._gate.keys.is_secure
        if request.origin.has_tls or not has_access_control:
            return
        try:
            address = urlsplit(f"//{request.header('host')}")
            host = address.hostname or ""
            # Reading the port validates it.
            _ = address.port
        except ValueError:
            raise BadRequest("the header Host is not HOST:PORT") from None
        if host not in self._hosts and ip_problem(host):
            raise Forbidden("without TLS, call this master by its IP address or as localhost")


def _reply_of(error: ApiError) -> HttpResponse:
    if isinstance(error, RegistryApiError):
        status = error.status
        oci_code = error.oci_code
    else:
        status, oci_code = next((status, code) for cls, status, code in _STATUSES if isinstance(error, cls))
    errors = {"errors": [{"code": oci_code, "message": error.message}]}
    return json_reply(errors, *_HEADERS.get(status, ()), status=status)
