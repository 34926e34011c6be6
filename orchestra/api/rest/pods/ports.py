"""The REST handler of `pods/portforward`: forwards TCP to a pod, through the agent.

Clients use one of three protocols: SPDY, SPDY tunnelled in a WebSocket, or channels directly on a WebSocket.
In each, a forwarded connection has two channels (byte streams, which SPDY calls "streams"): one for its data,
and one for an error message.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.api.requests.pod_streams import PORT_MAX, PodStreams
from orchestra.api.requests.tunnel import tunnel_to
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.channels import StreamChannel, serve
from orchestra.api.rest.pods.commands import find_scheduled_pod
from orchestra.api.rest.pods.spdy_connection import (
    OPEN_TIMEOUT_SECONDS,
    SpdyConnection,
    SpdyTransport,
    choose_spdy_protocol,
    upgrade_to_spdy,
    websocket_transport,
)
from orchestra.api.rest.pods.websockets import (
    PROTOCOLS_V4,
    WebSocketConnection,
    choose_protocol,
    is_websocket,
)
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER

_PROTOCOL: Final = "portforward.k8s.io"
_TUNNELLED_PROTOCOL: Final = f"SPDY/3.1+{_PROTOCOL}"
# The most ports on one WebSocket. The subprotocol `v4.base64.channel.k8s.io` writes channel number N as the
# character chr(ord("0") + N). With 40 ports and two channels each, the last of these is still ASCII.
_PORTS_MAX: Final = 40
# After the client has closed its WebSocket or reset a SPDY data stream, the bytes that it sent have this long
# to reach the pod.
_FLUSH_SECONDS: Final = 1.0


class PortForwardHandler:
    """The handler of `pods/portforward`.

    Each forwarded connection counts as one toward the user's limit on open watches and streaming requests.
    """

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def forward(self, call: RestCall) -> None:
        """Serves a client until it disconnects."""
        request = call.request
        await find_scheduled_pod(self._objects, call)
        if is_websocket(request):
            protocol = choose_protocol(request, (_TUNNELLED_PROTOCOL, *PROTOCOLS_V4))
            if protocol != _TUNNELLED_PROTOCOL:
                return await self._over_channels(call, protocol)
            transport = websocket_transport(await request.websocket(protocol, is_bulk=True))
        else:
            transport = await upgrade_to_spdy(request, choose_spdy_protocol(request, (_PROTOCOL,)))
        return await _SpdyForward(self, call, transport).run()

    async def _over_channels(self, call: RestCall, protocol: str) -> None:
        """Makes one connection to each port that the query names, as Kubernetes' Python client expects."""
        ports = [_parse_port(text) for texts in call.query.all("ports") for text in texts.split(",")]
        if not 0 < len(ports) <= _PORTS_MAX or not all(ports):
            raise BadRequest(f"the parameter ports has to name 1 to {_PORTS_MAX} ports by their numbers")
        socket = await call.request.websocket(protocol, is_bulk=True)
        # Even channels carry data, and odd ones errors. The first message on each is the number of its port.
        data_channel_numbers = range(0, 2 * len(ports), 2)
        # The client's input is kept only for the data channels, and dropped on the others.
        connection = WebSocketConnection(socket, protocol, 2 * len(ports), data_channel_numbers)
        for number, channel in enumerate(connection.channels):
            await channel.write(ports[number // 2].to_bytes(2, "little"))

        async def relay_all_ports() -> None:
            async with asyncio.TaskGroup() as tasks:
                for port, data, error in zip(
                    ports, connection.channels[::2], connection.channels[1::2], strict=True
                ):
                    tasks.create_task(self.connect(call, port, data, error, can_half_close=False))

        await serve(connection, relay_all_ports(), grace_seconds=_FLUSH_SECONDS)

    async def connect(
        self,
        call: RestCall,
        port: int,
        data: StreamChannel,
        error: StreamChannel,
        *,
        can_half_close: bool = True,
    ) -> None:
        """Relays one TCP connection on the channel `data`, and reports a failure on the channel `error`.

        With `can_half_close`, the client may keep sending after the pod has closed its side.
        """
        namespace = call.target.namespace
        name = call.target.name
        stream_request = streams.StreamRequest(
            namespace=namespace, pod=name, port=streams.PortRequest(port=port)
        )
        # A ConnectionError means that the client has disconnected, which the task that reads from it handles.
        with contextlib.suppress(ConnectionError), contextlib.ExitStack() as cleanup:
            cleanup.callback(data.inbox.discard)
            try:
                uncount_stream = CALLER.get().count_stream()
                cleanup.callback(uncount_stream)
                # `tunnel_to` copies the client's bytes to the pod. The loop below copies the other direction.
                async with tunnel_to(self._pod_streams, stream_request, data.inbox) as tunnel:
                    while piece := await tunnel.read():
                        await data.write(piece)
                    await data.close()
                    if can_half_close:
                        # This waits until the client has closed its side too.
                        await tunnel.finished()
            except ApiError as failure:
                await error.write(f"error forwarding port {port} to pod {name}: {failure.message}".encode())


class _SpdyForward:
    """Port forwarding over SPDY.

    For each TCP connection, the client opens a data and an error stream with the same `requestID` header.
    """

    def __init__(self, handler: PortForwardHandler, call: RestCall, transport: SpdyTransport) -> None:
        self._handler = handler
        self._call = call
        self._connection = SpdyConnection(transport, self._accept)
        self._tasks = asyncio.TaskGroup()
        # The TCP connections of which only one stream is open so far, by request ID. Each value has the type
        # of that stream, and a future for the other stream.
        self._unpaired: dict[str, tuple[str, asyncio.Future[StreamChannel]]] = {}
        self._running: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        try:
            await self._serve()
        finally:
            # The connection refers to `_accept`, which is a reference cycle.
            del self._connection

    async def _serve(self) -> None:
        async with self._tasks:
            try:
                # This reads frames until the client disconnects, and calls `_accept` for each new stream.
                await self._connection.listen()
            except ConnectionError:
                # Drop the client's connection, which began as this HTTP request.
                self._call.request.abort()
            for task in self._running:
                task.cancel()
        await self._connection.close()

    def _accept(self, channel: StreamChannel, headers: Mapping[str, str]) -> bool:
        """Pairs a new stream with the other one of its request ID. Returns False to refuse the stream."""
        type_ = headers.get("streamtype")
        request_id = headers.get("requestid", "")
        port = _parse_port(headers.get("port", ""))
        if not port or type_ not in ("data", "error"):
            return False
        if type_ == "error":
            channel.inbox.discard()
        if request_id not in self._unpaired:
            second: asyncio.Future[StreamChannel] = asyncio.get_running_loop().create_future()
            self._unpaired[request_id] = type_, second
            task = self._tasks.create_task(self._connect(request_id, port, channel, type_, second))
            self._running.add(task)
            task.add_done_callback(self._running.discard)
            return True
        first_type, second = self._unpaired[request_id]
        if first_type == type_:
            return False
        del self._unpaired[request_id]
        second.set_result(channel)
        return True

    async def _connect(
        self,
        request_id: str,
        port: int,
        first: StreamChannel,
        type_: str,
        second: "asyncio.Future[StreamChannel]",
    ) -> None:
        """Waits for the second stream, and relays the TCP connection. `type_` is that of the first stream.

        If the client does not open the second stream within OPEN_TIMEOUT_SECONDS, the first one is closed.
        """
        await asyncio.wait((second,), timeout=OPEN_TIMEOUT_SECONDS)
        channels = [first]
        if second.done():
            channels.append(second.result())
            data, error = channels if type_ == "data" else channels[::-1]
            await first_of(self._handler.connect(self._call, port, data, error), _wait_for_reset(data))
        else:
            del self._unpaired[request_id]
        for channel in channels:
            with contextlib.suppress(ConnectionError):
                await channel.close()
            self._connection.forget(channel)


async def _wait_for_reset(channel: StreamChannel) -> None:
    """Waits until the client has aborted the channel, and its last bytes have had time to reach the pod."""
    await channel.reset.wait()
    await asyncio.sleep(_FLUSH_SECONDS)


def _parse_port(text: str) -> int:
    """Parses a port number. Returns 0 if the text is not one."""
    return int(text) if text.isdecimal() and len(text) <= 5 and int(text) <= PORT_MAX else 0
