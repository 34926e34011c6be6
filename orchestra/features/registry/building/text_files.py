"""Reads the text files that control an image build: ignore files, Dockerfiles, Procfiles and requirements."""

import os
from pathlib import Path
from typing import Final

from orchestra.images.trees import BuildError
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable

_BYTES_MAX: Final = 16 << 20


def lines_of(file: Path) -> list[str]:
    """Returns the lines of a text file. Raises: BuildError, OSError."""
    if not file.is_file():
        why = f"it is a link to {os.readlink(file)}, which" if file.is_symlink() else "it"
        raise BuildError(f"cannot read {file}: {why} is not a file")
    if file.stat().st_size > _BYTES_MAX:
        raise BuildError(f"cannot read {file}: it is larger than {_BYTES_MAX >> 20} MiB")
    try:
        return decode_text(file.read_bytes()).removesuffix("\n").split("\n")
    except Unreadable as error:
        raise BuildError(f"cannot read {file}: line {error.line}: {error}") from None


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
