"""What an end sends: header blocks, and data as far as the peer's windows and the socket have room.

Data that has no room waits in its stream, and streams take turns.
"""

from collections import OrderedDict, deque
from typing import Any, Final

from orchestra.aio.http2 import frames
from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode, StreamFailure
from orchestra.aio.http2.frames import END_HEADERS, END_STREAM, HEADER
from orchestra.aio.http2.limits import FRAME_COST, PART_BYTES_FREE, IdleWork, Limits, Memory
from orchestra.aio.http2.stream import RESET, ROOM, Event, Stream

# Larger frames of this end gain nothing, and keep other streams waiting.
_OWN_FRAME_BYTES_MAX: Final = 1 << 18
# A new size of the header table: none. Source: RFC 7541 §6.3.
_NO_TABLE: Final = b"\x20"


class Sender:
    """The sending half of a connection. out: frames for the socket. events: for the connection's owner."""

    def __init__(self, client: bool, limits: Limits, memory: Memory, work: IdleWork) -> None:
        self.streams: dict[int, Stream] = {}
        self._work = work
        self._limits = limits
        self._memory = memory
        self._held = 0
        self.events: list[Event] = []
        self.out: list[Any] = []
        # Data that the next output still has room for; none while the socket takes nothing.
        self._flush_left = limits.flush_bytes
        self._paused = False
        self.unread_answers = 0
        self._send_left = frames.WINDOW_BYTES_DEFAULT
        self._peer_window = frames.WINDOW_BYTES_DEFAULT
        self._peer_frame_bytes = frames.FRAME_BYTES_DEFAULT
        # What the peer may send on a new stream. Source: RFC 9113 §6.9.2.
        self._own_window = max(limits.stream_window_bytes, frames.WINDOW_BYTES_DEFAULT)
        # Streams with data that their own windows have room for.
        self.turns: OrderedDict[int, Stream] = OrderedDict()
        # Goes before the next header block. Longer blocks than this need more than a frame.
        self._table_update = b""
        self._plain_block_bytes = frames.FRAME_BYTES_DEFAULT
        self._has_dropped_table = False
        # The last stream that this end has begun, and the last that it has reset.
        self.own_last = -1 if client else 0
        self.reset_last = 0
        # The peer takes no more streams.
        self.going_away = False

    # The socket.

    def take_output(self) -> bytes:
        """What is to be written to the socket. To be called until it returns nothing."""
        out = self.out
        if not self._paused:
            if self.turns and not out:
                self.pump()
            # This comes after the pump, so that the next window that opens yields output at once.
            self._flush_left = self._limits.flush_bytes
        data = b"".join(out)
        out.clear()
        if self._paused:
            self.unread_answers += len(data)
        return data

    @property
    def has_output(self) -> bool:
        """Whether take_output() has something."""
        return bool(self.out)

    def take_events(self) -> list[Event]:
        """What has happened since: sending makes room, and may end streams."""
        events, self.events = self.events, []
        return events

    def pause(self) -> None:
        """Holds data back: the socket takes none."""
        self._paused = True
        self._flush_left = 0

    def resume(self) -> None:
        """The next take_output() has what was held back."""
        self._paused = False
        self._flush_left = self._limits.flush_bytes
        self.unread_answers = 0

    # Settings and windows.

    def settings_acknowledged(self) -> None:
        """The peer knows this end's size of windows. Source: RFC 9113 §6.9.3."""
        change = self._limits.stream_window_bytes - self._own_window
        if change:
            self._own_window += change
            for stream in self.streams.values():
                stream.receive_left += change

    def resize_windows(self, size: int) -> None:
        """Changes the windows of open streams too, maybe below zero. Source: RFC 9113 §6.9.2."""
        if size > frames.WINDOW_BYTES_MAX:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, f"INITIAL_WINDOW_SIZE {size}")
        change, self._peer_window = size - self._peer_window, size
        if not change:
            return
        self._work.charge(len(self.streams) // 8)
        for stream in self.streams.values():
            stream.send_left += change
            if stream.send_left > frames.WINDOW_BYTES_MAX:
                raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "a window too large")
            self._take_turns(stream)

    def widen_connection(self, more: int) -> None:
        """The peer takes more data on all streams together. Source: RFC 9113 §6.9.1."""
        self._send_left += more
        if self._send_left > frames.WINDOW_BYTES_MAX:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "a window too large")
        self.pump()

    def widen_stream(self, stream: Stream, more: int) -> None:
        """The peer takes more data on a stream."""
        stream.send_left += more
        if stream.send_left > frames.WINDOW_BYTES_MAX:
            raise StreamFailure(ErrorCode.FLOW_CONTROL_ERROR, "a window too large")
        self._take_turns(stream)
        self.pump()

    def consumed(self, stream: Stream, size: int) -> None:
        """The reader has taken these bytes: the peer may send as many again."""
        stream.taken += size
        if stream.taken > self._limits.stream_window_bytes >> 1 and not stream.remote_ended:
            self.out.append(frames.window_update(stream.id, stream.taken))
            stream.receive_left += stream.taken
            stream.taken = 0

    def limit_frames(self, size: int) -> None:
        """The peer's MAX_FRAME_SIZE."""
        self._peer_frame_bytes = min(size, _OWN_FRAME_BYTES_MAX)
        if not self._table_update:
            self._plain_block_bytes = self._peer_frame_bytes

    def drop_table(self) -> None:
        """The peer has lowered the size of the header table, and wants to hear that this end follows.

        This end has never used the table, and says so once. Source: RFC 7541 §4.2.
        """
        if not self._has_dropped_table:
            self._has_dropped_table = True
            self._table_update = _NO_TABLE
            self._plain_block_bytes = 0

    # Streams.

    def new_stream(self, id: int) -> Stream:
        """A stream with the present windows, which is not in `streams` yet."""
        return Stream(id, self._peer_window, self._own_window)

    def open(self) -> Stream:
        """A new stream of this end, a client; send its headers at once."""
        self.own_last += 2
        if self.own_last >= frames.STREAM_ID_MAX:
            # Numbers are not used twice. Source: RFC 9113 §5.1.1.
            self.going_away = True
        stream = self.new_stream(self.own_last)
        self.streams[self.own_last] = stream
        return stream

    def send_headers(self, stream: Stream, block: bytes, *, end: bool = False) -> None:
        """Sends an encoded block of fields: headers, or trailers with `end`, after the data that waits."""
        if stream.pending is not None:
            stream.pending.append((block, None))
            self._wait(stream, len(block))
            return
        if stream.local_ended:
            # The stream was reset, and whoever sends has not heard of it.
            return
        stream.has_sent_head = True
        size = len(block)
        if size > self._plain_block_bytes:
            self._send_long_block(stream.id, block, END_STREAM if end else 0)
        else:
            flags = END_HEADERS | END_STREAM if end else END_HEADERS
            self.out.append(HEADER.pack(size << 8 | frames.HEADERS, flags, stream.id) + block)
        if end:
            self._end(stream)

    def _send_long_block(self, id: int, block: bytes, flags: int) -> None:
        """Sends a header block as a HEADERS frame and as many CONTINUATION frames as it needs.

        Source: RFC 9113 §6.10.
        """
        block, self._table_update = self._table_update + block, b""
        size = self._plain_block_bytes = self._peer_frame_bytes
        if len(block) <= size:
            flags |= END_HEADERS
        self.out.append(frames.frame(frames.HEADERS, flags, id, block[:size]))
        for at in range(size, len(block), size):
            flags = END_HEADERS if at + size >= len(block) else 0
            self.out.append(frames.frame(frames.CONTINUATION, flags, id, block[at : at + size]))

    def send_data(self, stream: Stream, data: bytes, *, end: bool = False) -> bool:
        """Sends data; False if some of it has to wait, and a ROOM or RESET event follows."""
        size = len(data)
        if (
            size <= stream.send_left
            and size <= self._send_left
            and size <= self._peer_frame_bytes
            and self._flush_left > 0
            and stream.pending is None
        ):
            stream.send_left -= size
            self._send_left -= size
            self._flush_left -= size
            self.out += (HEADER.pack(size << 8, END_STREAM if end else 0, stream.id), data)
            if end:
                self._end(stream)
            return True
        return self._send_later(stream, data, END_STREAM if end else 0)

    def respond(self, stream: Stream, head: bytes, data: bytes, trailers: bytes) -> None:
        """Sends a whole response. It is send_headers(), send_data() and send_headers() in less time."""
        size = len(data)
        id = stream.id
        pack = HEADER.pack
        if (
            size <= stream.send_left
            and size <= self._send_left
            and size <= self._peer_frame_bytes
            and self._flush_left > 0
            and len(head) + len(trailers) <= self._plain_block_bytes
            and stream.pending is None
        ):
            self._send_left -= size
            self._flush_left -= size
            self.out += (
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

    def _send_later(self, stream: Stream, data: bytes, flags: int) -> bool:
        if stream.local_ended:
            return True
        if not data:
            if stream.pending:
                last = stream.pending[-1][0]
                stream.pending[-1] = (last, flags)
                return False
            # It needs no window. Source: RFC 9113 §6.9.1.
            self.out.append(frames.frame(frames.DATA, flags, stream.id))
            if flags:
                self._end(stream)
            return True
        if stream.pending is None:
            stream.pending = deque()
        stream.pending.append((memoryview(data), flags))
        if not self._wait(stream, len(data)):
            return False
        self._take_turns(stream)
        self.pump()
        stream.wants_room = stream.pending is not None
        return not stream.wants_room

    def _wait(self, stream: Stream, size: int) -> bool:
        """Counts what waits. A peer that takes too little of its responses loses some of them."""
        if self.hold(stream, size):
            return True
        self.reset(stream, ErrorCode.ENHANCE_YOUR_CALM)
        self.events.append((RESET, stream, ErrorCode.ENHANCE_YOUR_CALM, True))
        return False

    def _take_turns(self, stream: Stream) -> None:
        """To be called when a stream has got data or a larger window."""
        if stream.pending and stream.send_left > 0:
            self.turns[stream.id] = stream

    def pump(self) -> None:
        """Sends what waits, a frame of each stream in turn. Its work is in proportion to what it sends."""
        turns = self.turns
        while turns and self._send_left > 0 and self._flush_left > 0:
            stream = turns.popitem(last=False)[1]
            pending = stream.pending
            if pending and stream.send_left > 0:
                self._send_part(stream, pending)
                if pending and pending[0][1] is not None:
                    self._take_turns(stream)
                else:
                    self._sent_all(stream, pending)

    def _send_part(self, stream: Stream, pending: deque[tuple[Any, int | None]]) -> None:
        """A frame of the data that waits longest."""
        data, flags = pending[0]
        size = min(len(data), stream.send_left, self._send_left, self._peer_frame_bytes)
        stream.send_left -= size
        self._send_left -= size
        self._flush_left -= size
        self.hold(stream, -size)
        if size < len(data):
            pending[0] = (data[size:], flags)
            self.out += (HEADER.pack(size << 8, 0, stream.id), data[:size])
            if size < PART_BYTES_FREE:
                self._work.level += FRAME_COST
            return
        pending.popleft()
        self.out += (HEADER.pack(size << 8, flags, stream.id), data)
        if flags:
            self._end(stream)

    def _sent_all(self, stream: Stream, pending: deque[tuple[Any, int | None]]) -> None:
        """No data waits any more; trailers need no window."""
        stream.pending = None
        if pending:
            block = pending.popleft()[0]
            self.hold(stream, -len(block))
            self.send_headers(stream, block, end=True)
        if stream.reset_after is not None:
            self.reset(stream, stream.reset_after)
        elif stream.wants_room:
            stream.wants_room = False
            self.events.append((ROOM, stream, None, False))

    def _end(self, stream: Stream) -> None:
        """This end sends nothing more on the stream. Source: RFC 9113 §5.1."""
        stream.local_ended = True
        if stream.remote_ended:
            self.remove(stream)

    def reset(self, stream: Stream, code: ErrorCode) -> None:
        """Ends a stream in both directions."""
        if stream.id in self.streams:
            self.forget(stream)
            self.send_reset(stream.id, code)

    def send_reset(self, id: int, code: ErrorCode) -> None:
        """Sends RST_STREAM for a stream that is not in `streams`."""
        self.reset_last = max(self.reset_last, id)
        self.out.append(frames.frame(frames.RST_STREAM, 0, id, code.to_bytes(4, "big")))

    def reset_when_sent(self, stream: Stream, code: ErrorCode) -> None:
        """Ends a stream in both directions, once what waits in it has been sent."""
        if stream.pending is None:
            self.reset(stream, code)
        else:
            stream.reset_after = code

    def forget(self, stream: Stream) -> None:
        """The stream was reset: nothing is sent or received any more."""
        stream.pending = None
        stream.local_ended = stream.remote_ended = True
        stream.send_left = -1
        self.turns.pop(stream.id, None)
        self.remove(stream)

    def remove(self, stream: Stream) -> None:
        """The stream is closed."""
        self.streams.pop(stream.id, None)
        if stream.held:
            self.hold(stream, -stream.held)

    # Memory.

    def keep(self, stream: Stream, size: int) -> bool:
        """Says how much of a stream's data its reader keeps; returns whether it may."""
        if stream.local_ended and stream.remote_ended:
            return True
        change, stream.kept = size - stream.kept, size
        return self.hold(stream, change)

    def hold(self, stream: Stream, change: int) -> bool:
        """Counts more or less memory for a stream; returns whether the connection may hold that much."""
        stream.held += change
        before = self._held
        self._held = before + change
        return self._memory.change(before, self._held)

    def discard(self) -> None:
        """The connection is gone, and holds nothing any more."""
        self._memory.change(self._held, 0)
        self._memory = Memory()
        self._held = 0
        for stream in tuple(self.streams.values()):
            self.forget(stream)
