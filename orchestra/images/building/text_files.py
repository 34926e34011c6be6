"""Reads the text files that control an image build, whether they are saved as UTF-8, UTF-16 or UTF-32.

These are ignore files (such as .dockerignore), Dockerfiles, Procfiles and pip's requirements files. On
Windows they are often in UTF-16.
"""

import codecs
import os
import re
from pathlib import Path
from typing import Final

from orchestra.images.building.images import BuildError
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable

_BYTES_MAX: Final = 16 << 20
_COMMENT: Final = re.compile(rb"(?:^|(?<=\s))#[^\r\n]*")


def lines_of(file: Path) -> list[str]:
    """Returns the lines of a file in UTF-8, UTF-16 or UTF-32.

    In a UTF-8 file, invalid bytes are tolerated in comments only. No other encoding is guessed: a misread
    pattern in an ignore file would match nothing, so a file with secrets could be copied into the image.

    Raises: BuildError, OSError.
    """
    if not file.is_file():
        why = f"it is a link to {os.readlink(file)}, which" if file.is_symlink() else "it"
        raise BuildError(f"cannot read {file}: {why} is not a file")
    if file.stat().st_size > _BYTES_MAX:
        raise BuildError(f"cannot read {file}: it is larger than {_BYTES_MAX >> 20} MiB")
    data = file.read_bytes()
    # Appending with `>>` can mix encodings: PowerShell appends UTF-16 even to a UTF-8 file, and other shells
    # append 8-bit text even to a UTF-16 file.
    mixed_error = BuildError(f"cannot read {file}: it is not text, or it mixes encodings; save it as UTF-8")
    # In little-endian UTF-16 a line ends with the bytes "\n\0". So if the last byte is "\n", the last line
    # is 8-bit text.
    if data.startswith(codecs.BOM_UTF16_LE) and data.endswith(b"\n"):
        raise mixed_error
    try:
        # Null bytes indicate UTF-16 or UTF-32.
        text = decode_text(data if b"\0" in data else _COMMENT.sub(_replace_invalid_bytes, data))
    except Unreadable as error:
        raise (
            mixed_error if b"\0" in data else BuildError(f"cannot read {file}: line {error.line}: {error}")
        ) from None
    if "\0" in text:
        raise mixed_error
    return text.removesuffix("\n").split("\n")


def _replace_invalid_bytes(comment: re.Match[bytes]) -> bytes:
    """Replaces each byte of a comment that is not UTF-8 with `?`."""
    # What looks like a comment may belong to a pattern of an ignore file, such as `notes #é.txt` in Latin-1.
    # That becomes `notes #?.txt`, which still matches the file, because `?` is a wildcard.
    return re.sub("[\udc80-\udcff]", "?", comment[0].decode(errors="surrogateescape")).encode()


def is_plain(file: Path) -> bool:
    """Returns whether a file is UTF-8 with LF line ends and no byte order mark, which any program can read.

    Raises: BuildError, OSError.
    """
    return "\n".join(lines_of(file)).encode() == file.read_bytes().removesuffix(b"\n")


def write_lines(file: Path, lines: list[str]) -> Path:
    """Writes lines as plain UTF-8, creating the folder if needed. Returns the path. Raises: OSError."""
    file.parent.mkdir(exist_ok=True)
    file.write_bytes("".join(f"{line}\n" for line in lines).encode())
    return file
