"""The state machine of an HTTP/2 connection, for clients and servers, without I/O. Source: RFC 9113.

    events = connection.receive(data, now)         # what the peer did
    connection.sender.send_headers(stream, block)  # what this side sends
    while data := connection.sender.take_output():
        socket.write(data)

This module splits the input into frames, and handles DATA, HEADERS, CONTINUATION and RST_STREAM. `control.py`
handles all other frames, and `sending.py` produces the output. This module produces the events HEADERS, DATA,
RESET and CLOSED (the connection has failed), and only re-exports the others.
"""

from typing import Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.control import ControlFrames, error_code, stream_dependency
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import ACK, END_HEADERS, END_STREAM, HEADER, HEADER_BYTES, PADDED, PRIORITIZED
from orchestra.aio.http2.hpack import HeaderBlock, HpackDecoder, HpackError, TooManyFields
from orchestra.aio.http2.limits import FRAME_COST, RESET_COST, Http2Limits, MemoryBudget, OverheadLimiter
from orchestra.aio.http2.semantics import check_request, check_trailers, is_interim
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import (
    CLOSED,
    DATA,
    HEADERS,
    RESET,
    Event,
    Http2Stream,
)

DEFAULT_LIMITS: Final = Http2Limits()
# The flags that show whether a HEADERS frame holds one complete header block, without padding or priority.
# PRIORITIZED is the RFC's flag PRIORITY.
_BLOCK_LAYOUT_FLAGS: Final = PADDED | PRIORITIZED | END_HEADERS
# An incomplete frame's chunks are joined when there are more than this, because each has a memory overhead.
_PARTIAL_CHUNKS_MAX: Final = 256
# A request's header fields count against the server's memory budget only if they are larger than this.
_UNCOUNTED_HEADER_BYTES: Final = 4096


class Http2Connection:
    """Parses the peer's frames into events. `sender` writes frames, and `control` pings and closes.

    client: whether this side is the client, which opens the streams.
    memory: the memory budget that all connections of a server share.
    may_stall: sends a custom HTTP/2 setting that asks an Orchestra server not to disconnect this client for
        unanswered pings, because the client may be too busy to answer them.
    Each argument `now` is in seconds on a monotonic clock.
    """

    def __init__(
        self,
        *,
        client: bool,
        limits: Http2Limits = DEFAULT_LIMITS,
        memory: MemoryBudget | None = None,
        may_stall: bool = False,
        server_settings: dict[int, int] | None = None,
    ) -> None:
        self._client = client
        self._limits = limits
        self._overhead = OverheadLimiter(limits)
        if client:
            # A client receives only the responses to its own requests, so its budget is unlimited in effect.
            memory = MemoryBudget(1 << 62)
        elif memory is None:
            memory = MemoryBudget()
        self.sender = Sender(client, limits, memory, self._overhead)
        extensions = {frames.MAY_STALL: 1} if may_stall else server_settings or {}
        self.control = ControlFrames(client, limits, self.sender, self._overhead, extensions)
        self.streams = self.sender.streams
        # The latest gap in the IDs of the peer's streams: if it opens 3 and then 9, this is range(4, 9).
        # Earlier gaps are forgotten, and their IDs then count as closed streams.
        self._skipped_ids = range(0)
        # The connection error, once there is one. All later input is ignored.
        self.failure: ConnectionFailure | None = None
        self._decoder = HpackDecoder(limits.header_list_bytes_max, limits.header_fields_max)
        # The chunks of an incomplete frame, and their total size.
        self._partial_frame: list[bytes] = []
        self._partial_bytes = 0
        # The full size of that frame, or HEADER_BYTES (9) while its frame header is still incomplete.
        self._needed_bytes = 0
        # The connection preface that a server still expects, or b"".
        self._preface = b"" if client else frames.PREFACE
        # The only frame type that may come next, or None for any. Source: RFC 9113 §3.4, §6.10.
        self._required_frame_type: int | None = frames.SETTINGS
        # A header block that awaits CONTINUATION frames: (stream ID, flags of its HEADERS frame, fragments).
        self._block: tuple[int, int, list[bytes]] | None = None
        # The total size of those fragments.
        self._block_bytes = 0
        # The connection-level receive window. It is refilled once it falls below half of its full size.
        self._receive_window = max(limits.connection_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        self._refill_threshold = self._receive_window >> 1
        # When the incomplete frame or header block began.
        self._incomplete_since: float | None = None

    def receive(self, data: bytes, now: float) -> list[Event]:
        """Parses received bytes, and returns the events. After a CLOSED event, close the socket."""
        # Store the time for the rate limiter, and for the methods below, which have no parameter `now`.
        self._overhead.now = now
        if self.failure is None:
            try:
                self._read(data)
                if self.sender.paused_output_bytes > self._limits.paused_output_bytes_max:
                    raise ConnectionFailure(
                        ErrorCode.ENHANCE_YOUR_CALM, "the peer does not read the responses"
                    )
            except ConnectionFailure as failure:
                self._fail(failure)
        return self.sender.take_events()

    @property
    def missing_bytes(self) -> int:
        """How many more bytes the incomplete frame needs, or 0 if there is none."""
        return self._needed_bytes - self._partial_bytes if self._partial_frame else 0

    def tick(self, now: float) -> list[Event]:
        """Fails the connection if the preface, a frame or a header block stays incomplete for too long.

        Call it every few seconds.
        """
        if self._incomplete_since is None:
            self._incomplete_since = now
        is_unfinished = self._required_frame_type is not None or self._partial_frame
        seconds = now - self._incomplete_since
        if is_unfinished and self.failure is None and seconds > self._limits.unfinished_seconds_max:
            self._fail(
                ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "timed out waiting for the rest of a frame")
            )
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
        if self._partial_frame:
            at = self._continue_partial_frame(data)
        elif self._preface:
            at = self._read_preface(data)
            if not at:
                return
        unpack = HEADER.unpack_from
        frame_bytes_max = self._limits.frame_bytes_max
        block_bytes_max = self._limits.header_block_bytes_max
        needed_bytes = HEADER_BYTES
        while end - at >= HEADER_BYTES:
            length_and_type, flags, id = unpack(data, at)
            length = length_and_type >> 8
            if length > frame_bytes_max:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, f"a frame is too large: {length} bytes")
            start = at + HEADER_BYTES
            stop = start + length
            if stop > end:
                needed_bytes = HEADER_BYTES + length
                break
            at = stop
            kind = length_and_type & 0xFF
            id &= frames.STREAM_ID_MAX
            if self._required_frame_type is not None:
                self._check_order(kind, flags)
            try:
                if kind == frames.DATA:
                    self._on_data(id, flags, data[start:stop])
                elif kind == frames.HEADERS:
                    if flags & _BLOCK_LAYOUT_FLAGS == END_HEADERS and length <= block_bytes_max:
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
                self._reset_stream(id, failure)
        if at < end:
            self._buffer_partial_frame(data[at:] if at else data, needed_bytes)

    def _check_order(self, kind: int, flags: int) -> None:
        if kind != self._required_frame_type or (kind == frames.SETTINGS and flags & ACK):
            expected = "SETTINGS" if self._required_frame_type == frames.SETTINGS else "CONTINUATION"
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"expected a {expected} frame")
        if kind == frames.SETTINGS:
            self._required_frame_type = None

    def _buffer_partial_frame(self, data: bytes, needed_bytes: int) -> None:
        """Buffers the beginning of a frame until it has `needed_bytes` bytes."""
        self._partial_frame.append(data)
        self._partial_bytes = len(data)
        self._needed_bytes = needed_bytes
        if self._block is None:
            self._incomplete_since = self._overhead.now

    def _continue_partial_frame(self, data: bytes) -> int:
        """Adds data to the incomplete frame, and handles that frame once it is complete.

        Returns the offset in `data` at which the next frame begins.
        """
        at = 0
        while self._partial_frame and at < len(data):
            part = data[at : at + self._needed_bytes - self._partial_bytes]
            at += len(part)
            self._partial_frame.append(part)
            self._partial_bytes += len(part)
            if self._partial_bytes == self._needed_bytes:
                whole = b"".join(self._partial_frame)
                self._partial_frame.clear()
                self._read(whole)
            elif len(self._partial_frame) > _PARTIAL_CHUNKS_MAX:
                self._partial_frame = [b"".join(self._partial_frame)]
        return at

    def _read_preface(self, data: bytes) -> int:
        """Checks the client's preface, and returns its length, or 0 if it is incomplete.

        Source: RFC 9113 §3.4.
        """
        size = len(self._preface)
        if data[:size] != self._preface[: len(data)]:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "the client does not speak HTTP/2")
        if len(data) < size:
            self._buffer_partial_frame(data, size)
            return 0
        self._preface = b""
        return size

    def _reset_stream(self, id: int, failure: StreamFailure) -> None:
        """Resets one stream because of a stream error. Source: RFC 9113 §5.4.2."""
        stream = self.streams.get(id)
        if stream is None:
            self.sender.send_reset(id, failure.code)
        else:
            self.sender.reset(stream, failure.code)
            self.sender.events.append((RESET, stream, failure.code, True))
        self._overhead.charge(RESET_COST)

    def _on_frame_for_inactive_stream(self, id: int, what: str) -> None:
        """Handles a frame for a stream on which the peer may not send. Source: RFC 9113 §5.1.

        A frame that was in flight when this side reset its stream must be ignored. Only the highest ID that
        this side has reset is remembered, so a frame is ignored for any closed stream up to that ID.
        """
        if self.control.is_idle(id) or id in self._skipped_ids:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"{what} on idle stream {id}")
        if id in self.streams:
            raise StreamFailure(ErrorCode.STREAM_CLOSED, f"{what} after the stream's end")
        if id > self.sender.highest_reset_id:
            raise ConnectionFailure(ErrorCode.STREAM_CLOSED, f"{what} on closed stream {id}")
        self._overhead.charge(FRAME_COST)

    # Data. Source: RFC 9113 §6.1, §6.9.

    def _on_data(self, id: int, flags: int, payload: bytes) -> None:
        size = len(payload)
        self._receive_window -= size
        if self._receive_window < self._refill_threshold:
            self._open_window()
        stream = self.streams.get(id)
        if stream is None or stream.remote_ended:
            self._on_frame_for_inactive_stream(id, "data")
            return
        # Padding counts too. An empty frame is allowed even if a SETTINGS frame has made the window negative.
        stream.receive_window -= size
        if stream.receive_window < 0 and size:
            raise StreamFailure(ErrorCode.FLOW_CONTROL_ERROR, "more data than the stream's window")
        if flags & PADDED:
            payload = _without_padding(payload)
            # The application never reads the padding, so count it as read, to refill the stream's window.
            self.sender.consumed(stream, size - len(payload))
        ended = flags & END_STREAM != 0
        if not payload and not ended:
            self._overhead.charge(FRAME_COST)
        if stream.content_length_left is not None:
            _check_content_length(stream, len(payload), ended)
        if ended:
            stream.remote_ended = True
            if stream.local_ended:
                self.sender.remove(stream)
        self.sender.events.append((DATA, stream, payload, ended))

    def _open_window(self) -> None:
        """Refills the connection-level receive window, whether or not the data has been read.

        So a slow reader blocks only its own stream. The memory budget bounds what all streams buffer
        together.
        """
        if self._receive_window < 0:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "more data than the connection's window")
        full_size = max(self._limits.connection_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        self.sender.output.append(frames.window_update(0, full_size - self._receive_window))
        self._receive_window = full_size

    # Header blocks. Source: RFC 9113 §4.3, §6.2, §6.10, §8.1.

    def _on_headers(self, id: int, flags: int, payload: bytes) -> None:
        if flags & PADDED:
            payload = _without_padding(payload)
        if flags & PRIORITIZED:
            # The priority takes 5 bytes: a stream ID and a weight.
            if len(payload) < 5:
                raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "HEADERS without their priority")
            if stream_dependency(payload) == id:
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "a stream that depends on itself")
            payload = payload[5:]
        if len(payload) > self._limits.header_block_bytes_max:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "a header block is too large")
        if flags & END_HEADERS:
            self._on_block(id, flags, payload)
            return
        self._required_frame_type = frames.CONTINUATION
        self._block = (id, flags, [payload])
        self._block_bytes = len(payload)
        self._incomplete_since = self._overhead.now

    def _on_continuation(self, id: int, flags: int, payload: bytes) -> None:
        if self._block is None or self._block[0] != id:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
        _, first_flags, parts = self._block
        parts.append(payload)
        self._block_bytes += len(payload)
        limits = self._limits
        if self._block_bytes > limits.header_block_bytes_max or len(parts) > limits.continuations_max:
            raise ConnectionFailure(
                ErrorCode.ENHANCE_YOUR_CALM, "a header block is too large or has too many frames"
            )
        if flags & END_HEADERS:
            self._block = self._required_frame_type = None
            self._on_block(id, first_flags, b"".join(parts))

    def _on_block(self, id: int, flags: int, block: bytes) -> None:
        # Decode first: the header blocks of closed streams change the HPACK table too. Source: RFC 9113 §4.3.
        # It is safe to use the cache: it has only blocks that leave the table unchanged, and any change of
        # the table clears it.
        fields = self._decoder.cache.get(block) or self._decode(block)
        ended = flags & END_STREAM != 0
        stream = self.streams.get(id)
        if stream is None:
            if self._client or id <= self.control.last_peer_stream_id:
                self._on_frame_for_inactive_stream(id, "headers")
                return
            stream = self._open_peer_stream(id, fields, ended)
        elif stream.remote_ended:
            self._on_frame_for_inactive_stream(id, "headers")
            return
        elif fields.is_too_large:
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "header fields beyond the limit")
        elif self._client:
            if not ended and is_interim(fields.fields):
                self._overhead.charge(FRAME_COST)
                return
        else:
            check_trailers(fields.fields, ended)
            if stream.content_length_left:
                raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "less data than the content-length")
        if ended:
            stream.remote_ended = True
            if stream.local_ended:
                self.sender.remove(stream)
        self.sender.events.append((HEADERS, stream, fields, ended))

    def _decode(self, block: bytes) -> HeaderBlock:
        try:
            return self._decoder.decode(block)
        except TooManyFields as error:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, str(error)) from None
        except HpackError as error:
            raise ConnectionFailure(ErrorCode.COMPRESSION_ERROR, str(error)) from None

    def _open_peer_stream(self, id: int, fields: HeaderBlock, ended: bool) -> Http2Stream:
        """Opens the stream that a client has started with these header fields.

        Source: RFC 9113 §5.1.1, §5.1.2.
        """
        # Clients use odd stream IDs.
        if not id & 1:
            raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"a client opened the even stream {id}")
        if id > self.control.last_peer_stream_id + 2:
            self._skipped_ids = range(self.control.last_peer_stream_id + 1, id)
        self.control.last_peer_stream_id = id
        if self.control.refuses_new_streams or len(self.streams) >= self._limits.streams_max:
            raise StreamFailure(ErrorCode.REFUSED_STREAM, "no more streams are accepted")
        if fields.is_too_large:
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "header fields beyond the limit")
        # `fields.request` caches the result of `check_request`, since the decoder reuses HeaderBlock objects.
        request = fields.request
        if request is None:
            request = fields.request = check_request(fields.fields)
        stream = self.sender.new_stream(id)
        if request.content_length is not None:
            stream.content_length_left = request.content_length
            _check_content_length(stream, 0, ended)
        self.streams[id] = stream
        if fields.size > _UNCOUNTED_HEADER_BYTES and not self.sender.account_memory(stream, fields.size):
            raise StreamFailure(ErrorCode.ENHANCE_YOUR_CALM, "too many large header fields")
        return stream

    def _on_reset(self, id: int, payload: bytes) -> None:
        """Handles an RST_STREAM frame from the peer. Source: RFC 9113 §6.4."""
        if len(payload) != 4:
            raise ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, "an RST_STREAM frame has the wrong size")
        stream = self.streams.get(id)
        if stream is None:
            if self.control.is_idle(id):
                raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, f"a reset of idle stream {id}")
            self._overhead.charge(FRAME_COST)
            return
        # `forget` also calls `remove`.
        self.sender.forget(stream)
        self.sender.events.append((RESET, stream, error_code(payload), True))
        # A reset after the response has begun is not charged, because legitimate clients do that. For
        # example, a gRPC client may open a stream, read one response, and cancel the stream.
        if not stream.has_sent_headers:
            self._overhead.charge(RESET_COST)


def _check_content_length(stream: Http2Stream, size: int, ended: bool) -> None:
    """Checks the data of a stream against its content-length. Source: RFC 9113 §8.1.1."""
    assert stream.content_length_left is not None
    stream.content_length_left -= size
    if stream.content_length_left < 0 or (ended and stream.content_length_left):
        raise StreamFailure(ErrorCode.PROTOCOL_ERROR, "the body's size differs from its content-length")


def _without_padding(payload: bytes) -> bytes:
    """Returns the payload of a padded frame without the padding. Source: RFC 9113 §6.1."""
    if not payload or payload[0] >= len(payload):
        raise ConnectionFailure(ErrorCode.PROTOCOL_ERROR, "padding longer than its frame")
    return payload[1 : len(payload) - payload[0]]
