"""The front proxy: passes a request on to an aggregated server in its caller's name."""

from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote

from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.aio.rpc.web import Headers, HttpRequest
from orchestra.api.requests.outbound.http_connection import HttpConnection, OutboundRequest
from orchestra.api.requests.outbound.pools import CONNECTION_ERRORS, ConnectionPools
from orchestra.api.rest.calls import SILENCE_SECONDS, Call
from orchestra.api.rest.pods.reverse_proxy import end_to_end, escaped, passed_headers, splice
from orchestra.base.errors import BadRequest, Unavailable
from orchestra.objects.aggregation import EXTRA_PREFIX, GROUP_HEADER, UID_HEADER, USER_HEADER
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import User
from orchestra.store.objects.extension_client import RemoteError, aggregated_server

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

# A body up to this size is read first, and a larger one is streamed.
_WHOLE_BYTES: Final = 256 << 10
_REDIRECTED: Final = "the backend attempted to redirect this request, which is not permitted"


async def pass_on(
    call: Call, pools: ConnectionPools, service: "apiregistration.APIService", *, is_stream: bool
) -> None:
    """Streams the server's response to the client. Raises: ApiError, and ConnectionError if it breaks off."""
    request = call.request
    sending = await _sending(call)
    # The server may hang, or call the API itself.
    CURRENT_FLOW_ACCOUNT.get().release_seat()
    try:
        async with pools.exchange(
            aggregated_server(service), sending, UNARY_SECONDS_MAX, is_stream=is_stream, for_user=True
        ) as link:
            await _answer(request, link)
    except RemoteError as error:
        if request.has_begun:
            raise ConnectionAbortedError("the response has broken off") from error
        name = service.metadata.name
        raise Unavailable(f"error trying to reach service: {error} (the APIService {name})") from None


def identity_headers(user: User) -> Headers:
    """Returns the headers that tell a server who calls. Raises: BadRequest."""
    headers = [(USER_HEADER, user.name), *[(UID_HEADER, user.uid)] * bool(user.uid)]
    headers += ((GROUP_HEADER, group) for group in user.groups)
    headers += ((EXTRA_PREFIX + quote(key, ""), value) for key, value in user.extra)
    for _, value in headers:
        # HTTP drops white space at the ends, so that the server would see another user or group.
        if value != value.strip() or not value.isprintable():
            raise BadRequest(
                f"the caller cannot be named to an aggregated server: {value[:99]!r} fits no header"
            )
    return headers


async def _sending(call: Call) -> OutboundRequest:
    request = call.request
    target = call.target
    path = request.target.partition("?")[0]
    if {".", ".."} & set(unquote(path).split("/")):
        # The server might resolve them to another path than the one whose rights were checked.
        raise BadRequest('a path may not have the segments "." and ".."')
    length = request.header("content-length")
    upgrade = request.header("upgrade")
    body = b"" if upgrade else await request.read()
    is_whole = not body or (length.isdecimal() and len(length) < 10 and int(length) <= _WHOLE_BYTES)
    while body and is_whole and (more := await request.read()):
        body += more
    dropped = ("host", "content-length") if is_whole else ("host",)
    headers = [
        (name, value)
        for name, value in passed_headers(request, escaped(path))
        # Some servers make no difference between a dash and an underscore.
        if name not in dropped and not name.replace("_", "-").startswith("x-remote-")
    ]
    headers += (*identity_headers(CALLER.get().user), *[("connection", "Upgrade")] * bool(upgrade))
    query = f"?{target.query.raw}" if target.query.raw else ""
    is_repeatable = request.method in ("GET", "HEAD") and is_whole and not upgrade
    return OutboundRequest(
        request.method,
        escaped(path + query),
        headers,
        body,
        None if is_whole else request.read,
        is_repeatable,
    )


async def _answer(request: HttpRequest, link: HttpConnection) -> None:
    if (
        300 <= link.status < 400
        and link.status != 304
        and any(name == "location" for name, _ in link.headers)
    ):
        await request.begin(502, (("content-type", "text/plain; charset=utf-8"),))
        await request.write(_REDIRECTED.encode())
        return
    try:
        if link.status == 101:
            await splice(request, link.headers, link.early_bytes, link.tls)
            return
        await request.begin(link.status, end_to_end(link.headers))
        while data := await link.read():
            await request.write(data, SILENCE_SECONDS)
    except CONNECTION_ERRORS as error:
        raise ConnectionAbortedError("the response has broken off") from error
