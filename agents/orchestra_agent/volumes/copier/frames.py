"""Sends and receives the frames of trees_v1.proto, each with its length before it, on byte streams."""

import stat
from typing import IO, Any, Final

from google.protobuf.message import DecodeError

from orchestra.base.errors import OrchestraError
from orchestra.pb.trees_v1_pb2 import Entry, Frame

# The largest frame. It is enough for the hashes of a file of 2.6 TiB.
FRAME_BYTES_MAX: Final = 1 << 30


class Interrupted(OrchestraError):
    """The other side has closed the stream. It reports the reason itself."""

    def __init__(self) -> None:
        super().__init__("the copy was interrupted")


class Frames:
    """One end of the conversation between a sender and a receiver. Its methods block."""

    def __init__(self, reader: IO[bytes], writer: IO[bytes]) -> None:
        self._reader = reader
        self._writer = writer

    def send(self, **fields: Any) -> None:
        """Sends a frame with these fields. It may wait in a buffer until a frame with `end` is sent."""
        data = Frame(**fields).SerializeToString()
        self._writer.write(len(data).to_bytes(4) + data)
        if "end" in fields:
            self._writer.flush()

    def receive(self) -> Frame:
        """Reads the next frame. Raises: OrchestraError if it is damaged or too long, or the stream ends."""
        length = int.from_bytes(self._read(4))
        if length > FRAME_BYTES_MAX:
            raise OrchestraError(f"the other node has sent a message of {length} bytes, which is too long")
        try:
            return Frame.FromString(self._read(length))
        except DecodeError:
            raise OrchestraError("the other node has sent a damaged message") from None

    def recording(self) -> "Frames":
        """Returns this end for a sender whose frames go into a backup, where no receiver answers."""
        return _Recording(self._reader, self._writer)

    def replaying(self) -> "Frames":
        """Returns this end for a receiver whose frames come from a backup, where no sender listens."""
        return _Replaying(self._reader, self._writer)

    def _read(self, count: int) -> bytes:
        data = self._reader.read(count)
        if len(data) < count:
            raise Interrupted
        return data


class _Recording(Frames):
    """Answers a sender as a receiver with an empty folder would."""

    def __init__(self, reader: IO[bytes], writer: IO[bytes]) -> None:
        super().__init__(reader, writer)
        self._answers = [Frame(entry=Entry(mode=stat.S_IFDIR)), Frame(end="")]

    def send(self, **fields: Any) -> None:
        super().send(**fields)
        if "end" in fields:
            self._answers.append(Frame(**fields))

    def receive(self) -> Frame:
        return self._answers.pop(0)


class _Replaying(Frames):
    """Gives a receiver the recorded frames, and drops its answers."""

    def send(self, **fields: Any) -> None:
        pass
