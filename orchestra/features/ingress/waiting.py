"""Sends HTTP requests to an Ingress until the application answers, and explains why it does not."""

import asyncio
import contextlib
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from orchestra.aio.backoff import Backoff
from orchestra.aio.http1 import BadHead, status_of_get
from orchestra.base.addresses import host_port
from orchestra.base.errors import Forbidden
from orchestra.base.system.portability import socket_error_message
from orchestra.base.system.trusted_authorities import unverified_context
from orchestra.features.ingress.model.exposing import (
    IngressRoute,
    addresses_of,
    failed_certificate,
    port_of,
    unresolved_warnings,
)
from orchestra.objects.kinds import EVENT, INGRESS
from orchestra.pb import networking

if TYPE_CHECKING:
    from orchestra.client.client import Client

_CONNECT_TIMEOUT_SECONDS = 2.0
_RESPONSE_TIMEOUT_SECONDS = 5.0
# The proxy returns 404 until it has loaded a new route. After this time, a 404 is taken to come from the
# application.
_ROUTE_LOAD_SECONDS: Final = 0.5
# The statuses that the proxy generates itself, with their likely causes.
_PROXY_ERRORS: Final = {
    502: "the application does not answer in HTTP",
    503: "no pod is ready, or none accepts the proxy's connections at that port",
    504: "the application does not answer in time",
}
NO_CONTROLLER: Final = "no ingress controller has given it an address"
NO_ANSWER: Final = f"no answer has come in {_RESPONSE_TIMEOUT_SECONDS:g} s"
NO_CERTIFICATE: Final = "the proxy has no certificate for the name yet"


class RouteCheck(NamedTuple):
    """The result of the last request for a route."""

    # The addresses in the Ingress's status. There are none if no controller serves it.
    addresses: list[str]
    port: int
    # Why the application has not answered, or "" if it has.
    why_not: str
    # The HTTP status of the response, or 0 if there was none.
    status: int = 0


async def wait_for_route(
    client: "Client", ingress: networking.Ingress, route: IngressRoute, seconds: float, address: str = ""
) -> RouteCheck:
    """Requests a route repeatedly until the application answers, for at most `seconds`.

    It gives up early on a failure that a retry would not fix, such as a 502. It connects to `address`, by
    default the first address in the Ingress's status. Raises: ApiError.
    """
    now = asyncio.get_running_loop().time
    backoff = Backoff(initial_ms=10, limit_ms=250)
    metadata = ingress.metadata
    began = now()
    while True:
        ingress = await client.get(INGRESS, metadata.namespace, metadata.name)
        addresses = addresses_of(ingress)
        port = port_of(ingress, has_tls=route.has_tls)
        status = 0
        why_not = ""
        should_retry = True
        if addresses:
            status, why_not, should_retry = await _request(address or addresses[0], port, route)
        if status == 404:
            should_retry = now() < began + _ROUTE_LOAD_SECONDS
        # If the Ingress reports that issuing its certificate has failed, give up.
        if why_not == NO_CERTIFICATE and failed_certificate(ingress, route.host):
            should_retry = False
        if not should_retry or now() >= began + seconds:
            break
        await asyncio.sleep(backoff.next_ms() / 1000)
    if not addresses:
        why_not = "; ".join(await _warnings_of(client, ingress)) or NO_CONTROLLER
    return RouteCheck(addresses, port, why_not, status)


async def _warnings_of(client: "Client", ingress: networking.Ingress) -> list[str]:
    """Returns the messages of an Ingress's current warning Events, if the caller may read Events."""
    metadata = ingress.metadata
    try:
        events = await client.list(EVENT, metadata.namespace, fields=f"involvedObject.uid={metadata.uid}")
    except Forbidden:
        return []
    # The ingress controller records a Served Event when all problems are gone, so older warnings are skipped.
    current = unresolved_warnings(events.items, recovery_reason="Served")
    warnings = {each.reason: each.message for each in current}
    # NotServed says that no node serves Ingresses over HTTP, HTTPS or both. It hides the other warnings.
    return [warnings["NotServed"]] if "NotServed" in warnings else list(warnings.values())


async def why_unreached(address: str, port: int) -> str:
    """Returns why this computer cannot connect to a port, or "" if it can."""
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
            _, writer = await asyncio.open_connection(address, port)
    except OSError as error:
        return _connect_error_message(address, port, error)
    writer.close()
    return ""


def _connect_error_message(address: str, port: int, error: OSError) -> str:
    cause = socket_error_message(error) or "timed out"
    return f"this computer does not reach {host_port(address, port)} ({cause})"


async def _request(address: str, port: int, route: IngressRoute) -> tuple[int, str, bool]:
    """Sends a GET request for a route, and returns three values.

    They are the HTTP status or 0; why the application has not answered, or "" if it has; and whether a retry
    may have another result.
    """
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(address, port)
    except OSError as error:
        return 0, _connect_error_message(address, port, error), isinstance(error, ConnectionRefusedError)
    try:
        async with asyncio.timeout(_RESPONSE_TIMEOUT_SECONDS):
            if route.has_tls and not await _has_certificate(writer, route.host):
                return 0, NO_CERTIFICATE, True
            path = quote(route.path or "/", safe="/%:@!$&'()*+,;=")
            status = await status_of_get(reader, writer, path, {"Host": route.host})
    except TimeoutError:
        return 0, NO_ANSWER, False
    except BadHead:
        # An answer that is not HTTP is reported like the proxy's 502.
        status = 502
    except OSError:
        return 0, "the connection has ended without an answer", True
    finally:
        # Closing TLS waits for the server, which may take longer than the caller's event loop runs.
        writer.transport.abort()
    problem = f"{_PROXY_ERRORS[status]} ({status})" if status in _PROXY_ERRORS else ""
    return status, problem, status in (404, 503)


async def _has_certificate(writer: asyncio.StreamWriter, host: str) -> bool:
    """Starts TLS, and returns whether the server's certificate names the host.

    The chain is not verified, because the issuer may be the cluster's own CA.
    """
    from cryptography import x509

    with contextlib.suppress(ssl.SSLError, ValueError, x509.ExtensionNotFound):
        await writer.start_tls(unverified_context(), server_hostname=host)
        certificate = x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(True))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return not {host, f"*.{host.partition('.')[2]}"}.isdisjoint(names.get_values_for_type(x509.DNSName))
    return False
