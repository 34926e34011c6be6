"""The state of an HTTP/2 stream, and the events that `Http2Connection` reports to the code that drives it."""

from collections import deque
from typing import Any, Final

from orchestra.aio.http2.errors import ErrorCode

# An event is a tuple, for speed. It holds one of the kinds below, the Http2Stream (None for an event of the
# whole connection), a value whose type depends on the kind, and whether the peer will send nothing more on
# the stream.
Event = tuple[int, Any, Any, bool]

# The peer has sent headers or trailers. The value is a HeaderBlock with the decoded fields.
HEADERS: Final = 1
# The peer has sent data. The value is the bytes. Call `Sender.consumed` after reading them, to reopen the
# window.
DATA: Final = 2
# The stream was reset. The value is the ErrorCode.
RESET: Final = 3
# The stream's queued data has been sent, so its writer may continue.
WRITABLE: Final = 4
# The peer has acknowledged a ping. The value is the ping's payload.
PONG: Final = 5
# The peer has sent GOAWAY. The value is a tuple: the last stream ID that it processes, the ErrorCode, and a
# text.
GOING_AWAY: Final = 6
# The connection has failed, and its socket must be closed. The value is the ConnectionFailure.
CLOSED: Final = 7
# The peer's first SETTINGS frame has arrived.
READY: Final = 8
# During a graceful shutdown (`ControlFrames.drain`), the peer has acknowledged the ping that followed our
# GOAWAY. So it has read the GOAWAY, and will open no more streams.
DRAINED: Final = 9
# The peer pings too often, so we delay our acknowledgment to slow it down. The value is the seconds after
# which to call `ControlFrames.answer_ping`.
PING_DELAYED: Final = 10

# The frames of a stream that wait for flow control. Each DATA frame is (payload, frame flags). Trailers, if
# any, come last, as (encoded header block, None).
PendingFrames = deque[tuple[bytes | memoryview, int | None]]


class Http2Stream:
    """One stream, which carries one request and its response.

    The states of RFC 9113 §5.1 are implicit. The stream is half-closed when `local_ended` or `remote_ended`
    is true. When both are true it is closed, and no longer in `Sender.streams`.
    """

    __slots__ = (
        "consumed_bytes",
        "content_length_left",
        "has_sent_headers",
        "held_bytes",
        "id",
        "is_writer_waiting",
        "local_ended",
        "owner",
        "pending",
        "reader_bytes",
        "receive_window",
        "remote_ended",
        "reset_after",
        "send_window",
    )  # fmt: skip

    def __init__(self, id: int, send_window: int, receive_window: int) -> None:
        self.id = id
        # The stream's flow-control windows in bytes. A change of settings can make them negative.
        self.send_window = send_window
        self.receive_window = receive_window
        # Bytes that the application has read, and that no WINDOW_UPDATE has returned to the peer yet.
        self.consumed_bytes = 0
        # How much of a request's declared content-length is still to come. None if it has declared none.
        self.content_length_left: int | None = None
        # Output that waits for the flow-control windows or the socket. None if there is none.
        self.pending: PendingFrames | None = None
        # The bytes buffered for this stream: `pending`, `reader_bytes`, and the request's headers if they
        # exceed 4 KiB. A server limits the sum over the streams of all its connections.
        self.held_bytes = 0
        # The received bytes that wait in the application's buffer. They count toward `held_bytes`.
        self.reader_bytes = 0
        # Whether a WRITABLE event is due once `pending` has been sent.
        self.is_writer_waiting = False
        self.has_sent_headers = False
        # If set, the stream is reset with this code once `pending` has been sent.
        self.reset_after: ErrorCode | None = None
        self.local_ended = False
        self.remote_ended = False
        # For the code that handles the events: the object, such as a call, that this stream belongs to.
        self.owner: Any = None
