"""Handlers for HTTP/2 requests whose bodies the server discards.

The connection calls `expire_if_incomplete` for each stream that has been open for a whole period of its
timer. These handlers always reset the stream: if it is still open by then, it counts as incomplete.
"""

from typing import Final

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.headers import HttpRejection
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import Http2Stream

_DROPPED_BYTES_MAX: Final = 8 << 20


class UnreadBody:
    """Discards the rest of a request body after the response has been sent.

    RFC 9113 §8.1 allows resetting the stream at once, but curl then throws the response away. So the stream
    is reset only if the client sends more than _DROPPED_BYTES_MAX bytes, or takes too long to finish.
    """

    __slots__ = ("_bytes_left", "_sender", "_stream")

    def __init__(self, sender: Sender, stream: Http2Stream) -> None:
        self._sender = sender
        self._stream = stream
        self._bytes_left = _DROPPED_BYTES_MAX

    def drop(self, size: int) -> None:
        """Discards `size` bytes and reopens the window, or resets the stream after too many bytes."""
        self._bytes_left -= size
        if self._bytes_left < 0:
            self.expire_if_incomplete()
        else:
            self._sender.consumed(self._stream, size)

    def receive(self, data: bytes, ended: bool) -> None:
        self.drop(len(data))

    def expire_if_incomplete(self) -> None:
        """Resets the stream, because the request body takes too long or is too large."""
        self._sender.reset_when_sent(self._stream, ErrorCode.NO_ERROR)

    def on_cancelled(self) -> None:
        """Does nothing: there is no work to stop when the client cancels the request or disconnects."""

    def on_writable(self) -> None:
        """Does nothing: no writer waits for flow control."""


class RejectedRequest:
    """Reads a non-gRPC request on a gRPC-only port to its end, and then rejects it."""

    __slots__ = ("_rejection", "_sender", "_stream")

    def __init__(self, sender: Sender, stream: Http2Stream, rejection: HttpRejection) -> None:
        self._sender = sender
        self._stream = stream
        self._rejection = rejection

    def receive(self, data: bytes, ended: bool) -> None:
        """Discards a DATA frame of the request, and sends the rejection after the last one."""
        if data:
            self._sender.consumed(self._stream, len(data))
        if ended:
            # The HTTP error response: its encoded header block and its body.
            block, body = self._rejection
            self._sender.send_headers(self._stream, block, end=not body)
            if body:
                self._sender.send_data(self._stream, body, end=True)

    def expire_if_incomplete(self) -> None:
        """Resets the stream, because the request takes too long to end."""
        self._sender.reset(self._stream, ErrorCode.CANCEL)

    def on_cancelled(self) -> None:
        """Does nothing: there is no work to stop when the client cancels the request or disconnects."""

    def on_writable(self) -> None:
        """Does nothing: no writer waits for flow control."""
