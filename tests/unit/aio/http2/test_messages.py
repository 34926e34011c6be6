"""The messages of a call: in which pieces they come, who waits for them, what they cost."""

import zlib

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.message_buffer import UNREAD_BYTES_MAX, MessageBuffer, single_small_message
from orchestra.aio.http2.grpc.messages import BadMessage, framed
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.limits import MemoryBudget
from orchestra.aio.http2.stream import Http2Stream
from tests.unit.aio.http2.wire import NOW, begun, data, settings

KB = 1 << 10
MB = 1 << 20


class Call:
    """A server's stream whose client sends, and its inbox."""

    def __init__(
        self, *, single: bool = False, memory: MemoryBudget | None = None, bytes_max: int = 4 * MB
    ) -> None:
        self.connection = Http2Connection(client=False, memory=memory)
        self.connection.receive(frames.PREFACE + settings() + frames.frame(frames.SETTINGS, 1, 0), NOW)
        self.stream: Http2Stream = begun(self.connection)
        self.inbox = MessageBuffer(
            self.connection.sender, self.stream, bytes_max, single=single, compressible=True
        )

    def send(self, payload: bytes) -> None:
        for at in range(0, len(payload), 16_384):
            for _, _, part, _ in self.connection.receive(data(1, payload[at : at + 16_384]), NOW):
                self.inbox.receive(part)


def test_a_window_stays_shut_while_nobody_reads() -> None:
    call = Call()
    message = framed(bytes(64 * KB), False)
    before = call.stream.receive_window
    for _ in range(12):
        call.send(message)
    held = before - call.stream.receive_window - call.stream.consumed_bytes
    assert held >= 12 * 64 * KB - UNREAD_BYTES_MAX - 64 * KB
    while call.inbox:
        assert call.inbox.take() == bytes(64 * KB)
    assert call.stream.receive_window + call.stream.consumed_bytes == before
    assert not call.connection.sender._held_bytes


def test_a_single_message_is_larger_than_the_window() -> None:
    call = Call(single=True)
    call.send(framed(b"x" * 3 * MB, False))
    call.inbox.end()
    assert call.inbox.take() == b"x" * 3 * MB


def test_a_single_message_counts_until_its_call_ends() -> None:
    """Its handler works with it."""
    memory = MemoryBudget()
    call = Call(single=True, memory=memory)
    call.send(framed(bytes(MB), False))
    call.inbox.take()
    assert memory.held_bytes > MB
    call.connection.sender.reset(call.stream, ErrorCode.CANCEL)
    assert memory.held_bytes == 0


@pytest.mark.parametrize(
    ("payload", "single", "code"),
    [
        (framed(bytes(KB + 1), False), False, Code.RESOURCE_EXHAUSTED),
        (b"\0\xff\xff\xff\xff", False, Code.RESOURCE_EXHAUSTED),
        (framed(bytes(100 * KB), True), False, Code.RESOURCE_EXHAUSTED),
        (framed(b"a", False) * 2, True, Code.UNIMPLEMENTED),
        (b"", True, Code.UNIMPLEMENTED),
        (framed(b"abc", False)[:-1], False, Code.INTERNAL),
        (framed(b"abc", False)[:3], True, Code.INTERNAL),
        (b"\x02\0\0\0\0", False, Code.INTERNAL),
        (b"\x01\0\0\0\x03abc", False, Code.INTERNAL),
        (b"\x01\0\0\0\x0a" + zlib.compress(b"abc" * 9)[:10], False, Code.INTERNAL),
        (b"\x01\0\0\0\x0c" + zlib.compress(b"") + b"more", False, Code.INTERNAL),
    ],
    ids=[
        "larger than allowed",
        "larger than allowed, by its size alone",
        "larger than allowed when decompressed",
        "several messages instead of one",
        "no message instead of one",
        "half a message",
        "half a size",
        "an unknown flag",
        "compressed without being so",
        "half a compressed message",
        "more than the compressed message",
    ],
)
def test_bad_messages(payload: bytes, single: bool, code: Code) -> None:
    call = Call(single=single, bytes_max=KB)

    def read() -> None:
        call.send(payload)
        while call.inbox:
            call.inbox.take()
        call.inbox.end()

    with pytest.raises(BadMessage) as caught:
        read()
    assert caught.value.code is code


def test_compressed_messages_stay_small_until_they_are_read() -> None:
    """A thousand of them fit into the window, and would be a thousand times as large."""
    memory = MemoryBudget()
    call = Call(memory=memory)
    for _ in range(100):
        call.send(framed(bytes(MB), True))
    assert memory.held_bytes < MB
    for _ in range(100):
        assert len(call.inbox.take()) == MB
        assert memory.held_bytes < MB


@pytest.mark.parametrize("size", [0, 1])
def test_tiny_messages_that_nobody_reads_shut_the_window(size: int) -> None:
    call = Call()
    before = call.stream.receive_window
    call.send(framed(bytes(size), False) * 50_000)
    assert call.stream.receive_window + call.stream.consumed_bytes < before - 200_000


def test_a_caller_that_keeps_too_much_is_refused_more() -> None:
    """Parts of messages that do not end, in many calls."""
    memory = MemoryBudget(10 * MB)
    connection = Http2Connection(client=False, memory=memory)
    connection.receive(frames.PREFACE + settings(), NOW)
    part = framed(bytes(4 * MB), False)[: 3 * MB]
    for id in range(1, 40, 2):
        stream = begun(connection, id)
        inbox = MessageBuffer(connection.sender, stream, 4 * MB, single=True, compressible=False)
        if id <= 5:
            inbox.receive(part)
            continue
        with pytest.raises(BadMessage, match="too much unread data"):
            inbox.receive(part)
        connection.sender.reset(stream, ErrorCode.CANCEL)
    assert memory.held_bytes < 10 * MB


def test_a_small_message_in_one_piece_needs_no_inbox() -> None:
    assert single_small_message(framed(b"abc", False), 3) == b"abc"
    assert single_small_message(framed(b"", False), 3) == b""
    for other in (
        b"",
        framed(b"abcd", False),
        framed(b"abc", False)[:-1],
        framed(b"a", False) * 2,
        b"\x01\0\0\0\0",
    ):
        assert single_small_message(other, 3) is None
