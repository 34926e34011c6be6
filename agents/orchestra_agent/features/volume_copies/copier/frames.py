"""The transport between `sender.py` and `receiver.py`, which copy the files of a volume incrementally.

They exchange `Frame` messages of trees_v1.proto over a pair of byte streams. Each message is preceded by its
length, as four bytes in big-endian order. A frame with the field `end` ends one side's turn to send.

First the receiver lists what it already has, with one `Entry` for each path. Then the sender sends the
differences, and its checksum of the files as the value of `end`. The receiver answers with its own checksum.
"""

import stat
from typing import IO, Any, Final

from orchestra.base.errors import OrchestraError
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.trees_v1_pb2 import Entry, Frame

# An Entry has a hash of each block of its file, and reaches this limit for a file of 2.6 TiB.
FRAME_BYTES_MAX: Final = 1 << 30


class Interrupted(OrchestraError):
    """The peer has closed the stream in the middle of a copy. This side does not learn why."""

    def __init__(self) -> None:
        super().__init__("the copy was interrupted")


class FrameStream:
    """The sender's or the receiver's connection to its peer. Its methods block."""

    def __init__(self, reader: IO[bytes], writer: IO[bytes]) -> None:
        self._reader = reader
        self._writer = writer

    def send(self, **fields: Any) -> None:
        """Sends a frame with these fields. The output is buffered, and flushed by a frame with `end`."""
        data = Frame(**fields).SerializeToString()
        self._writer.write(len(data).to_bytes(4) + data)
        if "end" in fields:
            self._writer.flush()

    def send_bytes(self, message: bytes) -> None:
        """Sends and flushes an encoded message of another type."""
        self._writer.write(len(message).to_bytes(4))
        self._writer.write(message)
        self._writer.flush()

    def receive_bytes(self) -> bytes:
        """Reads the next encoded message. Raises: OrchestraError if it is too long, or the stream ends."""
        length = int.from_bytes(self._read(4))
        if length > FRAME_BYTES_MAX:
            raise OrchestraError(f"the other node has sent a message of {length} bytes, which is too long")
        return self._read(length)

    def receive(self) -> Frame:
        """Reads the next frame. Raises: OrchestraError if it is damaged or too long, or the stream ends."""
        try:
            return Frame.FromString(self.receive_bytes())
        except PARSE_ERRORS:
            raise OrchestraError("the other node has sent a damaged message") from None

    def recording(self) -> "FrameStream":
        """Returns a stream for a sender that writes a backup, and so has no receiver to answer it."""
        return _Recording(self._reader, self._writer)

    def replaying(self) -> "FrameStream":
        """Returns a stream for a receiver that reads a backup, and so has no sender to read its answers."""
        return _Replaying(self._reader, self._writer)

    def _read(self, count: int) -> bytes:
        data = self._reader.read(count)
        if len(data) < count:
            raise Interrupted
        return data


class _Recording(FrameStream):
    """Writes the sender's frames, and simulates the answers of a receiver that has an empty folder."""

    def __init__(self, reader: IO[bytes], writer: IO[bytes]) -> None:
        super().__init__(reader, writer)
        # The listing of an empty folder: an Entry for the folder itself, and an `end` without a checksum.
        self._answers = [Frame(entry=Entry(mode=stat.S_IFDIR)), Frame(end="")]

    def send(self, **fields: Any) -> None:
        super().send(**fields)
        if "end" in fields:
            # Answer with the sender's own checksum, as a receiver with a correct copy would.
            self._answers.append(Frame(**fields))

    def receive(self) -> Frame:
        return self._answers.pop(0)


class _Replaying(FrameStream):
    """Gives a receiver the recorded frames, and drops its answers."""

    def send(self, **fields: Any) -> None:
        pass
