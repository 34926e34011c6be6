"""pods/exec and pods/attach: the standard streams of a process, over a WebSocket or SPDY."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.pipes import Pipe
from orchestra.aio.rpc.web import HttpRequest
from orchestra.api.requests.pod_streams import PodStreams, complete_stream_request, find_pod
from orchestra.api.rest.calls import Call
from orchestra.api.rest.pods.channels import Channel, serve
from orchestra.api.rest.pods.spdy_connection import OPEN_SECONDS, SpdyLink, choose_version, switched
from orchestra.api.rest.pods.websockets import V4, V5, WebSocketLink, choose_protocol, is_websocket
from orchestra.base.errors import ApiError, BadRequest
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.pb import core

# The types of SPDY's streams, in the order of a WebSocket's channels.
_STDIN, _STDOUT, _STDERR, _ERROR, _RESIZE = _TYPES = ("stdin", "stdout", "stderr", "error", "resize")
_V1: Final = "channel.k8s.io"
_OVER_WEBSOCKET: Final = (V5, *V4, _V1, "base64.channel.k8s.io")
_OVER_SPDY: Final = (V4[0], "v3.channel.k8s.io", "v2.channel.k8s.io", _V1)
# These send the outcome as a Status. Older ones send only the text of an error.
_WITH_STATUS: Final = (V5, *V4)
# A client may close right after it has sent a file. The command has this long to read the rest.
_INPUT_SECONDS: Final = 30.0
# A terminal waits this long for its size, so that its program does not start with none.
_SIZE_SECONDS: Final = 0.1
_SIZE_BYTES_MAX: Final = 256
_GOODBYE_SECONDS: Final = 0.5
_ENDED: Final = "the stream has ended early: its master stops, or the caller has lost the right to it"


class Commands:
    """Connects clients with processes in containers."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def exec(self, call: Call) -> None:
        """Runs a command. As in Kubernetes, it may outlast its client."""
        query = call.query
        asked = streams.ExecRequest(
            command=query.all("command"), stdin=query.flag("stdin"), tty=query.flag("tty"), outlasts_call=True
        )
        await self._connect(call, streams.StreamRequest(exec=asked))

    async def attach(self, call: Call) -> None:
        """Attaches to a container's own process."""
        await self._connect(call, streams.StreamRequest(attach=streams.AttachRequest(detach_at_end=True)))

    async def _connect(self, call: Call, asked: streams.StreamRequest) -> None:
        request = call.request
        query = call.query
        asked.namespace = call.target.namespace
        asked.pod = call.target.name
        asked.container = query.text("container")
        # After the upgrade an error has no HTTP status any more, so the pod is checked here first.
        pod = await placed_pod(self._objects, call)
        complete_stream_request(asked, pod)
        wanted = {each for each in (_STDIN, _STDOUT, _STDERR) if query.flag(each)}
        if is_tty := query.flag("tty"):
            wanted.discard(_STDERR)
        if asked.HasField("attach"):
            asked.attach.stdin = _STDIN in wanted and _takes_input(pod, asked.container)
        if is_websocket(request):
            protocol = choose_protocol(request, _OVER_WEBSOCKET)
            over = _over_websocket
        else:
            protocol = choose_version(request, _OVER_SPDY)
            over = _over_spdy
        if not wanted:
            raise BadRequest("you must specify at least 1 of stdin, stdout, stderr")
        if is_tty and (over is _over_websocket or protocol in _OVER_SPDY[:2]):
            wanted.add(_RESIZE)
        await over(request, _Session(self._pod_streams, asked, protocol, {*wanted, _ERROR}))


async def placed_pod(objects: ObjectStore, call: Call) -> "core.Pod":
    """Reads the pod of a request. Raises: NotFound, and BadRequest if it is on no node."""
    pod = await find_pod(objects, call.target.namespace, call.target.name)
    if not pod.spec.nodeName:
        raise BadRequest(f"pod {call.target.name} does not have a host assigned")
    return pod


def _takes_input(pod: "core.Pod", name: str) -> bool:
    spec = pod.spec
    ephemeral = (each.ephemeralContainerCommon for each in spec.ephemeralContainers)
    containers: tuple[core.Container | core.EphemeralContainerCommon, ...] = (
        *spec.containers,
        *spec.initContainers,
        *ephemeral,
    )
    return any(each.name == name and (each.stdin or each.tty) for each in containers)


class _Session:
    """One client with one process. `wanted` are the types of the channels that it uses."""

    def __init__(
        self, pod_streams: PodStreams, asked: streams.StreamRequest, protocol: str, wanted: set[str]
    ) -> None:
        self._pod_streams = pod_streams
        self._asked = asked
        self.protocol = protocol
        self.wanted = wanted
        self.channels: dict[str, Channel] = {}

    @property
    def grace_seconds(self) -> float:
        """How long the process may read on after the client has closed."""
        return _INPUT_SECONDS if self._asked.exec.stdin and not self._asked.exec.tty else 0

    async def run(self) -> None:
        """Copies the streams until the process ends, and then tells the client how it has ended."""
        try:
            status = exit_status(await self._copy())
        except ApiError as error:
            status = _failure(error.message)
        except asyncio.CancelledError:
            # A client of SPDY takes an end without a word for success.
            with contextlib.suppress(ConnectionError, TimeoutError):
                async with asyncio.timeout(_GOODBYE_SECONDS):
                    await self._tell(_failure(_ENDED))
            raise
        await self._tell(status)

    async def _tell(self, status: Mapping[str, Any]) -> None:
        if self.protocol in _WITH_STATUS:
            await self.channels[_ERROR].write(json.dumps(status, separators=(",", ":")).encode())
        elif "message" in status:
            await self.channels[_ERROR].write(status["message"].encode())

    async def _copy(self) -> int:
        asked = self._asked
        channels = self.channels
        code = 0
        inputs: asyncio.Queue[streams.StreamInput] = asyncio.Queue(1)
        readers = [
            asyncio.create_task(read(channels[type_].inbox, inputs))
            for type_, read in ((_RESIZE, _read_sizes), (_STDIN, _read_input))
            if type_ in channels
        ]
        try:
            first = None
            if _RESIZE in channels:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_SIZE_SECONDS):
                        first = await inputs.get()
                        (asked.exec if asked.HasField("exec") else asked.attach).size.CopyFrom(first.size)
            async with contextlib.aclosing(self._pod_streams.open(asked, _encoded(first, inputs))) as outputs:
                async for message in outputs:
                    output = streams.StreamOutput.FromString(message)
                    for type_, data in ((_STDOUT, output.data), (_STDERR, output.stderr)):
                        if data and type_ in channels:
                            await channels[type_].write(data)
                    code = output.exit_code or code
        finally:
            for reader in readers:
                reader.cancel()
            for channel in channels.values():
                channel.inbox.discard()
        # Kubernetes does not tell one who has attached how the container has ended.
        return code if asked.HasField("exec") else 0


async def _over_websocket(request: HttpRequest, session: _Session) -> None:
    socket = await request.websocket(session.protocol, is_bulk=True)
    read = [_TYPES.index(each) for each in (_STDIN, _RESIZE) if each in session.wanted]
    link = WebSocketLink(socket, session.protocol, len(_TYPES), read)
    session.channels = {each: link.channels[_TYPES.index(each)] for each in session.wanted}
    # Clients of the older protocols take an empty first message for the sign that the streams are open.
    # kubectl 1.32 may read it before it knows its own streams, and then prints an error.
    if session.protocol != V5:
        await session.channels[next(each for each in _TYPES[1:] if each in session.wanted)].write(b"")
    await serve(link, session.run(), session.grace_seconds)


async def _over_spdy(request: HttpRequest, session: _Session) -> None:
    has_all = asyncio.Event()

    def accept(channel: Channel, headers: Mapping[str, str]) -> bool:
        type_ = headers.get("streamtype", "")
        if type_ not in _TYPES:
            return False
        if type_ not in (_STDIN, _RESIZE) or type_ not in session.wanted or type_ in session.channels:
            channel.inbox.discard()
        if type_ in session.wanted:
            session.channels.setdefault(type_, channel)
        if len(session.channels) == len(session.wanted):
            has_all.set()
        return True

    async def work() -> None:
        try:
            async with asyncio.timeout(OPEN_SECONDS):
                await has_all.wait()
        except TimeoutError:
            raise ConnectionAbortedError("the client has not opened the streams that it has named") from None
        await session.run()

    await serve(SpdyLink(await switched(request, session.protocol), accept), work(), session.grace_seconds)


async def _encoded(
    first: streams.StreamInput | None, inputs: asyncio.Queue[streams.StreamInput]
) -> AsyncIterator[bytes]:
    if first is not None:
        yield first.SerializeToString()
    while True:
        yield (await inputs.get()).SerializeToString()


async def _read_input(inbox: Pipe, inputs: asyncio.Queue[streams.StreamInput]) -> None:
    while data := await inbox.read():
        await inputs.put(streams.StreamInput(data=data))
    await inputs.put(streams.StreamInput(end=True))


async def _read_sizes(inbox: Pipe, inputs: asyncio.Queue[streams.StreamInput]) -> None:
    rest = b""
    while data := await inbox.read():
        size, rest = newest_size(rest + data)
        if size is not None:
            await inputs.put(streams.StreamInput(size=size))


def newest_size(data: bytes) -> tuple[streams.TerminalSize | None, bytes]:
    """Reads the last of some JSON objects with a terminal's size. Also returns the start of the next one."""
    whole, brace, rest = data.rpartition(b"}")
    rest = rest[-_SIZE_BYTES_MAX:]
    try:
        fields = json.loads(b"{" + whole[-_SIZE_BYTES_MAX:].rpartition(b"{")[2] + brace)
        size = {name.lower(): value for name, value in fields.items()}
        return streams.TerminalSize(rows=size["height"], columns=size["width"]), rest
    except (ValueError, KeyError, TypeError):
        return None, rest


def exit_status(code: int) -> dict[str, Any]:
    """Returns the Status from which clients read a command's exit code."""
    if not code:
        return {"metadata": {}, "status": "Success"}
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with non-zero exit code: exit code {code}",
        "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }


def _failure(why: str) -> dict[str, Any]:
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"Internal error occurred: error executing command in container: {why}",
        "reason": "InternalError",
        "details": {"causes": [{"message": why}]},
        "code": 500,
    }
