"""Fuzz targets for the engine's connections and calls, with handlers and callers on an event loop."""

import asyncio
from typing import Any

from google.protobuf.wrappers_pb2 import StringValue

from orchestra.aio.http2 import frames
from orchestra.aio.http2.grpc import headers
from orchestra.aio.http2.grpc.messages import framed
from orchestra.aio.http2.grpc.metadata import COMPRESSED
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.rpc.contract import CallError, Method
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.aio.rpc.native.http2.base_connection import BaseConnection
from orchestra.aio.rpc.native.http2.client_connection import ClientConnection
from orchestra.aio.rpc.native.http2.server_connection import ServerConnection
from orchestra.aio.rpc.native.server_state import ServerState
from tests.unit.aio.http2.fuzz.choices import Choices, any_frame
from tests.virtual_loop import run

KINDS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
MESSAGES = (b"", b"\xff", StringValue(value="x" * 300).SerializeToString(), bytes(2000))
REQUESTS = [
    headers.fixed_request_block(f"/{kind}", "h", b"http", "u") + rest
    for kind in (*KINDS, "unknown")
    for rest in (b"", headers.per_call_request_block(0.5, (COMPRESSED,)))
] + [headers.OK_TRAILERS_BLOCK, encode(((b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/")))]
RESPONSES = [
    headers.DEFAULT_RESPONSE_BLOCK,
    headers.OK_TRAILERS_BLOCK,
    headers.DEFAULT_RESPONSE_BLOCK + headers.OK_TRAILERS_BLOCK,
    encode(((b":status", b"503"),)),
]


class Socket(asyncio.Transport):
    """Takes any output."""

    def is_closing(self) -> bool:
        return False

    def ignore(self, *_: Any) -> None: ...

    write = close = abort = pause_reading = resume_reading = ignore


async def play_peer(link: BaseConnection, choices: Choices, blocks: list[bytes]) -> None:
    """Sends frames and lets time pass, then disconnects."""
    unsent = b""
    while choices and link.transport is not None:
        what, id, end = choices.below(10), choices.below(6) * 2 + 1, choices.below(2)
        if what < 3:
            unsent += frames.frame(
                frames.HEADERS, frames.END_HEADERS | end, id, blocks[choices.below(len(blocks))]
            )
        elif what < 6:
            message = framed(MESSAGES[choices.below(len(MESSAGES))], not choices.below(4))
            unsent += frames.frame(frames.DATA, end, id, message if choices.below(8) else choices.take(6))
        elif what == 6:
            unsent += any_frame(choices)
        elif what == 7:
            (link.pause_writing if end else link.resume_writing)()
        else:
            link.data_received(unsent)
            unsent = b""
            await asyncio.sleep((0, 0, 0.001, 1, 8)[choices.below(5)])
    link.connection_lost(None)
    await asyncio.sleep(1)


def checked(main: Any) -> None:
    """Runs it on virtual time. No callback may raise, and no task may be left."""

    async def watched() -> None:
        errors: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        before = asyncio.all_tasks()
        await main()
        assert not errors
        assert asyncio.all_tasks() == before

    run(watched)


def servers(data: bytes) -> None:
    """Whatever a client sends, handlers see only CallErrors, and nothing stays after it has gone."""
    choices = Choices(data)
    unexpected: list[Exception] = []

    async def echo(request: Any, context: Any) -> bytes:
        try:
            if context.method.streams_requests:
                async for message in request:
                    if context.method.streams_responses:
                        await context.write(message)
            elif context.method.streams_responses:
                await context.write(request)
            await asyncio.sleep(context.time_remaining() or 0)
        except Exception as error:
            if not isinstance(error, CallError):
                unexpected.append(error)
            raise
        return MESSAGES[2]

    async def main() -> None:
        codec = StringValue.FromString, StringValue.SerializeToString
        methods = {
            f"/{kind}": Method(f"/{kind}", echo, *codec, *(part == "stream" for part in kind.split("_")))
            for kind in KINDS
        }
        state = ServerState(
            methods, Http2Limits(streams_max=4, ping_delay_seconds=0.1), CLIENT_KEEPALIVE, 3, 1000, 1000
        )
        link = ServerConnection(state)
        link.connection_made(Socket())
        link.data_received(frames.PREFACE + frames.settings({frames.INITIAL_WINDOW_SIZE: choices.number()}))
        await play_peer(link, choices, REQUESTS)
        assert (unexpected, state.calls, state.connections, state.memory.held_bytes) == ([], set(), {}, 0)

    checked(main)


def clients(data: bytes) -> None:
    """Whatever a server sends, each call ends, with its responses or with a CallError."""
    choices = Choices(data)

    async def finish(call: Any, kind: str) -> Any:
        return [each async for each in call] if kind.endswith("stream") else await call

    async def main() -> None:
        channel = Http2Channel("127.0.0.1:1")
        channel._connection = link = ClientConnection(CLIENT_KEEPALIVE)
        link.connection_made(Socket())
        first = {
            frames.INITIAL_WINDOW_SIZE: choices.number() & 0xFFFF,
            frames.MAX_CONCURRENT_STREAMS: choices.below(8),
        }
        link.data_received(frames.settings(first))
        callers = []
        for _ in range(6):
            kind = KINDS[choices.below(4)]
            begin = getattr(channel, kind)("/a.B/C", None, StringValue.FromString)
            call = begin(
                MESSAGES if kind.startswith("stream") else MESSAGES[2], timeout=choices.below(3) or None
            )
            callers.append(asyncio.create_task(finish(call, kind)))
        await play_peer(link, choices, RESPONSES)
        assert all(isinstance(caller.exception(), CallError | None) for caller in callers)
        assert not channel.calls

    checked(main)
