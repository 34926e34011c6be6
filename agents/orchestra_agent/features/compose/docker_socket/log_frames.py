"""Converts the chunks of a container's log to the body of Docker's /containers/ID/logs. It does no I/O."""

import struct
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from orchestra.pb.api_v1_logs_pb2 import LogChunk
from orchestra_agent.pods.logs.records import HEADER_BYTES, TAG_OFFSET, TIMESTAMP_BYTES, records_of

STDOUT: Final = 1
STDERR: Final = 2
# The stream, and the length of the data.
_FRAME_HEADER: Final = struct.Struct(">BxxxI")


class _Piece(NamedTuple):
    """A line, or a part of a long one."""

    timestamp: bytes
    stream: int
    text: bytes


class LogFramer:
    """Writes a frame for each line, or plain text if the container has a terminal.

    until: the timestamp after which the log ends, or "".
    """

    def __init__(self, streams: Collection[int], until: str, *, timestamps: bool, tty: bool) -> None:
        self._streams = streams
        self._until = until.encode()
        self._timestamps = timestamps
        self._tty = tty
        # The streams whose last line has not ended yet.
        self._in_line: set[int] = set()
        # Whether a line after `until` has come.
        self.has_ended = False

    def render(self, chunk: LogChunk) -> bytes:
        parts = []
        for timestamp, stream, text in _pieces(chunk):
            if self._until and timestamp > self._until:
                self.has_ended = True
                break
            if stream not in self._streams:
                continue
            has_timestamp = self._timestamps and timestamp and stream not in self._in_line
            data = b"%b %b" % (timestamp, text) if has_timestamp else text
            if text.endswith(b"\n"):
                self._in_line.discard(stream)
            else:
                self._in_line.add(stream)
            parts.append(data if self._tty else _FRAME_HEADER.pack(stream, len(data)) + data)
        return b"".join(parts)


def _pieces(chunk: LogChunk) -> Iterator[_Piece]:
    for record in records_of(chunk.data):
        stream = STDERR if record.startswith(b"stderr", TIMESTAMP_BYTES + 1) else STDOUT
        is_partial = record.startswith(b"P", TAG_OFFSET)
        yield _Piece(record[:TIMESTAMP_BYTES], stream, record[HEADER_BYTES : -1 if is_partial else None])
