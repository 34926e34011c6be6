"""What fuzzing calls with bytes of its own making. Each target fails when something does not hold.

Most bytes of an input say what happens next, so that small changes of it lead to other valid cases.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.connection import Http2Connection
from orchestra.aio.http2.errors import ErrorCode, StreamFailure
from orchestra.aio.http2.grpc import headers
from orchestra.aio.http2.grpc.message_buffer import MessageBuffer
from orchestra.aio.http2.grpc.messages import BadMessage, framed
from orchestra.aio.http2.grpc.metadata import from_fields, to_fields
from orchestra.aio.http2.hpack import HpackDecoder, HpackError, encode
from orchestra.aio.http2.hpack.decoder import FIELD_OVERHEAD_BYTES, TABLE_BYTES_MAX
from orchestra.aio.http2.limits import Http2Limits, MemoryBudget
from orchestra.aio.http2.stream import CLOSED, DATA, HEADERS, RESET, Http2Stream
from tests.unit.aio.http2.fuzz.choices import REQUEST, Choices, any_frame
from tests.unit.aio.http2.fuzz.engine import clients, servers

NOW: Final = 1000.0
_SMALL: Final = Http2Limits(
    streams_max=4,
    stream_window_bytes=70_000,
    connection_window_bytes=100_000,
    frame_bytes_max=1 << 14,
    header_list_bytes_max=500,
    header_fields_max=8,
    header_block_bytes_max=400,
    continuations_max=4,
    overhead_burst=300,
    paused_output_bytes_max=2000,
    flush_bytes=3000,
)


class _Watched:
    """A connection whose owner does what choices say. Checks what has to hold at any time."""

    def __init__(self, client: bool) -> None:
        self.memory = MemoryBudget(20_000)
        self.end = Http2Connection(client=client, limits=_SMALL, memory=self.memory)
        self.streams: dict[int, Http2Stream] = {}

    def act(self, choices: Choices) -> None:
        """What a server's or a caller's code may do at any time, also late."""
        if self.end._client and not self.end.sender.going_away and choices.below(2):
            stream = self.end.sender.open()
            self.streams[stream.id] = stream
            self.end.sender.send_headers(stream, REQUEST)
            return
        what = choices.below(8)
        if what == 0:
            self.end.sender.pause()
        elif what == 1:
            self.end.sender.resume()
        elif what == 2:
            self.end.control.drain()
        elif self.streams:
            stream = list(self.streams.values())[choices.below(256) % len(self.streams)]
            if what == 3:
                self.end.sender.reset(stream, ErrorCode.CANCEL)
            elif what == 4:
                self.end.sender.consumed(stream, min(choices.number(), stream.consumed_bytes + 10))
            elif what == 5:
                if not self.end.sender.set_reader_bytes(stream, choices.number() & 0xFFFF):
                    self.end.sender.reset(stream, ErrorCode.ENHANCE_YOUR_CALM)
            elif not stream.local_ended and not (stream.pending and stream.pending[-1][1] != 0):
                if what == 6:
                    self.end.sender.send_data(
                        stream, bytes(choices.number() & 0xFFFF), end=bool(choices.below(2))
                    )
                else:
                    self.end.sender.send_headers(stream, headers.OK_TRAILERS_BLOCK, end=True)
                    self.end.sender.reset_when_sent(stream, ErrorCode.NO_ERROR)

    def receive(self, data: bytes) -> None:
        events = self.end.receive(data, NOW)
        for kind, stream, value, _ in events:
            if kind == HEADERS:
                self.streams[stream.id] = stream
                assert sum(map(_size, value.fields)) <= _SMALL.header_list_bytes_max
            elif kind == RESET:
                assert stream.id not in self.end.streams
                self.streams.pop(stream.id, None)
            elif kind == CLOSED:
                assert self.end.failure is value
                assert events[-1][0] == CLOSED

    def check(self) -> None:
        end = self.end
        assert end.sender._held_bytes == sum(stream.held_bytes for stream in end.streams.values())
        assert self.memory.held_bytes == (0 if end._client else end.sender._held_bytes)
        assert end.sender._held_bytes <= 20_000 + 65_536 + 10_000 or end._client
        assert all(end.streams[id].pending for id in end.sender.ready_streams)
        assert end._client or len(end.streams) <= _SMALL.streams_max
        assert end.sender._connection_window >= 0
        assert sum(map(len, end._partial_frame)) < frames.HEADER_BYTES + _SMALL.frame_bytes_max
        for _, _, payload in _frames(end.sender.take_output()):
            assert len(payload) <= end.sender._peer_frame_bytes


def _size(field: tuple[bytes, bytes]) -> int:
    return len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES


def _frames(output: bytes) -> Iterator[tuple[int, int, bytes]]:
    at = len(frames.PREFACE) if output.startswith(frames.PREFACE) else 0
    while at < len(output):
        kind, _, id = frames.HEADER.unpack_from(output, at)
        stop = at + frames.HEADER_BYTES + (kind >> 8)
        yield kind & 0xFF, id, output[at + frames.HEADER_BYTES : stop]
        at = stop
    assert at == len(output)


def connections(data: bytes) -> None:
    """Frames in any order, and an owner who does anything meanwhile, raise nothing and pass no limit."""
    choices = Choices(data)
    watched = _Watched(client=bool(choices.below(2)))
    if choices.below(8):
        begin = b"" if watched.end._client else frames.PREFACE
        watched.receive(begin + frames.settings({frames.INITIAL_WINDOW_SIZE: choices.number() & 0xFFFFF}))
    while choices and watched.end.failure is None:
        if choices.below(3):
            watched.receive(any_frame(choices))
        elif choices.below(8):
            watched.act(choices)
        else:
            watched.receive(choices.take(choices.below(64)))
        watched.check()
    watched.end.sender.discard()
    assert watched.memory.held_bytes == 0
    assert watched.memory.holders == 0


def cuts(data: bytes) -> None:
    """Any cut of the bytes means the same."""
    choices = Choices(data)
    client = bool(choices.below(2))
    sizes = [choices.below(64) + 1 for _ in range(8)]
    sent = b"" if client or not choices.below(8) else frames.PREFACE
    sent += frames.settings({})
    while choices:
        sent += any_frame(choices)
    whole, cut = _Watched(client), _Watched(client)
    if client:
        for watched in (whole, cut):
            for _ in range(3):
                watched.end.sender.send_headers(watched.end.sender.open(), REQUEST)
    found = _meaning(whole.end.receive(sent, NOW))
    events, at = [], 0
    while at < len(sent):
        size = sizes[at % 8]
        events += cut.end.receive(sent[at : at + size], NOW)
        at += size
    assert _meaning(events) == found
    assert cut.end.sender.take_output() == whole.end.sender.take_output()


def _meaning(events: list[Any]) -> list[Any]:
    return [
        (kind, stream and stream.id, value.fields if kind == HEADERS else str(value), ended)
        for kind, stream, value, ended in events
    ]


def blocks(data: bytes) -> None:
    """Header blocks decode or fail, within limits, and as a fresh decoder without kept blocks has it."""
    choices = Choices(data)
    decoder = HpackDecoder(1000, 16)
    seen = [b"\xbe"]
    while choices:
        is_new = choices.below(4)
        block = choices.take(choices.number() & 0xFFF) if is_new else seen[choices.below(len(seen))]
        seen.append(block)
        plain = HpackDecoder(1000, 16)
        plain._table, plain._table_bytes = decoder._table.copy(), decoder._table_bytes
        plain._table_bytes_max = decoder._table_bytes_max
        try:
            fields = decoder.cache.get(block) or decoder.decode(block)
        except HpackError:
            return
        assert plain.decode(block).fields == fields.fields
        assert (
            decoder._table_bytes
            == sum(map(_size, decoder._table))
            <= decoder._table_bytes_max
            <= TABLE_BYTES_MAX
        )
        assert fields.is_too_large or fields.size == sum(map(_size, fields.fields)) <= 1000
        assert HpackDecoder(1000, 16).decode(encode(fields.fields)).fields == fields.fields


def calls(data: bytes) -> None:
    """Fields of a stranger make a head, trailers and metadata, or a StreamFailure."""
    choices = Choices(data)
    likely = (
        b":method", b":scheme", b":path", b":authority", b":status", b"te", b"content-type", b"grpc-timeout",
        b"grpc-encoding", b"grpc-status", b"grpc-message", b"content-length", b"a-bin", b"host",
    )  # fmt: skip
    values = (
        b"POST",
        b"http",
        b"/a/b",
        b"200",
        b"trailers",
        b"application/grpc",
        b"5S",
        b"gzip",
        b"0",
        b"12",
    )
    fields: list[tuple[bytes, bytes]] = []
    if choices.below(4):
        fields += (
            ((b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/a")) if choices.below(2) else ()
        )
        fields += () if fields else ((b":status", values[choices.below(len(values))]),)
    while choices:
        name = likely[choices.below(len(likely))] if choices.below(8) else choices.take(choices.below(8))
        value = values[choices.below(len(values))] if choices.below(2) else choices.take(choices.below(32))
        fields.append((name, value))
    for make in (
        lambda: headers.parse_request_headers(HpackDecoder(1 << 20, 1 << 10).decode(encode(fields))),
        lambda: headers.ResponseHeaders(fields),
        lambda: headers.Trailers(fields),
        lambda: headers.Trailers(fields, first=True),
    ):
        try:
            head: Any = make()
        except StreamFailure:
            continue
        for key, value in head.metadata:
            assert isinstance(value, bytes) == key.endswith("-bin")
    binary = tuple(("x-bin", value) for _, value in fields)
    assert from_fields(to_fields(binary)) == binary


def messages(data: bytes) -> None:
    """Any cut of a stream has the same messages, or an error."""
    choices = Choices(data)
    sizes = [choices.below(16) + 1 for _ in range(4)]
    single, compressible = bool(choices.below(2)), bool(choices.below(2))
    stream = b""
    while choices:
        message = choices.take(choices.number() & 0x3FF)
        if choices.below(4):
            message = framed(message * choices.below(8), bool(choices.below(2)))
        stream += message
    found = [
        _read(stream, [len(stream) or 1], single, compressible),
        _read(stream, sizes, single, compressible),
    ]
    assert found[0] == found[1]


def _read(data: bytes, sizes: list[int], single: bool, compressible: bool) -> list[Any]:
    memory = MemoryBudget()
    connection = Http2Connection(client=False, memory=memory)
    request = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, REQUEST)
    connection.receive(frames.PREFACE + frames.settings({}) + request, NOW)
    inbox = MessageBuffer(
        connection.sender, connection.streams[1], 500, single=single, compressible=compressible
    )
    found: list[Any] = []
    at = 0
    try:
        while at < len(data):
            size = sizes[at % len(sizes)]
            inbox.receive(data[at : at + size])
            at += size
            while inbox:
                found.append(inbox.take())
        inbox.end()
    except BadMessage:
        # Which of several errors is found first depends on the cut.
        return ["an error"]
    assert memory.held_bytes <= 500 + 64 + 5
    return found


class _Talk:
    """One direction of a dialogue: what was sent on each stream, and what has arrived."""

    def __init__(self) -> None:
        self.sent: dict[int, bytearray] = {}
        self.got: dict[int, bytearray] = {}
        self.ended: set[int] = set()


def dialogues(data: bytes) -> None:
    """Two ends with any windows deliver every byte in order, through any cuts and pauses."""
    choices = Choices(data)
    limits = [
        Http2Limits(
            stream_window_bytes=choices.number() % 70_000 + 64,
            connection_window_bytes=choices.number() & 0xFFFFFF,
            frame_bytes_max=1 << 14,
            flush_bytes=choices.number() + 1,
            streams_max=8,
        )
        for _ in range(2)
    ]
    ends = [
        Http2Connection(client=client, limits=limit)
        for client, limit in zip((True, False), limits, strict=True)
    ]
    wires = [bytearray(), bytearray()]
    talks = [_Talk(), _Talk()]
    open_streams: list[dict[int, Http2Stream]] = [{}, {}]
    count = 0

    def move(who: int, size: int) -> None:
        """Brings some bytes to the other end, which reads them."""
        if not wires[who]:
            wires[who] += ends[who].sender.take_output()
        part = bytes(wires[who][:size])
        del wires[who][:size]
        other = 1 - who
        for kind, stream, value, ended in ends[other].receive(part, NOW) if part else ():
            assert kind not in (CLOSED, RESET), value
            if kind == HEADERS and not ended:
                if who == 0:
                    open_streams[1][stream.id] = stream
                talks[who].got[stream.id] = bytearray()
            elif kind == DATA:
                talks[who].got[stream.id] += value
                ends[other].sender.consumed(stream, len(value))
            if ended:
                talks[who].ended.add(stream.id)

    while choices and count < 200:
        who, what = choices.below(2), choices.below(8)
        streams = open_streams[who]
        if what == 0 and who == 0 and len(ends[0].streams) < 8:
            stream = ends[0].sender.open()
            ends[0].sender.send_headers(stream, REQUEST)
            streams[stream.id] = stream
            talks[0].sent[stream.id] = bytearray()
        elif what <= 2 and streams:
            id = sorted(streams)[choices.below(256) % len(streams)]
            size = choices.number() % 70_000
            count += 1
            payload = bytes((count,)) * size
            if id not in talks[who].sent:
                ends[who].sender.send_headers(streams[id], headers.DEFAULT_RESPONSE_BLOCK)
                talks[who].sent[id] = bytearray()
            talks[who].sent[id] += payload
            ends[who].sender.send_data(streams[id], payload, end=what == 2 and who == 0)
            if what == 2:
                if who == 1:
                    ends[who].sender.send_headers(streams[id], headers.OK_TRAILERS_BLOCK, end=True)
                del streams[id]
        elif what == 3:
            ends[who].sender.pause()
        elif what == 4:
            ends[who].sender.resume()
        else:
            move(who, choices.number() + 1)
    for end in ends:
        end.sender.resume()
    while any(wires) or any(end.sender.has_output or end.sender.ready_streams for end in ends):
        move(0, 1 << 20)
        move(1, 1 << 20)
    for talk in talks:
        assert talk.got == talk.sent


TARGETS: Final[dict[str, Callable[[bytes], None]]] = {
    target.__name__: target
    for target in (connections, cuts, blocks, calls, messages, dialogues, servers, clients)
}
