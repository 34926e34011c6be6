"""The REST handler of `nodes/proxy`: relays the kubelet's API of a node, and proxies to its other ports.

Masters never connect to nodes, which may be behind NAT. So the request reaches the node's agent through the
agent's own connection, and the agent renders the page as it does on its port 10250.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.proxy import ProxyHandlers
from orchestra.api.rest.pods.reverse_proxy import escape_target
from orchestra.apiserver import ObjectStore
from orchestra.base.addresses import KUBELET_PORT
from orchestra.base.errors import BadRequest, NotSupported, Unavailable
from orchestra.objects.kinds import NODE
from orchestra.objects.network.proxy_targets import parse_target
from orchestra.pb import streams_v1_pb2 as streams

# Nodes and pods control the content of the pages. A browser must not run scripts in one, because they would
# have the same origin as Orchestra's web dashboard.
_NO_SCRIPTS: Final = (("x-content-type-options", "nosniff"), ("content-security-policy", "sandbox"))
_CONTENT_TYPE_CHARS_MAX: Final = 100
_MOVED: Final = 301


class NodeProxy:
    """The handler of `nodes/proxy`. `pod_streams` opens streams to the agents, for pages and ports."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams
        self._proxy = ProxyHandlers(objects, pod_streams)

    async def answer(self, call: RestCall) -> HttpResponse | None:
        """Answers with a kubelet's page, or proxies the request if it names another port than the kubelet's.

        Returns None if the response has already been streamed to the client.
        """
        # The name has the form [SCHEME:]NODE[:PORT].
        target = parse_target(call.target.name)
        node = await self._objects.get(NODE, "", target.name)
        if target.port and not target.number:
            raise BadRequest(f'"{target.port[:32]}" is not the number of a port')
        kubelet_ports = KUBELET_PORT, node.status.daemonEndpoints.kubeletEndpoint.Port
        if target.port and target.number not in kubelet_ports:
            stream_request = streams.StreamRequest(
                port=streams.PortRequest(port=target.number, node=target.name)
            )
            address = next((each.address for each in node.status.addresses), target.name)
            # The connection goes through the agent. `address` is only used in HTTP headers and URLs.
            return await self._proxy.forward(call, target.scheme, stream_request, address)
        if call.target.verb != "get":
            raise NotSupported("the pages of a node can only be read")
        async with aclosing(self._pod_streams.open(_page_request(call), _no_input())) as messages:
            head = streams.StreamOutput.FromString(await anext(messages, b"")).head
            return await _relay(call, head, messages)


def _page_request(call: RestCall) -> streams.StreamRequest:
    path = call.target.path_suffix or "/"
    query = call.query.raw
    target = escape_target(f"{path}?{query}" if query else path)
    accepts_gzip = "gzip" in call.request.values("accept-encoding")
    # A header may have any bytes, and a protobuf string may not.
    accept = call.request.header("accept").encode("ascii", "replace").decode()
    page = streams.KubeletRequest(
        node=call.target.name, target=target, accepts_gzip=accepts_gzip, accept=accept
    )
    return streams.StreamRequest(kubelet=page)


async def _relay(
    call: RestCall, head: streams.KubeletResponseHead, messages: AsyncIterator[bytes]
) -> HttpResponse | None:
    """Sends an agent's response to the client. `messages` has its body. Raises: ApiError, ConnectionError."""
    if head.status == _MOVED:
        # An agent redirects only to add the slash to the path of a directory, whose links are relative.
        return HttpResponse(_MOVED, (("location", f"{escape_target(call.target.path)}/"),))
    content_type = head.content_type[:_CONTENT_TYPE_CHARS_MAX]
    is_valid_status = head.status == 200 or 400 <= head.status < 600
    if not (is_valid_status and content_type.isascii() and content_type.isprintable()):
        raise Unavailable("the node's agent has sent an invalid response")
    headers = [("content-type", content_type), *_NO_SCRIPTS]
    if head.is_gzip:
        headers.append(("content-encoding", "gzip"))
    await call.request.begin(head.status, headers)
    try:
        async for message in messages:
            await call.request.write(streams.StreamOutput.FromString(message).data)
    except (BadRequest, Unavailable) as error:
        raise ConnectionAbortedError("the node's page was cut off") from error
    return None


async def _no_input() -> AsyncIterator[bytes]:
    """Yields the messages from us to the agent, which ignores them: an empty one, and then no more.

    It never returns, so our direction of the stream stays open.
    """
    yield b""
    await asyncio.Event().wait()
