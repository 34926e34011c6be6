"""Reads the ASN.1 elements of a certificate (DER, X.690), exactly as strictly as Go's crypto/x509 does.

Lengths and numbers must have their shortest form. Although DER forbids it, a field may be present with its
ASN.1 DEFAULT value. Extra elements at the end of a sequence are no error unless the caller checks for them.
"""

import re
from datetime import UTC, datetime, timedelta, timezone
from typing import Final

from orchestra.base.errors import OrchestraError

BOOLEAN: Final = 0x01
INTEGER: Final = 0x02
BIT_STRING: Final = 0x03
OCTET_STRING: Final = 0x04
OID: Final = 0x06
UTC_TIME: Final = 0x17
GENERALIZED_TIME: Final = 0x18
SEQUENCE: Final = 0x30
SET: Final = 0x31
# The tag byte of a context-specific field [n] is PRIMITIVE + n or CONSTRUCTED + n.
PRIMITIVE: Final = 0x80
CONSTRUCTED: Final = 0xA0
# A whole encoded NULL: its tag, and the length 0.
NULL_ELEMENT: Final = b"\x05\x00"

# A tag of one byte (Go supports no longer ones), and a length below 2**32 in its shortest form.
_HEADER: Final = re.compile(
    rb"(?s)[^\x1f\x3f\x5f\x7f\x9f\xbf\xdf\xff]"
    rb"(?:([\x00-\x7f])|\x81([\x80-\xff])|\x82([^\0].)|\x83([^\0]..)|\x84([^\0]...))"
)
# A number below 2**31 in base 128, without leading zeros. Only its last byte lacks the high bit.
_OID_NUMBER: Final = re.compile(rb"(?:[\x81-\x87][\x80-\xff]{3}|[\x81-\xff][\x80-\xff]{0,2})?[\x00-\x7f]")
# The groups are year, month, day, hour, minute and second, and then the sign, hours and minutes of the UTC
# offset. An offset of zero must be written as "Z", not as "+0000".
_TIMES: Final = {
    UTC_TIME: re.compile(rb"(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)?(?:Z|([+-])(?!0000)(\d\d)([0-5]\d))"),
    GENERALIZED_TIME: re.compile(
        rb"(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)(?:Z|([+-])(?!0000)(\d\d)([0-5]\d))"
    ),
}


class Malformed(OrchestraError):
    """A certificate cannot be parsed."""


class DerReader:
    """A cursor in a series of DER elements. `bool(reader)` is True while elements are left.

    `what` names the part of the certificate for error messages. `enter` and the methods that read raise
    `Malformed` for invalid data.
    """

    def __init__(self, data: bytes, what: str) -> None:
        self.data = data
        self._what = what
        self._offset = 0

    def __bool__(self) -> bool:
        return self._offset < len(self.data)

    def malformed(self) -> Malformed:
        """Returns the error for this part of the certificate."""
        return Malformed(f"x509: malformed {self._what}")

    def is_at(self, tag: int) -> bool:
        """Whether the next element has this tag."""
        return bool(self) and self.data[self._offset] == tag

    def read_any(self) -> tuple[int, bytes]:
        """Returns the tag and the contents of the next element."""
        header = _HEADER.match(self.data, self._offset)
        if header is None:
            raise self.malformed()
        self._offset = header.end() + int.from_bytes(b"".join(header.groups(b"")))
        if self._offset > len(self.data):
            raise self.malformed()
        return header[0][0], self.data[header.end() : self._offset]

    def read(self, tag: int) -> bytes:
        """Returns the contents of the next element, which must have this tag."""
        if not self.is_at(tag):
            raise self.malformed()
        return self.read_any()[1]

    def read_encoded(self) -> bytes:
        """Returns the next element with its tag and length."""
        start = self._offset
        self.read_any()
        return self.data[start : self._offset]

    def enter(self, tag: int = SEQUENCE, what: str = "") -> "DerReader":
        """Returns a reader for the elements inside the next one."""
        return DerReader(self.read(tag), what or self._what)

    def read_boolean(self) -> bool:
        contents = self.read(BOOLEAN)
        if contents not in (b"\x00", b"\xff"):
            raise self.malformed()
        return contents == b"\xff"

    def read_integer(self, tag: int = INTEGER) -> int:
        """Reads an INTEGER of any size."""
        contents = self.read(tag)
        is_padded = len(contents) > 1 and (contents[0], contents[1] & 0x80) in ((0, 0), (0xFF, 0x80))
        if not contents or is_padded:
            raise self.malformed()
        return int.from_bytes(contents, signed=True)

    def read_int64(self, tag: int = INTEGER) -> int:
        """Reads an INTEGER that fits into 64 bits."""
        number = self.read_integer(tag)
        if not -(2**63) <= number < 2**63:
            raise self.malformed()
        return number

    def read_bits(self) -> tuple[bytes, int]:
        """Reads a BIT STRING. Returns its bytes, and how many bits of the last one are padding."""
        contents = self.read(BIT_STRING)
        if not contents:
            raise self.malformed()
        padding = contents[0]
        bits = contents[1:]
        if padding > 7 or (padding and (not bits or bits[-1] & (2**padding - 1))):
            raise self.malformed()
        return bits, padding

    def read_aligned_bits(self) -> bytes:
        """Reads a BIT STRING, and shifts its unused bits out to the right, as Go's `RightAlign` does."""
        bits, padding = self.read_bits()
        return (int.from_bytes(bits) >> padding).to_bytes(len(bits))

    def read_oid(self) -> str:
        """Reads an OBJECT IDENTIFIER whose numbers fit into 31 bits, and returns its dotted form."""
        contents = self.read(OID)
        encoded = _OID_NUMBER.findall(contents)
        if not encoded or b"".join(encoded) != contents:
            raise self.malformed()
        numbers = [sum(byte % 128 * 128**place for place, byte in enumerate(each[::-1])) for each in encoded]
        # The first two components X.Y are encoded as the one number 40 * X + Y, where X is at most 2.
        first = min(numbers[0] // 40, 2)
        return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))

    def read_time(self) -> datetime:
        """Reads a UTCTime or a GeneralizedTime."""
        tag, contents = self.read_any()
        found = _TIMES[tag].fullmatch(contents) if tag in _TIMES else None
        if found is None:
            raise self.malformed()
        year, month, day, hour, minute, second = (int(each or 0) for each in found.groups()[:6])
        if tag == UTC_TIME:
            year += 2000 if year < 50 else 1900
        try:
            zone = UTC
            if found[7]:
                offset = timedelta(hours=int(found[8]), minutes=int(found[9]))
                zone = timezone(offset if found[7] == b"+" else -offset)
            # Go accepts the year 0, but `datetime` does not. The year 4 replaces it: both are leap years, so
            # the same dates are valid, and both are long past.
            return datetime(year or 4, month, day, hour, minute, second, tzinfo=zone)
        except ValueError:
            raise self.malformed() from None
