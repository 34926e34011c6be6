"""Writes the .tar.gz archives in which `orchestra fleet` sends Orchestra and its libraries to hosts.

The archives include bytecode if the host has the same Python version as this computer, so that a slow host
need not compile the sources.
"""

import hashlib
import io
import marshal
import struct
import sys
import tarfile
from collections.abc import Iterable
from dataclasses import dataclass
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path, PurePosixPath
from typing import Final

# The modules that build archives cache them on this computer: at most this many each of Orchestra's code, of
# its libraries, and of Python interpreters. That is more than the number of platforms among one cluster's
# hosts, so no archive is evicted while it is needed.
CACHED_ARCHIVES_MAX: Final = 16
# The modification time of every packed file, in Unix seconds. It is also written into each .pyc header, since
# Python ignores a .pyc file whose header has another time than the source file. The value is 1 so that no
# file is dated in the future, even on a host whose clock was reset to 1970.
_MTIME: Final = 1


@dataclass(frozen=True)
class BundlePart:
    """A .tar.gz file to send to hosts, and the name of the folder that it is unpacked into there.

    The name contains a hash, so equal names mean equal content.
    """

    name: str
    archive: Path


@dataclass(frozen=True)
class PackedFile:
    """A file to be packed into an archive."""

    # Its path within the archive.
    name: str
    content: bytes
    # A file on this computer that may have the same content. If so, that file's cached bytecode is reused.
    local_copy: Path | None = None


def short_hash(key: object) -> str:
    """Returns the first twelve hex digits of the SHA-256 hash of `ascii(key)`."""
    return hashlib.sha256(ascii(key).encode()).hexdigest()[:12]


def pack(archive: Path, files: Iterable[PackedFile], with_bytecode: bool) -> None:
    """Writes the files into a .tar.gz archive, and with `with_bytecode` also a .pyc file for each module."""
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for file in files:
            _add(tar, file.name, file.content)
            if not (with_bytecode and file.name.endswith(".py")):
                continue
            if code := _bytecode(file):
                path = PurePosixPath(file.name)
                name = path.parent / "__pycache__" / f"{path.stem}.{sys.implementation.cache_tag}.pyc"
                _add(tar, str(name), code)


def _add(tar: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mtime = _MTIME
    tar.addfile(entry, io.BytesIO(content))


def _bytecode(file: PackedFile) -> bytes:
    """Returns the content of the .pyc file (PEP 552) for a source file.

    The result is empty if the source does not compile. Importing it on the host then reports the error.
    """
    try:
        if file.local_copy and file.local_copy.is_file() and file.local_copy.read_bytes() == file.content:
            # The loader needs a module name, but any name will do.
            code = SourceFileLoader("packed", str(file.local_copy)).get_code("packed")
        else:
            code = compile(file.content, file.name, "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return b""
    flags = 0
    return MAGIC_NUMBER + struct.pack("<III", flags, _MTIME, len(file.content)) + marshal.dumps(code)
