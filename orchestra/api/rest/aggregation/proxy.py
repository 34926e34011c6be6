"""The front proxy of the aggregation layer: forwards a request to an APIService's extension API server.

The master has already authenticated and authorized the request. It passes the user's identity on in
X-Remote-* headers, as kube-apiserver does.
"""

from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.aio.rpc.web import Headers, HttpRequest
from orchestra.api.requests.outbound.http_connection import HttpConnection, OutboundRequest
from orchestra.api.requests.outbound.pools import CONNECTION_ERRORS, ConnectionPools
from orchestra.api.rest.calls import WRITE_TIMEOUT_SECONDS, RestCall
from orchestra.api.rest.pods.reverse_proxy import end_to_end_headers, escape_target, forwarded_headers, splice
from orchestra.apiserver.extension_client import RemoteError, aggregated_server
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.objects.aggregation import EXTRA_PREFIX, GROUP_HEADER, UID_HEADER, USER_HEADER
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import User

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

# A request body up to this size is read completely before it is sent. A larger one is streamed.
_BUFFERED_BYTES_MAX: Final = 256 << 10
_REDIRECTED: Final = "the backend attempted to redirect this request, which is not permitted"


async def forward(
    call: RestCall, pools: ConnectionPools, service: "apiregistration.APIService", *, is_stream: bool
) -> None:
    """Forwards a request, and streams the server's response to the client.

    Set `is_stream` for a long-running request, such as a watch.

    Raises: ApiError, and ConnectionError if the response is cut off.
    """
    request = call.request
    outbound = await _outbound_request(call)
    # Free this request's seat in API Priority and Fairness, because the extension server may hang, or may
    # itself call our API.
    CURRENT_FLOW_ACCOUNT.get().release_seat()
    try:
        async with pools.exchange(
            aggregated_server(service), outbound, UNARY_SECONDS_MAX, is_stream=is_stream, for_user=True
        ) as connection:
            await _relay_response(request, connection)
    except RemoteError as error:
        # Once the response to the client has begun, its status can no longer report the error.
        if request.has_begun:
            raise ConnectionAbortedError("the response was cut off") from error
        name = service.metadata.name
        raise Unavailable(f"error trying to reach service: {error} (the APIService {name})") from None


def identity_headers(user: User) -> Headers:
    """Returns the X-Remote-* headers that identify a user to an extension server. Raises: BadRequest."""
    headers = [(USER_HEADER, user.name)]
    if user.uid:
        headers.append((UID_HEADER, user.uid))
    headers += ((GROUP_HEADER, group) for group in user.groups)
    headers += ((EXTRA_PREFIX + quote(key, safe=""), value) for key, value in user.extra)
    for _, value in headers:
        # HTTP strips white space around a value, so the server would see another user or group.
        if value != value.strip() or not value.isprintable():
            raise BadRequest(
                f"cannot pass the user to an aggregated server: {value[:99]!r} is not a valid header value"
            )
    return headers


async def _outbound_request(call: RestCall) -> OutboundRequest:
    """Builds the request to the extension server from the client's. Raises: BadRequest."""
    request = call.request
    target = call.target
    path = request.target.partition("?")[0]
    if {".", ".."} & set(unquote(path).split("/")):
        # The server might resolve these segments to another path than the one that was authorized.
        raise BadRequest('a path may not have the segments "." and ".."')
    length = request.header("content-length")
    upgrade = request.header("upgrade")
    body = b"" if upgrade else await request.read()
    # The limit on the number of digits keeps `int` from parsing a huge number.
    is_buffered = not body or (length.isdecimal() and len(length) < 10 and int(length) <= _BUFFERED_BYTES_MAX)
    if body and is_buffered:
        while more := await request.read():
            body += more
    dropped = ("host", "content-length") if is_buffered else ("host",)
    headers = [
        (name, value)
        for name, value in forwarded_headers(request, uri=escape_target(path))
        # Drop identity headers that the client has forged. Some servers treat an underscore like a dash.
        if name not in dropped and not name.replace("_", "-").startswith("x-remote-")
    ]
    headers += identity_headers(CALLER.get().user)
    if upgrade:
        headers.append(("connection", "Upgrade"))
    query = f"?{target.query.raw}" if target.query.raw else ""
    is_repeatable = request.method in ("GET", "HEAD") and is_buffered and not upgrade
    return OutboundRequest(
        request.method,
        escape_target(path + query),
        headers,
        body,
        read_body=None if is_buffered else request.read,
        is_repeatable=is_repeatable,
    )


async def _relay_response(request: HttpRequest, connection: HttpConnection) -> None:
    """Relays the server's response to the client. As in Kubernetes, a redirect is replaced by a 502."""
    if (
        300 <= connection.status < 400
        and connection.status != 304
        and any(name == "location" for name, _ in connection.headers)
    ):
        await request.begin(502, (("content-type", "text/plain; charset=utf-8"),))
        await request.write(_REDIRECTED.encode())
        return
    try:
        if connection.status == 101:
            # The protocol was switched, as to WebSocket.
            await splice(request, connection.headers, connection.early_bytes, connection.tls)
            return
        await request.begin(connection.status, end_to_end_headers(connection.headers))
        while data := await connection.read():
            await request.write(data, WRITE_TIMEOUT_SECONDS)
    except CONNECTION_ERRORS as error:
        raise ConnectionAbortedError("the response was cut off") from error
