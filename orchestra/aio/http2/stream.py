"""A stream, and what can happen to it."""

from collections import deque
from typing import Any, Final

from orchestra.aio.http2.errors import ErrorCode

# An event: its kind, its stream or None, a value, and whether the peer sends nothing more on the stream.
Event = tuple[int, Any, Any, bool]

# The peer's fields. Value: the Fields.
HEADERS: Final = 1
# The peer's data. Value: the bytes; give them back with consumed().
DATA: Final = 2
# The stream has ended in both directions. Value: the ErrorCode.
RESET: Final = 3
# What waited in the stream has been sent.
ROOM: Final = 4
# The peer has answered a ping. Value: its payload.
PONG: Final = 5
# The peer takes no new streams. Value: the last stream that it has seen, the ErrorCode, a text.
GOING_AWAY: Final = 6
# The connection has failed and is to be closed. Value: the ConnectionFailure.
CLOSED: Final = 7
# The peer's first settings have arrived.
READY: Final = 8
# After drain(): the peer knows that it can begin no more streams here.
DRAINED: Final = 9
# A ping waits for Control.answer_ping(). Value: in how many seconds that is due.
PING_HELD: Final = 10


class Stream:
    """One call's part of the connection. `owner` is for the use of the code that handles the events.

    Source: RFC 9113 §5.1. Open: neither end has ended it. Half-closed: one has. Closed: it is in no table.
    """

    __slots__ = (
        "body_left", "has_sent_head", "held", "id", "kept", "local_ended", "owner", "pending", "receive_left",
        "remote_ended", "reset_after", "send_left", "taken", "wants_room",
    )  # fmt: skip

    def __init__(self, id: int, send_left: int, receive_left: int) -> None:
        self.id = id
        self.send_left = send_left
        self.receive_left = receive_left
        # Bytes that were consumed and not yet given back to the peer's window.
        self.taken = 0
        # What is left of the content-length; None without one.
        self.body_left: int | None = None
        # (payload, flags) of DATA, or (block, None) of trailers, that waits for room.
        self.pending: deque[tuple[Any, int | None]] | None = None
        # Memory: bytes of large header fields, of what is pending, and of what the reader keeps.
        self.held = 0
        self.kept = 0
        self.wants_room = self.has_sent_head = False
        # Resets the stream once nothing is pending.
        self.reset_after: ErrorCode | None = None
        self.local_ended = False
        self.remote_ended = False
        self.owner: Any = None
