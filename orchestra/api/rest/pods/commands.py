"""The REST handlers of `pods/exec` and `pods/attach`, over a WebSocket or SPDY.

They implement Kubernetes' remote command protocol. It has one channel for each standard stream, one for the
size of the terminal, and one on which the server reports the outcome.
"""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.pipes import Pipe
from orchestra.aio.rpc.web import HttpRequest
from orchestra.aio.waiting import spawn
from orchestra.api.requests.pod_streams import PodStreams, complete_stream_request, find_pod
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.channels import StreamChannel, serve
from orchestra.api.rest.pods.spdy_connection import (
    OPEN_TIMEOUT_SECONDS,
    SpdyConnection,
    choose_spdy_protocol,
    upgrade_to_spdy,
)
from orchestra.api.rest.pods.websockets import (
    PROTOCOL_V5,
    PROTOCOLS_V4,
    WebSocketConnection,
    choose_protocol,
    is_websocket,
)
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest
from orchestra.pb import streams_v1_pb2 as streams

if TYPE_CHECKING:
    from orchestra.pb import core

# The types of channels, as SPDY's header `streamType` names them.
_STDIN: Final = "stdin"
_STDOUT: Final = "stdout"
_STDERR: Final = "stderr"
_ERROR: Final = "error"
_RESIZE: Final = "resize"
# On a WebSocket, a channel's number is its index here.
_CHANNEL_TYPES: Final = (_STDIN, _STDOUT, _STDERR, _ERROR, _RESIZE)
_V1: Final = "channel.k8s.io"
_WEBSOCKET_PROTOCOLS: Final = (PROTOCOL_V5, *PROTOCOLS_V4, _V1, "base64.channel.k8s.io")
_SPDY_PROTOCOLS_WITH_RESIZE: Final = ("v4.channel.k8s.io", "v3.channel.k8s.io")
_SPDY_PROTOCOLS: Final = (*_SPDY_PROTOCOLS_WITH_RESIZE, "v2.channel.k8s.io", _V1)
# These protocols send the outcome as a Status. Older ones send only the text of an error.
_PROTOCOLS_WITH_STATUS: Final = (PROTOCOL_V5, *PROTOCOLS_V4)
# A client that pipes a file to stdin may disconnect before the command has read all of it. The command then
# has this long to read the rest.
_INPUT_GRACE_SECONDS: Final = 30.0
# A command with a terminal waits this long for the terminal's size, so that it does not start without one.
_SIZE_WAIT_SECONDS: Final = 0.1
# The longest JSON object with a terminal's size.
_SIZE_BYTES_MAX: Final = 256
# The time limit for reporting to the client that the server has cancelled the stream.
_FINAL_STATUS_SECONDS: Final = 0.5
_CANCELLED_MESSAGE: Final = (
    "the stream has ended early: its master is stopping, or the caller has lost the right to use it"
)


class CommandHandlers:
    """The handlers of exec and attach."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def exec(self, call: RestCall) -> None:
        """Runs a command. `outlasts_call` keeps it running if the client disconnects, as in Kubernetes."""
        query = call.query
        exec_request = streams.ExecRequest(
            command=query.all("command"), stdin=query.flag("stdin"), tty=query.flag("tty"), outlasts_call=True
        )
        await self._connect(call, streams.StreamRequest(exec=exec_request))

    async def attach(self, call: RestCall) -> None:
        """Attaches to a container's main process.

        `detach_at_end` detaches the client from the container when it closes its stdin, as in Kubernetes.
        """
        await self._connect(call, streams.StreamRequest(attach=streams.AttachRequest(detach_at_end=True)))

    async def _connect(self, call: RestCall, stream_request: streams.StreamRequest) -> None:
        request = call.request
        query = call.query
        stream_request.namespace = call.target.namespace
        stream_request.pod = call.target.name
        stream_request.container = query.text("container")
        # After the upgrade, an error can no longer be sent as an HTTP status, so the pod is checked first.
        pod = await find_scheduled_pod(self._objects, call)
        complete_stream_request(stream_request, pod)
        channel_types = {each for each in (_STDIN, _STDOUT, _STDERR) if query.flag(each)}
        if is_tty := query.flag("tty"):
            channel_types.discard(_STDERR)
        if stream_request.HasField("attach"):
            stream_request.attach.stdin = _STDIN in channel_types and _takes_input(
                pod, stream_request.container
            )
        if is_websocket(request):
            protocol = choose_protocol(request, _WEBSOCKET_PROTOCOLS)
            serve_client = _over_websocket
        else:
            protocol = choose_spdy_protocol(request, _SPDY_PROTOCOLS)
            serve_client = _over_spdy
        if not channel_types:
            raise BadRequest("you must specify at least 1 of stdin, stdout, stderr")
        if is_tty and (serve_client is _over_websocket or protocol in _SPDY_PROTOCOLS_WITH_RESIZE):
            channel_types.add(_RESIZE)
        await serve_client(
            request, _Relay(self._pod_streams, stream_request, protocol, {*channel_types, _ERROR})
        )


async def find_scheduled_pod(objects: ObjectStore, call: RestCall) -> "core.Pod":
    """Reads the pod of a request. Raises: NotFound, and BadRequest if it is not scheduled to a node."""
    pod = await find_pod(objects, call.target.namespace, call.target.name)
    if not pod.spec.nodeName:
        raise BadRequest(f"pod {call.target.name} does not have a host assigned")
    return pod


def _takes_input(pod: "core.Pod", name: str) -> bool:
    """Whether the container with this name has an open stdin or a terminal."""
    spec = pod.spec
    ephemeral = (each.ephemeralContainerCommon for each in spec.ephemeralContainers)
    containers: tuple[core.Container | core.EphemeralContainerCommon, ...] = (
        *spec.containers,
        *spec.initContainers,
        *ephemeral,
    )
    return any(each.name == name and (each.stdin or each.tty) for each in containers)


class _Relay:
    """The relay between one client and one process. `channel_types` are the channels that the client uses."""

    def __init__(
        self,
        pod_streams: PodStreams,
        stream_request: streams.StreamRequest,
        protocol: str,
        channel_types: set[str],
    ) -> None:
        self._pod_streams = pod_streams
        self._stream_request = stream_request
        self.protocol = protocol
        self.channel_types = channel_types
        # The open channels by their type. `_over_websocket` or `_over_spdy` fills this before `run`.
        self.channels: dict[str, StreamChannel] = {}

    @property
    def grace_seconds(self) -> float:
        """How long the process may keep reading its input after the client has closed the connection."""
        return (
            _INPUT_GRACE_SECONDS
            if self._stream_request.exec.stdin and not self._stream_request.exec.tty
            else 0
        )

    async def run(self) -> None:
        """Copies the streams until the process ends, and then reports the outcome to the client."""
        try:
            status = exit_status(await self._copy())
        except ApiError as error:
            status = _internal_error_status(error.message)
        except asyncio.CancelledError:
            # A SPDY client would treat a stream that ends without a status as a success.
            with contextlib.suppress(ConnectionError, TimeoutError):
                async with asyncio.timeout(_FINAL_STATUS_SECONDS):
                    await self._send_status(_internal_error_status(_CANCELLED_MESSAGE))
            raise
        await self._send_status(status)

    async def _send_status(self, status: Mapping[str, Any]) -> None:
        if self.protocol in _PROTOCOLS_WITH_STATUS:
            await self.channels[_ERROR].write(json.dumps(status, separators=(",", ":")).encode())
        elif "message" in status:
            await self.channels[_ERROR].write(status["message"].encode())

    async def _copy(self) -> int:
        """Relays input and output until the process ends, and returns its exit code. Raises: ApiError."""
        stream_request = self._stream_request
        channels = self.channels
        code = 0
        inputs: asyncio.Queue[streams.StreamInput] = asyncio.Queue(1)
        readers = [
            spawn(read(channels[type_].inbox, inputs), "exec input")
            for type_, read in ((_RESIZE, _read_sizes), (_STDIN, _read_input))
            if type_ in channels
        ]
        try:
            first_input = None
            if _RESIZE in channels:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_SIZE_WAIT_SECONDS):
                        first_input = await inputs.get()
                        command = (
                            stream_request.exec if stream_request.HasField("exec") else stream_request.attach
                        )
                        # If input from stdin has arrived before any size, this copies an empty size.
                        command.size.CopyFrom(first_input.size)
            async with contextlib.aclosing(
                self._pod_streams.open(stream_request, _serialized_inputs(first_input, inputs))
            ) as outputs:
                async for message in outputs:
                    output = streams.StreamOutput.FromString(message)
                    for type_, data in ((_STDOUT, output.data), (_STDERR, output.stderr)):
                        if data and type_ in channels:
                            await channels[type_].write(data)
                    # Only the last message has an exit code.
                    code = output.exit_code or code
        finally:
            for reader in readers:
                reader.cancel()
            for channel in channels.values():
                channel.inbox.discard()
        # Kubernetes does not report the container's exit code to a client that has attached.
        return code if stream_request.HasField("exec") else 0


async def _over_websocket(request: HttpRequest, relay: _Relay) -> None:
    # The streams may carry whole files, as for `kubectl cp`.
    socket = await request.websocket(relay.protocol, is_bulk=True)
    input_numbers = [_CHANNEL_TYPES.index(each) for each in (_STDIN, _RESIZE) if each in relay.channel_types]
    connection = WebSocketConnection(socket, relay.protocol, len(_CHANNEL_TYPES), input_numbers)
    relay.channels = {each: connection.channels[_CHANNEL_TYPES.index(each)] for each in relay.channel_types}
    # For clients of the older protocols, an empty message on the first output channel signals that the
    # streams are open. With v5 it is omitted: kubectl 1.32 may read it before it has set up its streams, and
    # then prints an error.
    if relay.protocol != PROTOCOL_V5:
        first_output = next(each for each in (_STDOUT, _STDERR, _ERROR) if each in relay.channel_types)
        await relay.channels[first_output].write(b"")
    await serve(connection, relay.run(), relay.grace_seconds)


async def _over_spdy(request: HttpRequest, relay: _Relay) -> None:
    """Switches to SPDY, waits until the client has opened all its channels, and runs the relay."""
    all_opened = asyncio.Event()

    def accept(channel: StreamChannel, headers: Mapping[str, str]) -> bool:
        """Registers a channel that the client has opened. Returns False to refuse it."""
        type_ = headers.get("streamtype", "")
        if type_ not in _CHANNEL_TYPES:
            return False
        # Nothing reads from an output channel, or from one that is unexpected or a duplicate.
        if type_ not in (_STDIN, _RESIZE) or type_ not in relay.channel_types or type_ in relay.channels:
            channel.inbox.discard()
        if type_ in relay.channel_types:
            relay.channels.setdefault(type_, channel)
        if len(relay.channels) == len(relay.channel_types):
            all_opened.set()
        return True

    async def work() -> None:
        try:
            async with asyncio.timeout(OPEN_TIMEOUT_SECONDS):
                await all_opened.wait()
        except TimeoutError:
            raise ConnectionAbortedError("the client has not opened the streams that it has named") from None
        await relay.run()

    await serve(
        SpdyConnection(await upgrade_to_spdy(request, relay.protocol), accept), work(), relay.grace_seconds
    )


async def _serialized_inputs(
    first_input: streams.StreamInput | None, inputs: asyncio.Queue[streams.StreamInput]
) -> AsyncIterator[bytes]:
    if first_input is not None:
        yield first_input.SerializeToString()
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
    """Parses concatenated JSON objects with a terminal's size.

    Returns the size in the last complete object, or None if there is no valid one, and the bytes after it.
    """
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


def _internal_error_status(why: str) -> dict[str, Any]:
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"Internal error occurred: error executing command in container: {why}",
        "reason": "InternalError",
        "details": {"causes": [{"message": why}]},
        "code": 500,
    }
