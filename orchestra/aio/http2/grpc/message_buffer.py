"""Reassembles gRPC messages from the DATA frames of an HTTP/2 stream, and buffers them until they are read.

It applies back-pressure: while too many bytes are unread, it does not reopen the stream's flow-control
window. It also counts the buffered bytes (`stream.reader_bytes`) against the server's `MemoryBudget`.
"""

from collections import deque
from typing import Final

from orchestra.aio.http2.grpc.messages import PREFIX, PREFIX_BYTES, BadMessage, decompressed, too_large
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import Http2Stream

# While more bytes than this are unread, the stream's window is not reopened.
UNREAD_BYTES_MAX: Final = 1 << 18
# More messages than any stream has.
_UNLIMITED: Final = 1 << 62
# Added to the size of each unread message, so that the number of buffered empty messages is bounded too.
_MESSAGE_OVERHEAD_BYTES: Final = 64
# A call that buffers at most this many bytes is not counted against the memory budget.
_UNCOUNTED_BYTES: Final = 4096


def single_small_message(data: bytes, bytes_max: int) -> bytes | None:
    """Returns the message if `data` is exactly one small, uncompressed message, and otherwise None.

    Most requests are like that, and so need no MessageBuffer.
    """
    if PREFIX_BYTES <= len(data) <= _UNCOUNTED_BYTES:
        flag, length = PREFIX.unpack_from(data)
        if not flag and length == len(data) - PREFIX_BYTES <= bytes_max:
            return data[PREFIX_BYTES:]
    return None


class _Compressed(bytes):
    """A message that stays compressed until it is read, because it may become a thousand times as large."""


class MessageBuffer:
    """Splits a stream's data into messages, and buffers them until they are read.

    bytes_max: the size limit of one message.
    single: the call has exactly one message in this direction.
    compressible: the peer may send compressed messages.

    The buffered data is at most the sum of one message, UNREAD_BYTES_MAX, and one flow-control window.
    """

    __slots__ = (
        "_bytes_max",
        "_compressible",
        "_messages",
        "_messages_left",
        "_needed_bytes",
        "_partial_message",
        "_sender",
        "_single",
        "_stream",
        "_unread_bytes",
        "_withheld_bytes",
    )  # fmt: skip

    def __init__(
        self, sender: Sender, stream: Http2Stream, bytes_max: int, *, single: bool, compressible: bool
    ) -> None:
        self._sender = sender
        self._stream = stream
        self._bytes_max = bytes_max
        self._single = single
        self._compressible = compressible
        self._messages: deque[bytes] = deque()
        # How many messages may still come.
        self._messages_left = 1 if single else _UNLIMITED
        # The beginning of an incomplete message, including its prefix.
        self._partial_message: bytes | bytearray = b""
        # The length that `_partial_message` will have when complete, or PREFIX_BYTES while that is unknown.
        self._needed_bytes = PREFIX_BYTES
        # The size of the messages in `_messages`, plus their overhead. If the call has a single message, that
        # stays counted after it has been read.
        self._unread_bytes = 0
        # Received bytes that have not been returned to the peer's window, because too much is unread.
        self._withheld_bytes = 0

    def __len__(self) -> int:
        return len(self._messages)

    def receive(self, data: bytes) -> None:
        """Adds the stream's next bytes. Raises: BadMessage."""
        size = len(data)
        if self._partial_message:
            if len(self._partial_message) + size < self._needed_bytes:
                self._partial_message += data
                self._update_flow_control(size)
                return
            data = self._complete(data)
        at = 0
        end = len(data)
        while end - at >= PREFIX_BYTES:
            flag, length = PREFIX.unpack_from(data, at)
            if flag or length > self._bytes_max or not self._messages_left:
                self._check(flag, length)
            start = at + PREFIX_BYTES
            stop = start + length
            if stop > end:
                break
            self._add(flag, data[start:stop])
            at = stop
        if at < end:
            self._partial_message = bytearray(data[at:])
            self._needed_bytes = PREFIX_BYTES
            if end - at >= PREFIX_BYTES:
                self._needed_bytes += PREFIX.unpack_from(data, at)[1]
        self._update_flow_control(size)

    def _complete(self, data: bytes) -> bytes:
        """Completes the buffered message with `data`, and returns the bytes that remain to be parsed.

        If not even the message's prefix was complete, it returns all bytes, including the buffered ones.
        """
        part, self._partial_message = self._partial_message, b""
        if self._needed_bytes == PREFIX_BYTES:
            return b"".join((part, data))
        missing = self._needed_bytes - len(part)
        self._add(part[0], b"".join((memoryview(part)[PREFIX_BYTES:], memoryview(data)[:missing])))
        return data[missing:]

    def _add(self, flag: int, message: bytes) -> None:
        self._messages.append(_Compressed(message) if flag else message)
        self._unread_bytes += len(message) + _MESSAGE_OVERHEAD_BYTES
        self._messages_left -= 1

    def _check(self, flag: int, length: int) -> None:
        """Checks the prefix of a message that is too large, is one too many, or has a nonzero flag.

        Raises: BadMessage, unless the message is merely compressed, and the call allows that.
        """
        if length > self._bytes_max:
            raise too_large(length, self._bytes_max)
        if not self._messages_left:
            raise BadMessage(Code.UNIMPLEMENTED, "the method expects one message, but got several")
        if flag > 1:
            raise BadMessage(Code.INTERNAL, f"a message with the flag {flag}")
        if not self._compressible:
            raise BadMessage(Code.INTERNAL, "a compressed message in a call without grpc-encoding")

    def _update_flow_control(self, size: int) -> None:
        """Reopens the peer's window by `size` bytes, unless too much is unread, and counts the memory."""
        if self._unread_bytes > UNREAD_BYTES_MAX and not self._single:
            self._withheld_bytes += size
        elif not self._stream.remote_ended:
            self._sender.consumed(self._stream, size)
        buffered_bytes = self._unread_bytes + len(self._partial_message)
        if buffered_bytes > _UNCOUNTED_BYTES or self._stream.reader_bytes:
            self._account_memory(buffered_bytes)

    def _account_memory(self, size: int) -> None:
        if not self._sender.set_reader_bytes(self._stream, size):
            raise BadMessage(Code.RESOURCE_EXHAUSTED, "too much unread data from this caller")

    def end(self) -> None:
        """Checks, at the end of the stream, that no message is incomplete or missing. Raises: BadMessage."""
        if self._partial_message:
            raise BadMessage(Code.INTERNAL, "the last message is incomplete")
        if self._single and self._messages_left:
            raise BadMessage(Code.UNIMPLEMENTED, "the method expects one message, but got none")

    def take(self) -> bytes:
        """Removes and returns the oldest message, decompressed.

        Raises: BadMessage, or IndexError if empty.
        """
        message = self._messages.popleft()
        if type(message) is _Compressed:
            compressed = message
            message = decompressed(compressed, self._bytes_max)
            self._unread_bytes += len(message) - len(compressed)
            self._account_memory(self._unread_bytes + len(self._partial_message))
        # A call's single message counts as buffered until the call ends, because its handler still uses it.
        if not self._single:
            self._unread_bytes -= len(message) + _MESSAGE_OVERHEAD_BYTES
            if self._stream.reader_bytes:
                self._sender.set_reader_bytes(self._stream, self._unread_bytes + len(self._partial_message))
            if self._withheld_bytes and self._unread_bytes <= UNREAD_BYTES_MAX:
                withheld, self._withheld_bytes = self._withheld_bytes, 0
                self._sender.consumed(self._stream, withheld)
        return message
