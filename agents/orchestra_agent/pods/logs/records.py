"""Turns log records into text, a chunk at a time.

Every record is `<30 bytes of time> <stdout|stderr> <F|P> <text>`, so its text always begins at byte 40. `P`:
the line continues in the next record. The speed of `orchestra logs` depends on this module.
"""

from collections.abc import Iterator, Sequence
from io import BytesIO

# Length of a record's header and of the time in it; offset of its F or P.
HEADER = 40
STAMP = 30
TAG_AT = HEADER - 2
_STREAM = slice(STAMP + 1, STAMP + 7)
_PARTIAL = ord("P")
_TEXT = slice(HEADER, None)


def _lines(chunk: bytes) -> list[bytes]:
    # Three times as fast as split(), which looks at one byte at a time.
    lines = BytesIO(chunk).readlines()
    return lines if chunk.endswith(b"\n") else lines[:-1]


def records_of(chunk: bytes) -> list[bytes]:
    """The complete records in a chunk, with their line ends. A power cut may have left an incomplete one."""
    return [line for line in _lines(chunk) if len(line) > HEADER]


def text_of(records: Sequence[bytes]) -> bytes:
    """The text of the records. Raises: IndexError for one that ends before its tag."""
    return b"".join([each[_TEXT] if each[TAG_AT] != _PARTIAL else each[HEADER:-1] for each in records])


def _all_text(chunk: bytes) -> bytes:
    """The text of a chunk. Incomplete records are rare, so it looks for them only when it meets one."""
    try:
        return text_of(_lines(chunk))
    except IndexError:
        return text_of(records_of(chunk))


def split_streams(chunk: bytes) -> tuple[bytes, bytes]:
    """(text on stdout, text on stderr)."""
    records = records_of(chunk)
    errors = [record for record in records if record[_STREAM] == b"stderr"]
    if not errors:
        return text_of(records), b""
    return text_of([record for record in records if record[_STREAM] != b"stderr"]), text_of(errors)


class Renderer:
    """Renders records as `orchestra logs` prints them.

    since: leaves out records before this time, "" for none. timestamps: puts the time before each line.
    tty: turns a terminal's line ends (CR LF) into LF.
    """

    def __init__(self, since: str = "", *, timestamps: bool = False, tty: bool = False) -> None:
        self._since = since.encode()
        self._timestamps = timestamps
        self._tty = tty
        self._in_line = False

    def render(self, chunk: bytes) -> bytes:
        """The text of complete records."""
        if not (self._since or self._timestamps or self._tty):
            return _all_text(chunk)
        records = records_of(chunk)
        if self._since and records and records[0][:STAMP] < self._since:
            records = [record for record in records if record[:STAMP] >= self._since]
        text = b"".join(self._stamped(records)) if self._timestamps else text_of(records)
        return text.replace(b"\r\n", b"\n") if self._tty else text

    def _stamped(self, records: Sequence[bytes]) -> Iterator[bytes]:
        for record in records:
            if not self._in_line:
                yield record[: STAMP + 1]
            self._in_line = record[TAG_AT] == _PARTIAL
            yield record[HEADER:-1] if self._in_line else record[HEADER:]
