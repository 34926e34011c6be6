"""The client for servers that extend the API: admission webhooks, conversion webhooks and aggregated servers.

This module does no network I/O itself. A master attaches an `ExtensionTransport`, which resolves a Service to
its pods and tunnels the connection through the agent on the pod's node.

Periodic background calls, such as the availability checks of APIServices, are marked as "routine", so that
they neither wake a sleeping workload nor keep it awake.
"""

import asyncio
import json
import math
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeVar
from urllib.parse import quote, urlsplit

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError
from orchestra.objects.aggregation import GROUP_HEADER, USER_HEADER

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ServiceReference, WebhookClientConfig
    from orchestra.pb import apiregistration

T = TypeVar("T")
Headers = Sequence[tuple[str, str]]

RESPONSE_BYTES_MAX: Final = 16 << 20
DISCOVERY_BYTES_MAX: Final = 8 << 20
# The identity headers of a master's own requests to aggregated servers, as in Kubernetes.
AS_AGGREGATOR: Final = ((USER_HEADER, "system:kube-aggregator"), (GROUP_HEADER, "system:masters"))
_JSON_HEADERS: Final = (("content-type", "application/json"), ("accept", "application/json, */*"))
# The most bytes of a response that are parsed on the event loop.
_PARSE_ON_LOOP_BYTES_MAX: Final = 128 << 10
# An error message includes at most this much of a response's body.
_QUOTED_BYTES: Final = 2048
# The characters that are not percent-encoded in a URL's path.
_SAFE_PATH_CHARACTERS: Final = "/%:@!$&'()*+,;="
# client-go's messages for error responses whose body is not a Status object.
_MESSAGES_BY_STATUS: Final = {
    400: "the server rejected our request for an unknown reason",
    401: "the server has asked for the client to provide credentials",
    404: "the server could not find the requested resource",
    405: "the server does not allow this method on the requested resource",
    429: "the server has received too many requests and has asked us to try again later",
    503: "the server is currently unable to handle the request",
    504: "the server was unable to return a response in the time allotted, but may still be processing the "
    "request",
}
# Whether the calls of this task are routine.
IS_ROUTINE: Final = ContextVar("is_routine", default=False)


@contextmanager
def routine_calls(is_routine: bool = True) -> Iterator[None]:
    """Marks the calls in this context as routine: they neither wake a workload nor keep it awake."""
    token = IS_ROUTINE.set(is_routine)
    try:
        yield
    finally:
        IS_ROUTINE.reset(token)


class FailureCause(Enum):
    """The causes of a failed call."""

    # The Service, or its port, does not exist.
    NO_SERVICE = auto()
    NO_ENDPOINTS = auto()
    # The Service's workload is scaled to zero, and a routine call does not wake it.
    ASLEEP = auto()
    # The agent of the pod's node is not connected to the leader, or there is no leader.
    NO_AGENT = auto()
    # The name does not resolve, nothing listens, or the connection has ended early.
    REFUSED = auto()
    # The caBundle cannot be parsed, the server's certificate does not verify against it, or the TLS handshake
    # has failed.
    CERTIFICATE = auto()
    TIMEOUT = auto()
    # The response is an error, a redirect, too large, or not HTTP.
    BAD_ANSWER = auto()


class RemoteError(OrchestraError):
    """A call has failed. The message begins with Kubernetes' wording, and may add details."""

    def __init__(self, why: FailureCause, message: str) -> None:
        super().__init__(message)
        self.why = why


class ExtensionServer(NamedTuple):
    """An HTTPS server. Calls share connections only if all of these fields are equal."""

    # The name that the server's certificate must have. Without a Service, this is also the host to connect
    # to.
    host: str
    port: int
    # The namespace and the name of the server's Service. None for a webhook that is configured by URL.
    service: tuple[str, str] | None = None
    # If empty, the certificate is verified against the system's certificate authorities.
    ca_bundle: bytes = b""
    skips_verification: bool = False
    # Whether this is an aggregated API server, to which a master presents the front proxy client certificate.
    is_aggregated: bool = False

    @property
    def address(self) -> str:
        return host_port(self.host, self.port)


class ExtensionResponse(NamedTuple):
    """A complete HTTP response, with an uncompressed body."""

    status: int
    body: bytes = b""
    headers: Headers = ()


class ExtensionTransport(Protocol):
    """Sends HTTP requests to extension servers. `target` is a request's path and query."""

    async def send(
        self,
        server: ExtensionServer,
        method: str,
        target: str,
        headers: Headers,
        body: bytes,
        *,
        seconds: float,
        limit: int,
    ) -> ExtensionResponse:
        """Returns the response, whatever its status. It may send the request again if a connection breaks.

        Raises: RemoteError, also after `seconds` and for a body of more than `limit` bytes.
        """
        ...

    def lines(
        self, server: ExtensionServer, target: str, headers: Headers, *, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Makes a GET, and yields the body's lines for at most `seconds`. Raises: RemoteError."""
        ...


class ExtensionClient:
    """Calls extension servers. A master has only one such client."""

    def __init__(self) -> None:
        # None until the master attaches a transport, which it does before it serves requests.
        self.transport: ExtensionTransport | None = None

    async def post(
        self, config: "WebhookClientConfig", body: bytes, *, seconds: float, limit: int = RESPONSE_BYTES_MAX
    ) -> bytes:
        """Sends JSON to a webhook, and returns the body of a successful response.

        `config` belongs to an admission webhook or a CRD's conversion webhook. The call ends within
        `seconds`. Raises: RemoteError.
        """
        server, path = webhook_server(config)
        target = f"{path}?timeout={math.ceil(seconds)}s"
        response = await self.send(server, "POST", target, _JSON_HEADERS, body, seconds=seconds, limit=limit)
        if not 200 <= response.status <= 206:
            raise RemoteError(FailureCause.BAD_ANSWER, failure_message(response))
        return response.body

    async def send(
        self,
        server: ExtensionServer,
        method: str,
        target: str,
        headers: Headers = (),
        body: bytes = b"",
        *,
        seconds: float,
        limit: int = RESPONSE_BYTES_MAX,
    ) -> ExtensionResponse:
        """Calls `ExtensionTransport.send`, and adds the method and the URL to its errors."""
        # The API request that has caused this call gives up its seat, because the other server may hang, or
        # may call the API itself.
        CURRENT_FLOW_ACCOUNT.get().release_seat()
        try:
            return await self._require_transport().send(
                server, method, target, headers, body, seconds=seconds, limit=limit
            )
        except RemoteError as error:
            request = f'{method.title()} "https://{server.address}{target}"'
            raise RemoteError(error.why, f"{request}: {error}") from None

    def lines(
        self, server: ExtensionServer, target: str, headers: Headers, *, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Yields the lines of a streamed response; see `ExtensionTransport.lines`."""
        return self._require_transport().lines(server, target, headers, seconds=seconds)

    def _require_transport(self) -> ExtensionTransport:
        if self.transport is None:
            raise RemoteError(FailureCause.NO_AGENT, "this master does not serve yet")
        return self.transport


def aggregated_server(service: "apiregistration.APIService") -> ExtensionServer:
    """Returns the server that an APIService names."""
    server = service_server(service.spec.service, service.spec.caBundle)
    return server._replace(skips_verification=service.spec.insecureSkipTLSVerify, is_aggregated=True)


def service_server(
    reference: "ServiceReference",
    ca_bundle: bytes,
) -> ExtensionServer:
    """Returns the server behind a ServiceReference."""
    namespace = reference.namespace
    name = reference.name
    return ExtensionServer(f"{name}.{namespace}.svc", reference.port or 443, (namespace, name), ca_bundle)


def webhook_server(config: "WebhookClientConfig") -> tuple[ExtensionServer, str]:
    """Returns the server and the path that a WebhookClientConfig names. Raises: RemoteError."""
    if config.HasField("service"):
        return service_server(config.service, config.caBundle), quote(
            config.service.path or "/", _SAFE_PATH_CHARACTERS
        )
    try:
        url = urlsplit(config.url)
        host = (url.hostname or "").encode("idna").decode()
        server = ExtensionServer(host, url.port or 443, service=None, ca_bundle=config.caBundle)
        return server, quote(url.path or "/", _SAFE_PATH_CHARACTERS)
    except ValueError as error:
        raise RemoteError(FailureCause.REFUSED, f"unparsable URL: {error}") from None


async def parse_response(response: ExtensionResponse, parse: Callable[[bytes], T]) -> T:
    """Parses a response's body, in a thread if the body is large."""
    body = response.body
    return parse(body) if len(body) <= _PARSE_ON_LOOP_BYTES_MAX else await asyncio.to_thread(parse, body)


def failure_message(response: ExtensionResponse) -> str:
    """Returns the error message for an unsuccessful response, in client-go's wording."""
    start = response.body[:_QUOTED_BYTES]
    with suppress(ValueError, RecursionError):
        match json.loads(response.body[:_PARSE_ON_LOOP_BYTES_MAX]):
            case {"kind": "Status", "message": str(message)} if message:
                return message[:_QUOTED_BYTES]
    if known := _MESSAGES_BY_STATUS.get(response.status):
        return known
    text = json.dumps(start.decode(errors="replace").strip() or "unknown")
    if response.status >= 500:
        return f"an error on the server ({text}) has prevented the request from succeeding"
    detail = "redirects are not followed" if 300 <= response.status < 400 else text
    return f"the server responded with the status code {response.status}: {detail}"
