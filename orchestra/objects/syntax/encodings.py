"""Decodes manifests and other text files that users write, in the encodings that common editors use.

That includes the UTF-16, byte-order marks and line endings of Windows.
"""

import codecs
import re

from orchestra.objects.syntax.tree import Unreadable

# Byte-order marks. That of UTF-32-LE begins with that of UTF-16-LE, so it must be tested first.
_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
# Without a byte-order mark, the zero bytes of the first character reveal the encoding, because a text file
# contains no NUL character.
_ZERO_BYTE_PATTERNS = (
    (re.compile(rb"\0\0\0[^\0]"), "utf-32-be"),
    (re.compile(rb"[^\0]\0\0\0"), "utf-32-le"),
    (re.compile(rb"\0[^\0]"), "utf-16-be"),
    (re.compile(rb"[^\0]\0"), "utf-16-le"),
)
_LINE_END = re.compile("\r\n?")
# Concatenated files (`cat a.yaml b.yaml`) can have a byte-order mark at the start of each original file.
_BOM_AT_LINE_START = re.compile("^\ufeff+", re.MULTILINE)


def decode_text(data: bytes) -> str:
    """Decodes UTF-8, UTF-16 or UTF-32, removes byte-order marks and turns line ends into `\\n`.

    Raises: Unreadable for other encodings, with the line of the first invalid byte.
    """
    encoding = _detect_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as problem:
        line = data[: problem.start].decode(encoding, "ignore").count("\n") + 1
        # For example, "UTF-16" for "utf-16-le".
        name = encoding.removesuffix("-le").removesuffix("-be").upper()
        raise Unreadable(
            line,
            f"not {name}: byte 0x{data[problem.start]:02x} at offset "
            f"{problem.start} is not valid: save the file as UTF-8",
        ) from None
    # Windows appends this end-of-file character (Ctrl-Z) when its `copy` command concatenates files.
    text = text.removesuffix("\x1a")
    if "\r" in text:
        text = _LINE_END.sub("\n", text)
    return _BOM_AT_LINE_START.sub("", text) if "\ufeff" in text else text


def _detect_encoding(data: bytes) -> str:
    for mark, encoding in _BYTE_ORDER_MARKS:
        if data.startswith(mark):
            return encoding
    for zeros, encoding in _ZERO_BYTE_PATTERNS:
        if zeros.match(data):
            return encoding
    return "utf-8"
