"""Either end of an HTTP/2 connection. Source: RFC 9113.

    events = connection.receive(data, now)         # what the peer did
    connection.sender.send_headers(stream, block)  # what this end does
    while data := connection.sender.take_output():
        socket.write(data)

`stream` has the events, `sending` what an end sends, and `control` the frames of the connection as a whole.
Here are the frames of streams.
"""

from typing import Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.control import Control, depends_on, error_code
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import ACK, END_HEADERS, END_STREAM, HEADER, HEADER_BYTES, PADDED, PRIORITIZED
from orchestra.aio.http2.hpack import Decoder, Fields, HpackError, TooManyFields
from orchestra.aio.http2.limits import FRAME_COST, RESET_COST, IdleWork, Limits, Memory
from orchestra.aio.http2.semantics import check_request, check_trailers, is_interim
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import (
    CLOSED,
    DATA,
    DRAINED,
    GOING_AWAY,
    HEADERS,
    PING_HELD,
    PONG,
    READY,
    RESET,
    ROOM,
    Event,
    Stream,
)

LIMITS: Final = Limits()
# What tells a HEADERS frame that is a whole block and nothing else.
_SHAPE: Final = PADDED | PRIORITIZED | END_HEADERS
# Parts of a frame that are kept apart: small ones take more memory than their bytes.
_PARTS_MAX: Final = 256
# Fields of a request that count as memory; smaller ones are part of a stream's own cost.
_HEAD_BYTES_FREE: Final = 4096


class Connection:
    """Reads the peer's frames. `sender` writes this end's, and `control` pings and closes the connection.

    client: this end begins the streams. memory: what a server's connections share.
    may_stall: sends the setting MAY_STALL.
    `now` is in seconds, of a clock that never goes back.
    """

    def __init__(
        self, *, client: bool, limits: Limits = LIMITS, memory: Memory | None = None, may_stall: bool = False
    ) -> None:
        self._client = client
        self._limits = limits
        self._work = IdleWork(limits)
        # A client holds only what it has asked for, so only servers limit memory.
        self.sender = Sender(client, limits, Memory(1 << 62) if client else memory or Memory(), self._work)
        self.control = Control(client, limits, self.sender, self._work, may_stall)
        self.streams = self.sender.streams
        # The last stream number that the peer has left out.
        self._peer_skipped = 0
        self.failure: ConnectionFailure | None = None
        self._decoder = Decoder(limits.header_list_bytes_max, limits.header_fields_max)
        # The beginning of a frame, its size, and the size that it needs to have.
        self._rest: list[bytes] = []
        self._rest_bytes = 0
        self._need = 0
        self._preface = b"" if client else frames.PREFACE
        # The only kind of frame that may come next. Source: RFC 9113 §3.4, §6.10.
        self._only: int | None = frames.SETTINGS
        # A header block that CONTINUATION frames go on with: the stream, the flags, the parts.
        self._block: tuple[int, int, list[bytes]] | None = None
        self._block_bytes = 0
        # The connection's window is opened again at its half.
        self._receive_left = max(limits.connection_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        self._receive_low = self._receive_left >> 1
        # When the frame or the header block began that is not complete.
        self._begun_at: float | None = None

    def receive(self, data: bytes, now: float) -> list[Event]:
        """What the peer did with these bytes. After CLOSED it is to be disconnected."""
        self._work.now = now
        if self.failure is None:
            try:
                self._read(data)
                if self.sender.unread_answers > self._limits.answers_bytes_max:
                    raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "answers that nobody reads")
            except ConnectionFailure as failure:
                self._fail(failure)
        return self.sender.take_events()

    @property
    def missing_bytes(self) -> int:
        """How much is still to come of the frame that has begun."""
        return self._need - self._rest_bytes if self._rest else 0

    def tick(self, now: float) -> list[Event]:
        """Ends a connection whose peer leaves a beginning unfinished. To be called every few seconds."""
        if self._begun_at is None:
            self._begun_at = now
        is_unfinished = self._only is not None or self._rest
        seconds = now - self._begun_at
        if is_unfinished and self.failure is None and seconds > self._limits.unfinished_seconds_max:
            self._fail(ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "a frame that does not end"))
        return self.sender.take_events()

    def _fail(self, failure: ConnectionFailure) -> None:
        """Closes the connection because of a connection error. Source: RFC 9113 §5.4.1."""
        self.failure = failure
        self.control.close(failure.code, failure.reason)
        self.sender.events.append((CLOSED, None, failure, True))

    # Frames. Source: RFC 9113 §4.

    def _read(self, data: bytes) -> None:
        at = 0
        end = len(data)
        if self._rest:
            at = self._complete_rest(data)
        elif self._preface:
            at = self._read_preface(data)
            if not at:
                return
        unpack = HEADER.unpack_from
        frame_bytes_max = self._limits.frame_bytes_max
        block_bytes_max = self._limits.header_block_bytes_max
        need = HEADER_BYTES
        while end - at >= HEADER_BYTES:
            kind, flags, id = unpack(data, at)
            length = kind >> 8
            if length > frame_bytes_max:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, f"a frame of {length} bytes")
            start = at + HEADER_BYTES
            stop = start + length
            if stop > end:
                need = HEADER_BYTES + length
                break
            at = stop
            kind &= 0xFF
            id &= frames.STREAM_ID_MAX
            if self._only is not None:
                self._check_order(kind, flags)
            try:
                if kind == frames.DATA:
                    self._on_data(id, flags, data[start:stop])
                elif kind == frames.HEADERS:
                    if flags & _SHAPE == END_HEADERS and length <= block_bytes_max:
                        self._on_block(id, flags, data[start:stop])
                    else:
                        self._on_headers(id, flags, data[start:stop])
                elif kind == frames.RST_STREAM:
                    self._on_reset(id, data[start:stop])
                elif kind == frames.CONTINUATION:
                    self._on_continuation(id, flags, data[start:stop])
                else:
                    self.control.receive(kind, id, flags, data[start:stop])
            except StreamFailure as failure:
                self._end_badly(id, failure)
        if at < end:
            self._keep_rest(data[at:] if at else data, need)

    def _check_order(self, kind: int, flags: int) -> None:
        if kind != self._only or (kind == frames.SETTINGS and flags & ACK):
            expected = "SETTINGS" if self._only == frames.SETTINGS else "CONTINUATION"
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"another frame where {expected} has to follow")
        if kind == frames.SETTINGS:
            self._only = None

    def _keep_rest(self, data: bytes, need: int) -> None:
        """Keeps the beginning of a frame until all `need` bytes are there."""
        self._rest.append(data)
        self._rest_bytes = len(data)
        self._need = need
        if self._block is None:
            self._begun_at = self._work.now

    def _complete_rest(self, data: bytes) -> int:
        """Reads the frame that has begun earlier, if its end is there; returns where the next one begins."""
        at = 0
        while self._rest and at < len(data):
            part = data[at : at + self._need - self._rest_bytes]
            at += len(part)
            self._rest.append(part)
            self._rest_bytes += len(part)
            if self._rest_bytes == self._need:
                whole = b"".join(self._rest)
                self._rest.clear()
                self._read(whole)
            elif len(self._rest) > _PARTS_MAX:
                self._rest = [b"".join(self._rest)]
        return at

    def _read_preface(self, data: bytes) -> int:
        """Where the first frame begins; 0 if the preface is incomplete. Source: RFC 9113 §3.4."""
        size = len(self._preface)
        if data[:size] != self._preface[: len(data)]:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "the client does not speak HTTP/2")
        if len(data) < size:
            self._keep_rest(data, size)
            return 0
        self._preface = b""
        return size

    def _end_badly(self, id: int, failure: StreamFailure) -> None:
        """Resets one stream because of a stream error. Source: RFC 9113 §5.4.2."""
        stream = self.streams.get(id)
        if stream is None:
            self.sender.send_reset(id, failure.code)
        else:
            self.sender.reset(stream, failure.code)
            self.sender.events.append((RESET, stream, failure.code, True))
        self._work.charge(RESET_COST)

    def _stray(self, id: int, what: str) -> None:
        """A frame for a stream on which the peer may send nothing. Source: RFC 9113 §5.1.

        Those that were on their way when this end reset the stream are ignored, and so are those for older
        streams: no table of all that were reset is kept.
        """
        if self.control.is_idle(id) or id <= self._peer_skipped:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"{what} on idle stream {id}")
        if id in self.streams:
            raise StreamFailure(ErrorCode.STREAM_CLOSED, f"{what} after the stream's end")
        if id > self.sender.reset_last:
            raise ConnectionFailure(ErrorCode.STREAM_CLOSED, f"{what} on closed stream {id}")
        self._work.charge(FRAME_COST)

    # Data. Source: RFC 9113 §6.1, §6.9.

    def _on_data(self, id: int, flags: int, payload: bytes) -> None:
        size = len(payload)
        self._receive_left -= size
        if self._receive_left < self._receive_low:
            self._open_window()
        stream = self.streams.get(id)
        if stream is None or stream.remote_ended:
            self._stray(id, "data")
            return
        # Padding counts too. An empty frame needs no window, which settings may have made negative.
        stream.receive_left -= size
        if stream.receive_left < 0 and size:
            raise StreamFailure(ErrorCode.FLOW_CONTROL_ERROR, "more data than the stream's window")
        if flags & PADDED:
            payload = _without_padding(payload)
            self.sender.consumed(stream, size - len(payload))
        ended = flags & END_STREAM != 0
        if not payload and not ended:
            self._work.charge(FRAME_COST)
        if stream.body_left is not None:
            _count_body(stream, len(payload), ended)
        if ended:
            stream.remote_ended = True
            if stream.local_ended:
                self.sender.remove(stream)
        self.sender.events.append((DATA, stream, payload, ended))

    def _open_window(self) -> None:
        """Opens the connection's window, read or not: a slow reader holds up its own stream only.

        Memory bounds what all streams keep.
        """
        if self._receive_left < 0:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "more data than the connection's window")
        whole = max(self._limits.connection_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        self.sender.out.append(frames.window_update(0, whole - self._receive_left))
        self._receive_left = whole

    # Header blocks. Source: RFC 9113 §4.3, §6.2, §6.10, §8.1.

    def _on_headers(self, id: int, flags: int, payload: bytes) -> None:
        if flags & PADDED:
            payload = _without_padding(payload)
        if flags & PRIORITIZED:
            if len(payload) < 5:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "HEADERS without their priority")
            if depends_on(payload) == id:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "a stream that depends on itself")
            payload = payload[5:]
        if len(payload) > self._limits.header_block_bytes_max:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "a header block too large")
        if flags & END_HEADERS:
            self._on_block(id, flags, payload)
            return
        self._only = frames.CONTINUATION
        self._block = (id, flags, [payload])
        self._block_bytes = len(payload)
        self._begun_at = self._work.now

    def _on_continuation(self, id: int, flags: int, payload: bytes) -> None:
        if self._block is None or self._block[0] != id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        _, first_flags, parts = self._block
        parts.append(payload)
        self._block_bytes += len(payload)
        limits = self._limits
        if self._block_bytes > limits.header_block_bytes_max or len(parts) > limits.continuations_max:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "a header block without end")
        if flags & END_HEADERS:
            self._block = self._only = None
            self._on_block(id, first_flags, b"".join(parts))

    def _on_block(self, id: int, flags: int, block: bytes) -> None:
        # Blocks of streams that are closed change the table too. Source: RFC 9113 §4.3.
        fields = self._decoder.kept.get(block) or self._decode(block)
        ended = flags & END_STREAM != 0
        stream = self.streams.get(id)
        if stream is None:
            if self._client or id <= self.control.peer_last:
                self._stray(id, "headers")
                return
            stream = self._begin(id, fields, ended)
        elif stream.remote_ended:
            self._stray(id, "headers")
            return
        elif fields.is_too_large:
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "header fields beyond the limit")
        elif self._client:
            if not ended and is_interim(fields.fields):
                self._work.charge(FRAME_COST)
                return
        else:
            check_trailers(fields.fields, ended)
            if stream.body_left:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "less data than the content-length")
        if ended:
            stream.remote_ended = True
            if stream.local_ended:
                self.sender.remove(stream)
        self.sender.events.append((HEADERS, stream, fields, ended))

    def _decode(self, block: bytes) -> Fields:
        try:
            return self._decoder.decode(block)
        except TooManyFields as error:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, str(error)) from None
        except HpackError as error:
            raise ConnectionFailure(ErrorCode.COMPRESSION_ERROR, str(error)) from None

    def _begin(self, id: int, fields: Fields, ended: bool) -> Stream:
        """A client's new stream. Source: RFC 9113 §5.1.1, §5.1.2."""
        if not id & 1:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"stream {id} is not a client's")
        if id > self.control.peer_last + 2:
            self._peer_skipped = id - 2
        self.control.peer_last = id
        if self.control.refuses or len(self.streams) >= self._limits.streams_max:
            raise StreamFailure(ErrorCode.REFUSED_STREAM, "no more streams")
        if fields.is_too_large:
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "header fields beyond the limit")
        request = fields.request
        if request is None:
            request = fields.request = check_request(fields.fields)
        stream = self.sender.new_stream(id)
        if request.content_length is not None:
            stream.body_left = request.content_length
            _count_body(stream, 0, ended)
        self.streams[id] = stream
        if fields.size > _HEAD_BYTES_FREE and not self.sender.hold(stream, fields.size):
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "too many large header fields")
        return stream

    def _on_reset(self, id: int, payload: bytes) -> None:
        """Handles an RST_STREAM frame from the peer. Source: RFC 9113 §6.4."""
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "an RST_STREAM frame of another size")
        stream = self.streams.get(id)
        if stream is None:
            if self.control.is_idle(id):
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"a reset of idle stream {id}")
            self._work.charge(FRAME_COST)
            return
        self.sender.forget(stream)
        self.sender.events.append((RESET, stream, error_code(payload), True))
        # A call that was answered is no waste: etcd's client cancels each single keep-alive.
        if not stream.has_sent_head:
            self._work.charge(RESET_COST)


def _count_body(stream: Stream, size: int, ended: bool) -> None:
    """Checks the data of a stream against its content-length. Source: RFC 9113 §8.1.1."""
    assert stream.body_left is not None
    stream.body_left -= size
    if stream.body_left < 0 or (ended and stream.body_left):
        raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "another size than the content-length")


def _without_padding(payload: bytes) -> bytes:
    """Returns the payload of a padded frame without the padding. Source: RFC 9113 §6.1."""
    if not payload or payload[0] >= len(payload):
        raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "padding longer than its frame")
    return payload[1 : len(payload) - payload[0]]


__all__ = (
    "CLOSED", "DATA", "DRAINED", "GOING_AWAY", "HEADERS", "PING_HELD", "PONG", "READY", "RESET", "ROOM",
    "Connection", "Event", "Stream",
)  # fmt: skip
