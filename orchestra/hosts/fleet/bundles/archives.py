"""Writes the .tar.gz archives that are sent to hosts.

They include bytecode where the host can run it, so that a slow host need not compile the sources.
"""

import hashlib
import io
import marshal
import struct
import sys
import tarfile
from collections.abc import Iterable
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path, PurePosixPath
from typing import Final

from orchestra.base.records import dataclass

# The cache keeps this many archives of each kind. That is more than a fleet has platforms, so no archive is
# evicted while it is needed.
KEPT_MAX: Final = 16
# The modification time of every packed file, which a .pyc file records for its source. It lies in the past
# even for a Raspberry Pi that has lost its clock.
_MTIME: Final = 1


@dataclass(frozen=True)
class Part:
    """A .tar.gz file, and the name of its folder on hosts. The same name means the same content."""

    name: str
    archive: Path


@dataclass(frozen=True)
class File:
    """A file to be packed into an archive."""

    name: str
    content: bytes
    # A file on this machine that may have the same content. If it has, its cached bytecode is reused.
    twin: Path | None = None


def short_hash(key: object) -> str:
    return hashlib.sha256(ascii(key).encode()).hexdigest()[:12]


def pack(archive: Path, files: Iterable[File], with_bytecode: bool) -> None:
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for file in files:
            _add(tar, file.name, file.content)
            if with_bytecode and file.name.endswith(".py") and (code := _bytecode(file)):
                path = PurePosixPath(file.name)
                name = path.parent / "__pycache__" / f"{path.stem}.{sys.implementation.cache_tag}.pyc"
                _add(tar, str(name), code)


def _add(tar: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mtime = _MTIME
    tar.addfile(entry, io.BytesIO(content))


def _bytecode(file: File) -> bytes:
    """Returns the content of the .pyc file (PEP 552) for a source file.

    The result is empty if the source does not compile. Importing it on the host then reports the error.
    """
    try:
        if file.twin and file.twin.is_file() and file.twin.read_bytes() == file.content:
            code = SourceFileLoader("twin", str(file.twin)).get_code("twin")
        else:
            code = compile(file.content, file.name, "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return b""
    return MAGIC_NUMBER + struct.pack("<III", 0, _MTIME, len(file.content)) + marshal.dumps(code)
