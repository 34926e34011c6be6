"""The HTTP front end of the image registry that the masters (the control plane servers) run.

`service.py` loads this module with the first request. `RegistryServer` passes each request through the
master's access control (the gate), runs its handler from `routes.py`, and turns errors into the JSON format
of the OCI distribution specification.
"""

import errno
import os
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
from orchestra.images.oci.errors import FormatError
from orchestra.images.registry.bodies import API_VERSION
from orchestra.images.registry.errors import RegistryApiError
from orchestra.images.registry.routes import RegistryRequest
from orchestra.images.registry.service import RegistryService
from orchestra.objects.validation.addresses import ip_problem
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.guard import WebContext, is_from_browser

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

    def __init__(self, service: RegistryService) -> None:
        self._service = service
        # The host names, besides IP addresses, by which a caller without TLS may address this master.
        self._hosts = {each.lower() for each in ("localhost", os.uname().nodename, *service.hosts)}
        self._requests = 0

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Returns the response to a request, also for an error. None means that it has been streamed."""
        try:
            self._refuse_browsers(request)
            # Why this master cannot serve now, or "" if it can.
            problem = self._service.unavailable_reason()
            # HAS_OTHER_MASTERS is the (name, value) of a header by which a client states that it can try
            # other masters. Its request is refused at once while this master is cut off from the others.
            if problem and request.header(HAS_OTHER_MASTERS[0]):
                raise Unavailable(problem)
            registry_request = RegistryRequest(self._service, request)
            # Before `_answer` runs, the gate authenticates the caller, and checks that it has the RBAC
            # permissions that the request needs (`rights`).
            reply = await WebContext(request).run_guarded(
                self._service.gate, lambda _: registry_request.rights, self._answer, registry_request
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
        # Every response has the header Docker-Distribution-API-Version.
        return reply._replace(headers=(*reply.headers, API_VERSION))

    async def _answer(self, registry_request: RegistryRequest, context: Context) -> HttpResponse | None:
        if self._requests >= _REQUESTS_MAX:
            raise Unavailable("this master has too many requests for images: try again")
        # The request counts against the authenticated caller's limit of open streams, until `release`.
        release = CALLER.get().count_stream()
        self._requests += 1
        try:
            return await registry_request.answer()
        except FormatError as error:
            # Something in the request, such as a digest, does not follow the OCI specification.
            raise RegistryApiError(400, "DIGEST_INVALID", str(error)) from None
        except TimeoutError:
            raise Unavailable("the other masters are too slow: try again") from None
        except OSError as error:
            log.warning("cannot use the disk for images", why=error)
            status = 507 if error.errno == errno.ENOSPC else 500
            # `pieces` replicates image files between the masters, and `master` is this master's name.
            raise RegistryApiError(
                status, "UNKNOWN", f"the disk of master {self._service.pieces.master}: {error.strerror}"
            ) from error
        finally:
            self._requests -= 1
            release()

    def _refuse_browsers(self, request: HttpRequest) -> None:
        """Refuses requests from web browsers.

        A program on this machine that runs as the master's Unix user needs no credentials. A browser can be
        such a program, and any web page can make it send requests. A page whose own name resolves to this
        machine (DNS rebinding) sends no Origin with a GET, but it sends that name as Host.
        """
        if is_from_browser(request):
            raise Forbidden("the registry takes no requests from web browsers")
        # `request.origin` describes the client's connection, and is not the header Origin. `is_secure` is
        # False in a cluster without access control, where callers without credentials may do everything.
        if request.origin.has_tls or not self._service.gate.keys.is_secure:
            return
        try:
            address = urlsplit(f"//{request.header('host')}")
            host = address.hostname or ""
            # Reading the port validates it.
            _ = address.port
        except ValueError:
            raise BadRequest("the header Host is not HOST:PORT") from None
        # `ip_problem` returns a message if the host is not an IP address.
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
