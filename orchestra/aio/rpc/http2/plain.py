"""Owners of streams whose bodies nobody reads."""

from typing import Final

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.heads import Refusal
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import Stream

_DROPPED_BYTES_MAX: Final = 8 << 20


class UnreadBody:
    """Drops the rest of a request that has its answer.

    RFC 9113 §8.1 allows a reset at once, but curl then throws the answer away. So only a long rest gets one.
    """

    __slots__ = ("_left", "_sender", "_stream")

    def __init__(self, sender: Sender, stream: Stream) -> None:
        self._sender = sender
        self._stream = stream
        self._left = _DROPPED_BYTES_MAX

    def drop(self, size: int) -> None:
        """Lets the client send as many bytes again, or tells it to stop."""
        self._left -= size
        if self._left < 0:
            self.give_up()
        else:
            self._sender.consumed(self._stream, size)

    def receive(self, data: bytes, ended: bool) -> None:
        """The client has sent data, or its end."""
        self.drop(len(data))

    def give_up(self) -> None:
        """The request does not end."""
        self._sender.reset_when_sent(self._stream, ErrorCode.NO_ERROR)

    def dropped(self) -> None:
        """The client has cancelled the request or disconnected."""

    def has_room(self) -> None:
        """Everything has been sent."""


class PlainRequest:
    """Reads a request that is no gRPC call to its end, and refuses it then: the port serves nothing else."""

    __slots__ = ("_refusal", "_sender", "_stream")

    def __init__(self, sender: Sender, stream: Stream, refusal: Refusal) -> None:
        self._sender = sender
        self._stream = stream
        self._refusal = refusal

    def receive(self, data: bytes, ended: bool) -> None:
        """The caller has sent data, or its end."""
        if data:
            self._sender.consumed(self._stream, len(data))
        if ended:
            block, body = self._refusal
            self._sender.send_headers(self._stream, block, end=not body)
            if body:
                self._sender.send_data(self._stream, body, end=True)

    def give_up(self) -> None:
        """The request does not end."""
        self._sender.reset(self._stream, ErrorCode.CANCEL)

    def dropped(self) -> None:
        """The caller has cancelled the request or disconnected."""

    def has_room(self) -> None:
        """Everything has been sent."""
