"""Requests that are no gRPC calls, on a port that serves nothing else."""

from orchestra.aio.http2.errors import ErrorCode
from orchestra.aio.http2.grpc.heads import Refusal
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import Stream


class PlainRequest:
    """Reads a request to its end, and refuses it then."""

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
