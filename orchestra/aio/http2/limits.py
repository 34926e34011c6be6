"""What a peer may make this end hold and do. The defaults are far above what ordinary clients need."""

from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode

# Work is counted in units of about a microsecond. What a call needs costs nothing here.
#
# A frame that asks for nothing: a ping, an empty frame, a priority, a window opened by a few bytes.
FRAME_COST: Final = 1
# A stream that the peer cancels before its answer, or gets reset by breaking a rule.
RESET_COST: Final = 10
# Smaller updates of a window cost a FRAME_COST. Programs that answer each message with one send fewer
# than 10,000 a second.
WINDOW_UPDATE_BYTES_FREE: Final = 1024
# Parts of a message that are cut this small by the peer's window cost a FRAME_COST.
PART_BYTES_FREE: Final = 256


class Limits(NamedTuple):
    """Bounds of one connection. Past one of them the stream or the connection ends with the right code.

    streams_max: open streams that the peer has begun. Others are refused, and can be tried again.
    stream_window_bytes: what a peer may send on a stream before the reader takes it.
    connection_window_bytes: the same for what is on its way on all streams.
    frame_bytes_max: of one frame's payload.
    header_list_bytes_max: of decoded fields, as RFC 9113 §10.5.1 counts them.
    header_fields_max: their number: a byte can stand for a field, and a field costs more than its bytes.
    header_block_bytes_max: of encoded fields, with all CONTINUATION frames.
    continuations_max: CONTINUATION frames of a block. A block in full frames has a sixteenth of them.
    idle_work_max, idle_work_per_second: work that serves no call, at once and for good. Enough to cancel
        20,000 calls at once and 5,000 a second, or for ten times as many pings: less than a tenth of a core.
    answers_bytes_max: what is written while the peer does not read: answers to pings, settings and requests.
    flush_bytes: data that is handed to the socket before it says whether it takes more.
    unfinished_seconds_max: from the beginning of a connection to its settings, and from the beginning of a
        frame or a header block to its end. The largest frame takes as long at 35 kbit/s.
    ping_pace_seconds: a ping that follows an answer sooner than this waits that long for its own. grpc-go and
        grpcio ping after each response to measure the bandwidth, which would double a call's system calls.
    """

    streams_max: int = 4096
    stream_window_bytes: int = 1 << 20
    connection_window_bytes: int = 16 << 20
    frame_bytes_max: int = 1 << 18
    header_list_bytes_max: int = 256 << 10
    header_fields_max: int = 1024
    header_block_bytes_max: int = 256 << 10
    continuations_max: int = 256
    idle_work_max: int = 200_000
    idle_work_per_second: int = 50_000
    answers_bytes_max: int = 4 << 20
    flush_bytes: int = 1 << 20
    unfinished_seconds_max: float = 60.0
    ping_pace_seconds: float = 0.0


class IdleWork:
    """A leaky bucket for the work that a peer causes and that serves no call. now: set by its connection."""

    __slots__ = ("_charged_at", "_limits", "level", "now")

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self.level = self.now = self._charged_at = 0.0

    def charge(self, cost: int) -> None:
        """Adds work. Raises: ConnectionFailure when the bucket overflows."""
        leaked = (self.now - self._charged_at) * self._limits.idle_work_per_second
        self._charged_at = self.now
        self.level = max(0.0, self.level - leaked) + cost
        if self.level > self._limits.idle_work_max:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "too much that serves no call")


# Messages that all connections of a server hold: parts of requests, requests that their handlers have not
# read or work with, and responses that their callers do not take.
HELD_BYTES_MAX: Final = 512 << 20


class Memory:
    """Counts the bytes that the connections of a server hold for their peers.

    Once all together hold more than bytes_max, a connection may hold no more than an equal share. So a
    connection that holds little is not affected by others that hold much.

    Bound: bytes_max, and a message for each call.
    """

    __slots__ = ("bytes_max", "held", "holders")

    def __init__(self, bytes_max: int = HELD_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.held = 0
        # Connections that hold something.
        self.holders = 0

    def change(self, before: int, after: int) -> bool:
        """A connection holds another number of bytes; returns whether it may."""
        self.held += after - before
        self.holders += bool(after) - bool(before)
        return after <= before or self.held <= self.bytes_max or after * self.holders <= self.bytes_max
