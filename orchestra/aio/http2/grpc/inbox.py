"""The messages of one direction of a call, from the data that arrives to the reader who takes them."""

from collections import deque
from typing import Final

from orchestra.aio.http2.grpc.messages import (
    PREFIX,
    PREFIX_BYTES,
    BadMessage,
    decompressed,
    too_large,
)
from orchestra.aio.http2.grpc.status import Code
from orchestra.aio.http2.sending import Sender
from orchestra.aio.http2.stream import Stream

# Unread bytes beyond which the sender's window stays shut.
UNREAD_BYTES_MAX: Final = 1 << 18
# More messages than any stream has.
_MANY: Final = 1 << 62
# What an unread message costs beside its bytes: a stream of empty ones is bounded too.
_MESSAGE_OVERHEAD_BYTES: Final = 64
# Calls that keep less are not counted one by one: together they are small.
_UNCOUNTED_BYTES: Final = 4096


def only_message(data: bytes, bytes_max: int) -> bytes | None:
    """The message of a small request that is one piece of data, as most are; None if it needs an Inbox."""
    if PREFIX_BYTES <= len(data) <= _UNCOUNTED_BYTES:
        flag, length = PREFIX.unpack_from(data)
        if not flag and length == len(data) - PREFIX_BYTES <= bytes_max:
            return data[PREFIX_BYTES:]
    return None


class _Packed(bytes):
    """A message that is compressed until somebody reads it: it may become a thousand times as large."""


class Inbox:
    """Cuts a stream's data into messages and keeps them until they are read.

    single: the call has one message in this direction. compressible: the sender has named an encoding.
    Bound: one message of bytes_max, and UNREAD_BYTES_MAX with the stream's window.
    """

    __slots__ = (
        "_bytes_max",
        "_compressible",
        "_held",
        "_left",
        "_messages",
        "_need",
        "_part",
        "_sender",
        "_single",
        "_stream",
        "_unread",
    )  # fmt: skip

    def __init__(
        self, sender: Sender, stream: Stream, bytes_max: int, *, single: bool, compressible: bool
    ) -> None:
        self._sender = sender
        self._stream = stream
        self._bytes_max = bytes_max
        self._single = single
        self._compressible = compressible
        self._messages: deque[bytes] = deque()
        # How many messages may still come.
        self._left = 1 if single else _MANY
        # The beginning of the next message, and the size that it needs to have.
        self._part: bytes | bytearray = b""
        self._need = PREFIX_BYTES
        self._unread = 0
        # Data that the sender's window has not got back.
        self._held = 0

    def __len__(self) -> int:
        return len(self._messages)

    def receive(self, data: bytes) -> None:
        """Takes the stream's next bytes. Raises: BadMessage."""
        size = len(data)
        if self._part:
            if len(self._part) + size < self._need:
                self._part += data
                self._account(size)
                return
            data = self._complete(data)
        at = 0
        end = len(data)
        while end - at >= PREFIX_BYTES:
            flag, length = PREFIX.unpack_from(data, at)
            if flag or length > self._bytes_max or not self._left:
                self._check(flag, length)
            start = at + PREFIX_BYTES
            stop = start + length
            if stop > end:
                break
            self._add(flag, data[start:stop])
            at = stop
        if at < end:
            self._part = bytearray(data[at:])
            self._need = PREFIX_BYTES
            if end - at >= PREFIX_BYTES:
                self._need += PREFIX.unpack_from(data, at)[1]
        self._account(size)

    def _complete(self, data: bytes) -> bytes:
        """Adds the message that has begun earlier, or joins what is less than its size; returns the rest."""
        part, self._part = self._part, b""
        if self._need == PREFIX_BYTES:
            return b"".join((part, data))
        missing = self._need - len(part)
        self._add(part[0], b"".join((memoryview(part)[PREFIX_BYTES:], memoryview(data)[:missing])))
        return data[missing:]

    def _add(self, flag: int, message: bytes) -> None:
        self._messages.append(_Packed(message) if flag else message)
        self._unread += len(message) + _MESSAGE_OVERHEAD_BYTES
        self._left -= 1

    def _check(self, flag: int, length: int) -> None:
        if length > self._bytes_max:
            raise too_large(length, self._bytes_max)
        if not self._left:
            raise BadMessage(Code.UNIMPLEMENTED, "several messages where the method has one")
        if flag > 1:
            raise BadMessage(Code.INTERNAL, f"a message with the flag {flag}")
        if not self._compressible:
            raise BadMessage(Code.INTERNAL, "a compressed message in a call without grpc-encoding")

    def _account(self, size: int) -> None:
        """Opens the sender's window again, unless too much waits already."""
        if self._unread > UNREAD_BYTES_MAX and not self._single:
            self._held += size
        elif not self._stream.remote_ended:
            self._sender.consumed(self._stream, size)
        kept = self._unread + len(self._part)
        if kept > _UNCOUNTED_BYTES or self._stream.kept:
            self._keep(kept)

    def _keep(self, size: int) -> None:
        if not self._sender.keep(self._stream, size):
            raise BadMessage(Code.RESOURCE_EXHAUSTED, "too much unread data of this caller")

    def end(self) -> None:
        """Checks that nothing is missing at the end of the data. Raises: BadMessage."""
        if self._part:
            raise BadMessage(Code.INTERNAL, "the last message is incomplete")
        if self._single and self._left:
            raise BadMessage(Code.UNIMPLEMENTED, "no message where the method has one")

    def take(self) -> bytes:
        """The next message. Raises: BadMessage, IndexError."""
        message = self._messages.popleft()
        if type(message) is _Packed:
            packed, message = message, decompressed(message, self._bytes_max)
            self._unread += len(message) - len(packed)
            self._keep(self._unread + len(self._part))
        if not self._single:
            # A single message counts until its call ends: the handler works with it.
            self._unread -= len(message) + _MESSAGE_OVERHEAD_BYTES
            if self._stream.kept:
                self._sender.keep(self._stream, self._unread + len(self._part))
            if self._held and self._unread <= UNREAD_BYTES_MAX:
                held, self._held = self._held, 0
                self._sender.consumed(self._stream, held)
        return message
