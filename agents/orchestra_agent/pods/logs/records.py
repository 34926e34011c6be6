"""Converts the records of a container's log file into the text that the container has printed.

A record is one line in the CRI log format: `<timestamp of 30 bytes> <stdout|stderr> <F|P> <text>`. So its
text always begins at byte 40. The tag F (full) ends a line of output, and P (partial) means that the line
continues in the next record. A chunk is a piece of the file that begins at the start of a record.

Every chunk that is read passes through this module, so the speed of `orchestra logs` depends on it.
"""

from collections.abc import Iterator, Sequence
from io import BytesIO

# The length of a record's header, the length of the timestamp in it, and the offset of its tag.
HEADER_BYTES = 40
TIMESTAMP_BYTES = 30
TAG_OFFSET = HEADER_BYTES - 2
_STREAM = slice(TIMESTAMP_BYTES + 1, TIMESTAMP_BYTES + 7)
_PARTIAL = ord("P")
_TEXT = slice(HEADER_BYTES, None)


def _lines(chunk: bytes) -> list[bytes]:
    # This is three times as fast as bytes.split().
    lines = BytesIO(chunk).readlines()
    return lines if chunk.endswith(b"\n") else lines[:-1]


def records_of(chunk: bytes) -> list[bytes]:
    """Returns the records in a chunk, with their newlines.

    It skips lines too short to be a record, which a power cut can leave, and a last line without a newline.
    """
    return [line for line in _lines(chunk) if len(line) > HEADER_BYTES]


def text_of(records: Sequence[bytes]) -> bytes:
    """Returns the text of the records. Raises: IndexError for a record that ends before its tag."""
    return b"".join(
        [each[_TEXT] if each[TAG_OFFSET] != _PARTIAL else each[HEADER_BYTES:-1] for each in records]
    )


def _all_text(chunk: bytes) -> bytes:
    """Returns the text of a chunk. For speed, it filters out too short lines only if `text_of` fails."""
    try:
        return text_of(_lines(chunk))
    except IndexError:
        return text_of(records_of(chunk))


def split_streams(chunk: bytes) -> tuple[bytes, bytes]:
    """Returns the text of a chunk's stdout records, and the text of its stderr records."""
    records = records_of(chunk)
    errors = [record for record in records if record[_STREAM] == b"stderr"]
    if not errors:
        return text_of(records), b""
    return text_of([record for record in records if record[_STREAM] != b"stderr"]), text_of(errors)


class Renderer:
    """Renders records as `orchestra logs` prints them.

    since: records before this timestamp are omitted; "" omits none.
    timestamps: whether each line begins with its timestamp.
    tty: whether to convert a terminal's line endings (CR LF) to LF.
    as_records: whether to only select the records, and leave them as they are.
    """

    def __init__(
        self, since: str = "", *, timestamps: bool = False, tty: bool = False, as_records: bool = False
    ) -> None:
        self._as_records = as_records
        self._since = since.encode()
        self._timestamps = timestamps
        self._tty = tty
        # Whether the last record was partial, so that the next record continues its line.
        self._in_line = False

    def render(self, chunk: bytes) -> bytes:
        """Returns the text of the next chunk, which must not end in the middle of a record."""
        if not (self._since or self._timestamps or self._tty or self._as_records):
            return _all_text(chunk)
        records = records_of(chunk)
        if self._since and records and records[0][:TIMESTAMP_BYTES] < self._since:
            records = [record for record in records if record[:TIMESTAMP_BYTES] >= self._since]
        if self._as_records:
            return b"".join(records)
        text = b"".join(self._with_timestamps(records)) if self._timestamps else text_of(records)
        return text.replace(b"\r\n", b"\n") if self._tty else text

    def _with_timestamps(self, records: Sequence[bytes]) -> Iterator[bytes]:
        for record in records:
            if not self._in_line:
                yield record[: TIMESTAMP_BYTES + 1]
            self._in_line = record[TAG_OFFSET] == _PARTIAL
            yield record[HEADER_BYTES:-1] if self._in_line else record[HEADER_BYTES:]
