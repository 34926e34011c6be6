"""pods/portforward: TCP connections to a pod, over SPDY, SPDY in a WebSocket, or a WebSocket's channels."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.api.requests.pod_streams import PORT_MAX, PodStreams
from orchestra.api.requests.tunnel import tunnel_to
from orchestra.api.rest.calls import Call
from orchestra.api.rest.pods.channels import Channel, serve
from orchestra.api.rest.pods.commands import placed_pod
from orchestra.api.rest.pods.spdy_connection import (
    OPEN_SECONDS,
    SpdyLink,
    Wire,
    choose_version,
    switched,
    tunnelled,
)
from orchestra.api.rest.pods.websockets import V4, WebSocketLink, choose_protocol, is_websocket
from orchestra.base.errors import ApiError, BadRequest
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.calls import CALLER
from orchestra.store.objects import ObjectStore

_PROTOCOL: Final = "portforward.k8s.io"
_TUNNELLED: Final = f"SPDY/3.1+{_PROTOCOL}"
# Each has two channels, whose numbers have to fit into one character.
_PORTS_MAX: Final = 40
# After the client has given a connection up, what it has sent before has this long to reach the pod.
_FLUSH_SECONDS: Final = 1.0


class Ports:
    """Forwards connections. Each counts as one of its caller's streams."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def forward(self, call: Call) -> None:
        """Serves a client until it closes."""
        request = call.request
        await placed_pod(self._objects, call)
        if not is_websocket(request):
            wire = await switched(request, choose_version(request, (_PROTOCOL,)))
        elif (protocol := choose_protocol(request, (_TUNNELLED, *V4))) == _TUNNELLED:
            wire = tunnelled(await request.websocket(protocol, is_bulk=True))
        else:
            return await self._over_channels(call, protocol)
        return await _SpdyForward(self, call, wire).run()

    async def _over_channels(self, call: Call, protocol: str) -> None:
        """Makes one connection to each port that the query names, as the Python client expects."""
        ports = [_port(text) for texts in call.query.all("ports") for text in texts.split(",")]
        if not 0 < len(ports) <= _PORTS_MAX or not all(ports):
            raise BadRequest(f"the parameter ports has to name 1 to {_PORTS_MAX} ports by their numbers")
        socket = await call.request.websocket(protocol, is_bulk=True)
        link = WebSocketLink(socket, protocol, 2 * len(ports), range(0, 2 * len(ports), 2))
        for number, channel in enumerate(link.channels):
            await channel.write(ports[number // 2].to_bytes(2, "little"))

        async def work() -> None:
            async with asyncio.TaskGroup() as tasks:
                for port, data, error in zip(ports, link.channels[::2], link.channels[1::2], strict=True):
                    tasks.create_task(self.connect(call, port, data, error, can_half_close=False))

        await serve(link, work(), _FLUSH_SECONDS)

    async def connect(
        self, call: Call, port: int, data: Channel, error: Channel, *, can_half_close: bool = True
    ) -> None:
        """Carries one connection on `data`, and says on `error` why it has failed."""
        namespace = call.target.namespace
        name = call.target.name
        asked = streams.StreamRequest(namespace=namespace, pod=name, port=streams.PortRequest(port=port))
        # A client that has gone ends the link's listener too.
        with contextlib.suppress(ConnectionError), contextlib.ExitStack() as held:
            held.callback(data.inbox.discard)
            try:
                held.callback(CALLER.get().count_stream())
                async with tunnel_to(self._pod_streams, asked, data.inbox) as tunnel:
                    while piece := await tunnel.read():
                        await data.write(piece)
                    await data.close()
                    if can_half_close:
                        await tunnel.finished()
            except ApiError as failure:
                await error.write(f"error forwarding port {port} to pod {name}: {failure.message}".encode())


class _SpdyForward:
    """Pairs a client's streams: each connection has one for errors and one for data, with the same id."""

    def __init__(self, ports: Ports, call: Call, wire: Wire) -> None:
        self._ports = ports
        self._call = call
        self._link = SpdyLink(wire, self._accept)
        self._tasks = asyncio.TaskGroup()
        # The connections that have only their first stream, by id: its type, and where the second one goes.
        self._halves: dict[str, tuple[str, asyncio.Future[Channel]]] = {}
        self._running: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        async with self._tasks:
            try:
                await self._link.listen()
            except ConnectionError:
                self._call.request.abort()
            for task in self._running:
                task.cancel()
        await self._link.close()

    def _accept(self, channel: Channel, headers: Mapping[str, str]) -> bool:
        type_ = headers.get("streamtype")
        id_ = headers.get("requestid", "")
        port = _port(headers.get("port", ""))
        if not port or type_ not in ("data", "error"):
            return False
        if type_ == "error":
            channel.inbox.discard()
        if id_ not in self._halves:
            self._halves[id_] = type_, asyncio.get_running_loop().create_future()
            task = self._tasks.create_task(self._connect(id_, port, channel, *self._halves[id_]))
            self._running.add(task)
            task.add_done_callback(self._running.discard)
        elif self._halves[id_][0] == type_:
            return False
        else:
            self._halves.pop(id_)[1].set_result(channel)
        return True

    async def _connect(
        self, id_: str, port: int, first: Channel, type_: str, second: "asyncio.Future[Channel]"
    ) -> None:
        await asyncio.wait((second,), timeout=OPEN_SECONDS)
        channels = [first]
        if second.done():
            channels.append(second.result())
            data, error = channels if type_ == "data" else channels[::-1]
            await first_of(self._ports.connect(self._call, port, data, error), _given_up(data))
        else:
            del self._halves[id_]
        for channel in channels:
            with contextlib.suppress(ConnectionError):
                await channel.close()
            self._link.forget(channel)


async def _given_up(channel: Channel) -> None:
    await channel.reset.wait()
    await asyncio.sleep(_FLUSH_SECONDS)


def _port(text: str) -> int:
    """Returns the number of a port, or 0 if the text is none."""
    return int(text) if text.isdecimal() and len(text) <= 5 and int(text) <= PORT_MAX else 0
