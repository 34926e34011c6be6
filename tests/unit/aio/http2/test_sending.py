"""Data that waits for the peer's windows or for the socket."""

import struct

import pytest

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.hpack import encode
from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.http2.stream import WRITABLE, Http2Stream

REQUEST = encode(((b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/a")))
HEAD = encode(((b":status", b"200"),))


def window(size: int) -> bytes:
    return frames.settings({frames.INITIAL_WINDOW_SIZE: size})


def more(stream: int, size: int) -> bytes:
    return frames.frame(frames.WINDOW_UPDATE, 0, stream, struct.pack(">I", size))


class Answering:
    """A server's end with open streams, whose caller has set the window of each."""

    def __init__(self, streams: int, stream_window: int) -> None:
        self.end = Http2Connection(client=False)
        requests = [
            frames.frame(frames.HEADERS, frames.END_HEADERS, 2 * number + 1, REQUEST)
            for number in range(streams)
        ]
        self.end.receive(frames.PREFACE + window(stream_window) + b"".join(requests), 0.0)
        self.streams: list[Http2Stream] = list(self.end.streams.values())
        self.end.sender.take_output()

    def data(self) -> list[tuple[int, bytes, bool]]:
        """The DATA frames and trailers that were sent since the last look: stream, payload, whether it ends."""
        sent, output, at = [], b"".join(iter(self.end.sender.take_output, b"")), 0
        while at < len(output):
            kind, flags, stream = frames.HEADER.unpack_from(output, at)
            stop = at + frames.HEADER_BYTES + (kind >> 8)
            if kind & 0xFF in (frames.DATA, frames.HEADERS):
                payload = output[at + frames.HEADER_BYTES : stop]
                sent.append((stream, payload, bool(flags & frames.END_STREAM)))
            at = stop
        return sent


def test_streams_take_turns() -> None:
    server = Answering(2, 1 << 20)
    first, second = server.streams
    assert not server.end.sender.send_data(first, b"a" * 70_000)
    assert not server.end.sender.send_data(second, b"b" * 20_000, end=True)
    assert sum(len(payload) for _, payload, _ in server.data()) == frames.WINDOW_BYTES_DEFAULT
    events = server.end.receive(more(0, 30_000), 0.0)
    assert [(stream, len(payload), ended) for stream, payload, ended in server.data()] == [
        (1, 4465, False),
        (3, 16_384, False),
        (3, 3616, True),
    ]
    assert [event[:2] for event in events] == [(WRITABLE, first), (WRITABLE, second)]


def test_trailers_and_the_end_follow_the_data_that_waits() -> None:
    server = Answering(2, 0)
    first, second = server.streams
    server.end.sender.send_data(first, b"abc")
    server.end.sender.send_headers(first, HEAD, end=True)
    server.end.sender.send_data(second, b"def")
    server.end.sender.send_data(second, b"", end=True)
    assert server.data() == []
    server.end.receive(more(1, 2) + more(3, 9), 0.0)
    assert server.data() == [(1, b"ab", False), (3, b"def", True)]
    server.end.receive(more(1, 1), 0.0)
    assert server.data() == [(1, b"c", False), (1, HEAD, True)]


def test_an_end_needs_no_window() -> None:
    server = Answering(1, 10)
    (stream,) = server.streams
    assert server.end.sender.send_data(stream, b"0123456789")
    server.end.receive(window(5), 0.0)
    assert stream.send_window == -5
    assert server.end.sender.send_data(stream, b"", end=True)
    assert server.data() == [(1, b"0123456789", False), (1, b"", True)]


@pytest.mark.parametrize("by_peer", [True, False])
def test_nothing_is_kept_of_a_reset_stream(by_peer: bool) -> None:
    server = Answering(2, 1 << 20)
    first, second = server.streams
    server.end.sender.send_data(first, b"a" * frames.WINDOW_BYTES_DEFAULT)
    server.end.sender.send_data(second, b"b" * 100)
    if by_peer:
        server.end.receive(frames.frame(frames.RST_STREAM, 0, 3, bytes(4)), 0.0)
    else:
        server.end.sender.reset(second, ErrorCode.CANCEL)
    assert not server.end.sender.ready_streams
    server.data()
    server.end.receive(more(0, 1000), 0.0)
    assert server.data() == []


def test_a_wider_window_brings_output_at_once_after_an_output_of_the_largest_size() -> None:
    """A link writes only when there is output, so the rest of a large message would wait for the next ping."""
    size = Http2Limits().flush_bytes
    server = Answering(1, 0)
    sender = server.end.sender
    server.end.receive(more(0, 4 * size), 0.0)
    sender.send_data(server.streams[0], bytes(4 * size))
    server.end.receive(more(1, 2 * size), 0.0)
    # The second output fills the stream's window exactly, so a link asks for no third.
    assert min(len(sender.take_output()), len(sender.take_output())) > size
    assert not sender.ready_streams
    server.end.receive(more(1, size), 0.0)
    assert sender.has_output
