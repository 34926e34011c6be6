"""Limits on the memory and the CPU time that an HTTP/2 peer can make this process use.

They defend against floods of frames and against peers that do not read. The defaults are far above what
ordinary clients need. "Overhead" is the work that a peer causes and that serves no request.
"""

from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ConnectionFailure, ErrorCode

# The costs of overhead, in units of about a microsecond of CPU time.
#
# The cost of a frame that requests nothing, such as a PING, a PRIORITY or an empty DATA frame.
FRAME_COST: Final = 1
# The cost of a stream that the peer cancels before its response, or that is reset for a protocol violation.
RESET_COST: Final = 10
# A WINDOW_UPDATE for fewer bytes than this costs FRAME_COST. That does not hurt the ordinary clients that
# send one for each received message: at under 10,000 a second, they stay well below `overhead_per_second`.
SMALL_WINDOW_UPDATE_BYTES: Final = 1024
# Sending a DATA frame costs FRAME_COST if the peer's flow-control window cuts it to fewer bytes than this.
SMALL_DATA_FRAME_BYTES: Final = 256


class Http2Limits(NamedTuple):
    """The limits of one connection. Exceeding a limit resets the stream or closes the connection."""

    # Open streams that the peer has started. Further streams are refused, and the peer may retry them.
    streams_max: int = 4096
    # How much the peer may send on a stream before the application reads it.
    stream_window_bytes: int = 1 << 20
    # How much the peer may have in flight on all streams together.
    connection_window_bytes: int = 16 << 20
    # The payload of one frame.
    frame_bytes_max: int = 1 << 18
    # The decoded fields of one header block, as RFC 9113 §10.5.1 counts their size.
    header_list_bytes_max: int = 256 << 10
    # The number of fields in one header block. HPACK can encode a field in one byte, but each costs CPU time.
    header_fields_max: int = 1024
    # One encoded header block, including all its CONTINUATION frames.
    header_block_bytes_max: int = 256 << 10
    # The CONTINUATION frames of one header block. The largest block needs 16 frames of the default size.
    continuations_max: int = 256
    # The rate limit for overhead: the burst size, and the sustained rate. They allow 20,000 cancelled streams
    # at once and 5,000 a second, or ten times as many pings. That takes less than a tenth of a core.
    overhead_burst: int = 200_000
    overhead_per_second: int = 50_000
    # Output that piles up while the peer does not read, such as acknowledgments and response headers.
    paused_output_bytes_max: int = 4 << 20
    # How much DATA is handed to the socket at once, before the socket has a chance to signal back-pressure.
    flush_bytes: int = 1 << 20
    # The time from a connection's start to the peer's SETTINGS, and from the start of a frame or a header
    # block to its end. The largest frame takes this long at 35 kbit/s.
    unfinished_seconds_max: float = 60.0
    # grpc-go and grpcio ping after each response to measure the bandwidth, and acknowledging each ping at
    # once would double the system calls per RPC. So if a ping arrives within this time of the previous
    # acknowledgment, its own acknowledgment is delayed by this time. 0 turns that off.
    ping_delay_seconds: float = 0.0


class OverheadLimiter:
    """A leaky bucket that limits the overhead of one connection."""

    __slots__ = ("_charged_at", "_limits", "level", "now")

    def __init__(self, limits: Http2Limits) -> None:
        self._limits = limits
        # The overhead in the bucket, as of `_charged_at`.
        self.level = 0.0
        self._charged_at = 0.0
        # The current time in seconds. The connection sets it before it parses input.
        self.now = 0.0

    def charge(self, cost: int) -> None:
        """Adds overhead. Raises: ConnectionFailure when the bucket overflows."""
        leaked = (self.now - self._charged_at) * self._limits.overhead_per_second
        self._charged_at = self.now
        self.level = max(0.0, self.level - leaked) + cost
        if self.level > self._limits.overhead_burst:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "too many frames that belong to no call")


# The message bytes that all connections of a server may buffer together: incomplete requests, requests that
# their handlers have not read or are still processing, and responses that their clients have not read.
HELD_BYTES_MAX: Final = 512 << 20


class MemoryBudget:
    """Counts the bytes that the connections of a server buffer for their peers.

    Once the total exceeds `bytes_max`, a connection may not grow beyond `bytes_max / holders`. So a
    connection that holds little is not affected by others that hold much. The limit is approximate: each open
    RPC may buffer one message beyond it.
    """

    __slots__ = ("bytes_max", "held_bytes", "holders")

    def __init__(self, bytes_max: int = HELD_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        # The number of connections that hold at least one byte.
        self.holders = 0

    def change(self, before: int, after: int) -> bool:
        """Changes a connection's bytes from `before` to `after`. Returns False if it now holds too many."""
        self.held_bytes += after - before
        if after and not before:
            self.holders += 1
        elif before and not after:
            self.holders -= 1
        return after <= before or self.held_bytes <= self.bytes_max or after * self.holders <= self.bytes_max
