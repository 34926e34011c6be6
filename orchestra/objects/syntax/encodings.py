"""Turns the bytes of a file that a user has written into text.

Only Unicode's encodings are read. Legacy ones cannot be told apart in a short file, and a wrong guess would
change a password, or let a pattern of .dockerignore miss a secret.
"""

import json
import re
from codecs import BOM_UTF16_LE

from orchestra.base.errors import UsageError
from orchestra.objects.syntax.tree import Unreadable

_LINE_END = re.compile("\r\n?")
# Concatenated files (`cat a.yaml b.yaml`) can have a byte-order mark at the start of each original file.
_BOM_AT_LINE_START = re.compile("^\ufeff+", re.MULTILINE)
_ADVICE = "save the file as UTF-8"


def decode_text(data: bytes) -> str:
    """Decodes UTF-8, UTF-16 or UTF-32, removes byte-order marks and turns line ends into `\\n`.

    Raises: Unreadable for anything else, with the line of the first wrong byte.
    """
    try:
        # YAML's specification has the same rule as JSON's: a byte-order mark, or else the first zero bytes.
        text = data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as problem:
        # The problem's `object` may lack the byte-order mark.
        offset = len(data) - len(problem.object) + problem.start
        before = problem.object[: problem.start].decode(problem.encoding, "ignore")
        name = problem.encoding.removesuffix("-le").removesuffix("-be").upper()
        raise Unreadable(
            before.count("\n") + 1,
            f"not {name}: byte 0x{data[offset]:02x} at offset {offset} is not valid: {_ADVICE}",
        ) from None
    # `>>` appends in the shell's encoding, whatever the file has, and the mixture may decode without an
    # error. UTF-16 in UTF-8 has NULs. A line of Windows' UTF-16 ends with a zero byte, and one of UTF-8 does
    # not.
    before, nul, _ = text.partition("\0")
    if nul or (data.startswith(BOM_UTF16_LE) and data.endswith(b"\n")):
        raise Unreadable(
            before.count("\n") + 1,
            f"not text, or it mixes encodings, as after `>>`: type this line again, and {_ADVICE}",
        )
    # Windows appends this end-of-file character (Ctrl-Z) when its `copy` command concatenates files.
    text = text.removesuffix("\x1a")
    if "\r" in text:
        text = _LINE_END.sub("\n", text)
    return _BOM_AT_LINE_START.sub("", text) if "\ufeff" in text else text


def decode_file(data: bytes, name: str) -> str:
    """Like `decode_text`, but raises a UsageError that names the file and the line."""
    try:
        return decode_text(data)
    except Unreadable as problem:
        raise UsageError(f"{name}:{problem.line}: {problem.message}") from None
