"""The sending half of an HTTP/2 connection: it encodes frames, and applies flow control. It does no I/O.

Header blocks are sent at once. Data is sent as far as the peer's flow-control windows and the socket allow.
The rest is queued in its stream, and streams with queued data are served round-robin. Each `Http2Connection`
has one `Sender`, which also holds the table of open streams and accounts for their memory.
"""

from collections import OrderedDict, deque
from typing import Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import END_HEADERS, END_STREAM, HEADER
from orchestra.aio.http2.limits import (
    FRAME_COST,
    SMALL_DATA_FRAME_BYTES,
    Http2Limits,
    MemoryBudget,
    OverheadLimiter,
)
from orchestra.aio.http2.stream import RESET, WRITABLE, Event, Http2Stream, PendingFrames

# Sending larger frames than this gains nothing, and keeps other streams waiting.
_OWN_FRAME_BYTES_MAX: Final = 1 << 18
# HPACK's dynamic table size update with the size 0. Source: RFC 7541 §6.3.
_NO_TABLE: Final = b"\x20"
# Updating the windows of this many streams counts as one microsecond for the `OverheadLimiter`.
_STREAMS_PER_MICROSECOND: Final = 8


class Sender:
    """Collects the frames to send on one connection. The caller writes `take_output()` to the socket."""

    def __init__(
        self, client: bool, limits: Http2Limits, memory: MemoryBudget, overhead: OverheadLimiter
    ) -> None:
        # The open and half-closed streams, by ID.
        self.streams: dict[int, Http2Stream] = {}
        self._overhead = overhead
        self._limits = limits
        self._memory = memory
        # The bytes that all streams buffer, for sending or after receiving. Each has its own `held_bytes`.
        self._held_bytes = 0
        # What the application has to learn, from both receiving and sending. WRITABLE means that the stream's
        # queue, for which `send_data` had returned False, has now been sent.
        self.events: list[Event] = []
        # Encoded frames, and pieces of them, that `take_output()` has not returned yet.
        self.output: list[bytes | memoryview] = []
        # How many more bytes of DATA may be added to `output`. At most about `limits.flush_bytes` go to the
        # socket at a time, so that it can signal back-pressure in between. It is 0 while paused.
        self._flush_bytes_left = limits.flush_bytes
        # Whether the socket's write buffer is full.
        self._paused = False
        # Frames other than DATA are still written while paused. This counts the bytes written since the pause
        # began. `Http2Connection` fails the connection if they exceed a limit.
        self.paused_output_bytes = 0
        # The connection-level flow-control window for sending.
        self._connection_window = frames.WINDOW_BYTES_DEFAULT
        # The peer's settings INITIAL_WINDOW_SIZE and MAX_FRAME_SIZE.
        self._initial_send_window = frames.WINDOW_BYTES_DEFAULT
        self._peer_frame_bytes = frames.FRAME_BYTES_DEFAULT
        # What the peer may send on a new stream. Until it has acknowledged our settings, that is at least the
        # protocol's default. Source: RFC 9113 §6.9.2.
        self._initial_receive_window = max(limits.stream_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        # The round-robin queue, by ID, of streams that have queued data and room in their own window.
        self.ready_streams: OrderedDict[int, Http2Stream] = OrderedDict()
        # An HPACK table size update that must precede the next header block, or b"".
        self._table_update = b""
        # A header block up to this size is sent as one frame, without `_send_long_block`. It is 0 while a
        # table size update is due, because only that method sends the update.
        self._fast_path_block_bytes = frames.FRAME_BYTES_DEFAULT
        self._is_header_table_disabled = False
        # The ID of the last stream that this side has opened. A client starts at -1, so its first ID is 1.
        self.last_local_stream_id = -1 if client else 0
        # The highest ID of a stream that this side has reset. `Http2Connection` tolerates frames for closed
        # streams up to this ID, because the peer may have sent them before it saw the reset.
        self.highest_reset_id = 0
        # Whether no new stream may be opened, because the peer has sent GOAWAY or the IDs are used up.
        self.going_away = False

    # The socket.

    def take_output(self) -> bytes:
        """Returns the next bytes to write to the socket. Call it until it returns b""."""
        out = self.output
        if not self._paused:
            if self.ready_streams and not out:
                self.send_pending()
            # This must follow `send_pending`, which may bring the counter to 0. It has to be positive on
            # return, so that new data, or data that a WINDOW_UPDATE unblocks, can go to `output` at once.
            self._flush_bytes_left = self._limits.flush_bytes
        data = b"".join(out)
        out.clear()
        if self._paused:
            self.paused_output_bytes += len(data)
        return data

    @property
    def has_output(self) -> bool:
        """Whether frames are ready for `take_output()`."""
        return bool(self.output)

    def take_events(self) -> list[Event]:
        """Returns and clears the events. Sending causes events too, such as WRITABLE and RESET."""
        events, self.events = self.events, []
        return events

    def pause(self) -> None:
        """Holds DATA frames back, because the socket's write buffer is full."""
        self._paused = True
        self._flush_bytes_left = 0

    def resume(self) -> None:
        """Ends a pause. The next `take_output()` returns the data that was held back."""
        self._paused = False
        self._flush_bytes_left = self._limits.flush_bytes
        self.paused_output_bytes = 0

    # Settings and windows.

    def settings_acknowledged(self) -> None:
        """Applies our initial window size, which the peer has now acknowledged. Source: RFC 9113 §6.9.3."""
        change = self._limits.stream_window_bytes - self._initial_receive_window
        if change:
            self._initial_receive_window += change
            for stream in self.streams.values():
                stream.receive_window += change

    def resize_windows(self, size: int) -> None:
        """Applies the peer's INITIAL_WINDOW_SIZE, also to open streams, whose windows may become negative.

        Source: RFC 9113 §6.9.2.
        """
        if size > frames.WINDOW_BYTES_MAX:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, f"INITIAL_WINDOW_SIZE {size}")
        change, self._initial_send_window = size - self._initial_send_window, size
        if not change:
            return
        # Limit how often a peer can trigger the loop over all streams.
        self._overhead.charge(len(self.streams) // _STREAMS_PER_MICROSECOND)
        for stream in self.streams.values():
            stream.send_window += change
            if stream.send_window > frames.WINDOW_BYTES_MAX:
                raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "a flow-control window is too large")
            self._mark_ready(stream)

    def widen_connection(self, increment: int) -> None:
        """Applies a WINDOW_UPDATE for the whole connection. Source: RFC 9113 §6.9.1."""
        self._connection_window += increment
        if self._connection_window > frames.WINDOW_BYTES_MAX:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "a flow-control window is too large")
        self.send_pending()

    def widen_stream(self, stream: Http2Stream, increment: int) -> None:
        """Applies a WINDOW_UPDATE for a stream."""
        stream.send_window += increment
        if stream.send_window > frames.WINDOW_BYTES_MAX:
            raise StreamFailure(ErrorCode.FLOW_CONTROL_ERROR, "a flow-control window is too large")
        self._mark_ready(stream)
        self.send_pending()

    def consumed(self, stream: Http2Stream, size: int) -> None:
        """Records that the application has read `size` bytes. Sends a WINDOW_UPDATE after half a window."""
        stream.consumed_bytes += size
        if stream.consumed_bytes > self._limits.stream_window_bytes >> 1 and not stream.remote_ended:
            self.output.append(frames.window_update(stream.id, stream.consumed_bytes))
            stream.receive_window += stream.consumed_bytes
            stream.consumed_bytes = 0

    def set_peer_max_frame_size(self, size: int) -> None:
        """Applies the peer's setting MAX_FRAME_SIZE."""
        self._peer_frame_bytes = min(size, _OWN_FRAME_BYTES_MAX)
        if not self._table_update:
            self._fast_path_block_bytes = self._peer_frame_bytes

    def disable_header_table(self) -> None:
        """Handles the peer's lowering of HEADER_TABLE_SIZE.

        Our next header block must then begin with the new size of HPACK's dynamic table. Our encoder never
        uses that table, so it sends the size 0, and only once. Source: RFC 7541 §4.2.
        """
        if not self._is_header_table_disabled:
            self._is_header_table_disabled = True
            self._table_update = _NO_TABLE
            self._fast_path_block_bytes = 0

    # Streams.

    def new_stream(self, id: int) -> Http2Stream:
        """Creates a stream with the current initial windows. The caller adds it to `streams`."""
        return Http2Stream(id, self._initial_send_window, self._initial_receive_window)

    def open(self) -> Http2Stream:
        """Opens a new stream, as a client. The caller must send its headers at once."""
        self.last_local_stream_id += 2
        if self.last_local_stream_id >= frames.STREAM_ID_MAX:
            # Stream IDs cannot be reused. Source: RFC 9113 §5.1.1.
            self.going_away = True
        stream = self.new_stream(self.last_local_stream_id)
        self.streams[self.last_local_stream_id] = stream
        return stream

    def send_headers(self, stream: Http2Stream, block: bytes, *, end: bool = False) -> None:
        """Sends an encoded header block: headers, or with `end` trailers, which follow any queued data."""
        if stream.pending is not None:
            stream.pending.append((block, None))
            self._account_pending(stream, len(block))
            return
        if stream.local_ended:
            # The stream was reset, and the caller has not seen that event yet.
            return
        stream.has_sent_headers = True
        size = len(block)
        if size > self._fast_path_block_bytes:
            self._send_long_block(stream.id, block, END_STREAM if end else 0)
        else:
            flags = END_HEADERS | END_STREAM if end else END_HEADERS
            self.output.append(HEADER.pack(size << 8 | frames.HEADERS, flags, stream.id) + block)
        if end:
            self._end(stream)

    def _send_long_block(self, id: int, block: bytes, flags: int) -> None:
        """Sends a header block as a HEADERS frame and as many CONTINUATION frames as it needs.

        Source: RFC 9113 §6.10.
        """
        block, self._table_update = self._table_update + block, b""
        size = self._fast_path_block_bytes = self._peer_frame_bytes
        if len(block) <= size:
            flags |= END_HEADERS
        self.output.append(frames.frame(frames.HEADERS, flags, id, block[:size]))
        for at in range(size, len(block), size):
            flags = END_HEADERS if at + size >= len(block) else 0
            self.output.append(frames.frame(frames.CONTINUATION, flags, id, block[at : at + size]))

    def send_data(self, stream: Http2Stream, data: bytes, *, end: bool = False) -> bool:
        """Sends data. Returns False if some of it was queued; a WRITABLE or RESET event then follows."""
        size = len(data)
        if (
            size <= stream.send_window
            and size <= self._connection_window
            and size <= self._peer_frame_bytes
            and self._flush_bytes_left > 0
            and stream.pending is None
        ):
            stream.send_window -= size
            self._connection_window -= size
            self._flush_bytes_left -= size
            # The frame type DATA is 0, so the first number holds only the length.
            self.output += (HEADER.pack(size << 8, END_STREAM if end else 0, stream.id), data)
            if end:
                self._end(stream)
            return True
        return self._send_later(stream, data, END_STREAM if end else 0)

    def respond(self, stream: Http2Stream, head: bytes, data: bytes, trailers: bytes) -> None:
        """Sends a whole response: a faster `send_headers(head)`, `send_data` and `send_headers(trailers)`."""
        size = len(data)
        id = stream.id
        pack = HEADER.pack
        if (
            size <= stream.send_window
            and size <= self._connection_window
            and size <= self._peer_frame_bytes
            and self._flush_bytes_left > 0
            and len(head) + len(trailers) <= self._fast_path_block_bytes
            and stream.pending is None
        ):
            self._connection_window -= size
            self._flush_bytes_left -= size
            self.output += (
                pack(len(head) << 8 | frames.HEADERS, END_HEADERS, id),
                head,
                pack(size << 8, 0, id),
                data,
                pack(len(trailers) << 8 | frames.HEADERS, END_HEADERS | END_STREAM, id),
                trailers,
            )
            self._end(stream)
            return
        self.send_headers(stream, head)
        self.send_data(stream, data)
        self.send_headers(stream, trailers, end=True)

    def _send_later(self, stream: Http2Stream, data: bytes, flags: int) -> bool:
        """The slow path of `send_data`: queues the data, and sends as much of it as the windows allow."""
        if stream.local_ended:
            return True
        if not data:
            if stream.pending:
                # There is no data to queue, so put the flags (END_STREAM or 0) on the last queued frame.
                last = stream.pending[-1][0]
                stream.pending[-1] = (last, flags)
                return False
            # An empty frame needs no window. Source: RFC 9113 §6.9.1.
            self.output.append(frames.frame(frames.DATA, flags, stream.id))
            if flags:
                self._end(stream)
            return True
        if stream.pending is None:
            stream.pending = deque()
        stream.pending.append((memoryview(data), flags))
        if not self._account_pending(stream, len(data)):
            return False
        self._mark_ready(stream)
        self.send_pending()
        stream.is_writer_waiting = stream.pending is not None
        return not stream.is_writer_waiting

    def _account_pending(self, stream: Http2Stream, size: int) -> bool:
        """Counts queued bytes against the memory budget. Over budget, resets the stream and returns False."""
        if self.account_memory(stream, size):
            return True
        self.reset(stream, ErrorCode.ENHANCE_YOUR_CALM)
        self.events.append((RESET, stream, ErrorCode.ENHANCE_YOUR_CALM, True))
        return False

    def _mark_ready(self, stream: Http2Stream) -> None:
        """Adds the stream to the round-robin queue if it can send, after its data or window has grown."""
        if stream.pending and stream.send_window > 0:
            self.ready_streams[stream.id] = stream

    def send_pending(self) -> None:
        """Sends queued data round-robin, one frame per stream, in time proportional to the output."""
        ready_streams = self.ready_streams
        while ready_streams and self._connection_window > 0 and self._flush_bytes_left > 0:
            stream = ready_streams.popitem(last=False)[1]
            pending = stream.pending
            if pending and stream.send_window > 0:
                self._send_part(stream, pending)
                # Flags of None mark the trailers.
                if pending and pending[0][1] is not None:
                    self._mark_ready(stream)
                else:
                    self._finish_pending(stream, pending)

    def _send_part(self, stream: Http2Stream, pending: PendingFrames) -> None:
        """Sends one frame of the stream's oldest queued data."""
        data, flags = pending[0]
        size = min(len(data), stream.send_window, self._connection_window, self._peer_frame_bytes)
        stream.send_window -= size
        self._connection_window -= size
        self._flush_bytes_left -= size
        self.account_memory(stream, -size)
        if size < len(data):
            pending[0] = (data[size:], flags)
            self.output += (HEADER.pack(size << 8, 0, stream.id), data[:size])
            if size < SMALL_DATA_FRAME_BYTES:
                # A peer can force many short frames with a tiny window, so they count as wasted CPU time. Do
                # not call `charge`: the callers on the sending side do not catch its ConnectionFailure. The
                # limit is checked when a received frame next causes a `charge`.
                self._overhead.level += FRAME_COST
            return
        pending.popleft()
        self.output += (HEADER.pack(size << 8, flags, stream.id), data)
        if flags:
            self._end(stream)

    def _finish_pending(self, stream: Http2Stream, pending: PendingFrames) -> None:
        """Finishes a stream's queue once all its data is sent: sends any trailers, which need no window."""
        stream.pending = None
        if pending:
            block = bytes(pending.popleft()[0])
            self.account_memory(stream, -len(block))
            self.send_headers(stream, block, end=True)
        if stream.reset_after is not None:
            self.reset(stream, stream.reset_after)
        elif stream.is_writer_waiting:
            stream.is_writer_waiting = False
            self.events.append((WRITABLE, stream, None, False))

    def _end(self, stream: Http2Stream) -> None:
        """Records that this side has sent END_STREAM. Source: RFC 9113 §5.1."""
        stream.local_ended = True
        if stream.remote_ended:
            self.remove(stream)

    def reset(self, stream: Http2Stream, code: ErrorCode) -> None:
        """Closes a stream in both directions with RST_STREAM, and drops its queued data."""
        if stream.id in self.streams:
            self.forget(stream)
            self.send_reset(stream.id, code)

    def send_reset(self, id: int, code: ErrorCode) -> None:
        """Sends RST_STREAM for a stream that is not in `streams`."""
        self.highest_reset_id = max(self.highest_reset_id, id)
        self.output.append(frames.frame(frames.RST_STREAM, 0, id, code.to_bytes(4, "big")))

    def reset_when_sent(self, stream: Http2Stream, code: ErrorCode) -> None:
        """Resets a stream once its queued data has been sent."""
        if stream.pending is None:
            self.reset(stream, code)
        else:
            stream.reset_after = code

    def forget(self, stream: Http2Stream) -> None:
        """Marks a reset stream as ended on both sides, drops its queue, and removes it. Sends nothing."""
        stream.pending = None
        stream.local_ended = stream.remote_ended = True
        # A negative window makes the fast paths of `send_data` and `respond` reject even empty data.
        stream.send_window = -1
        self.ready_streams.pop(stream.id, None)
        self.remove(stream)

    def remove(self, stream: Http2Stream) -> None:
        """Removes a closed stream from `streams`, and releases its part of the memory budget."""
        self.streams.pop(stream.id, None)
        if stream.held_bytes:
            self.account_memory(stream, -stream.held_bytes)

    # Memory.

    def set_reader_bytes(self, stream: Http2Stream, size: int) -> bool:
        """Records how many received bytes the application now buffers for a stream.

        Returns whether the memory budget allows it.
        """
        if stream.local_ended and stream.remote_ended:
            return True
        change, stream.reader_bytes = size - stream.reader_bytes, size
        return self.account_memory(stream, change)

    def account_memory(self, stream: Http2Stream, change: int) -> bool:
        """Adds `change` bytes to a stream's memory use. Returns whether the budget allows the new total."""
        stream.held_bytes += change
        before = self._held_bytes
        self._held_bytes = before + change
        return self._memory.change(before, self._held_bytes)

    def discard(self) -> None:
        """Closes all streams and releases their memory, because the connection is gone."""
        self._memory.change(self._held_bytes, 0)
        # Later accounting goes to a private budget, so that it cannot disturb the shared one.
        self._memory = MemoryBudget()
        self._held_bytes = 0
        for stream in tuple(self.streams.values()):
            self.forget(stream)
