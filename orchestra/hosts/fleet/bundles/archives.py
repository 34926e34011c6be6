"""Writes the archives that travel to hosts."""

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

# Of each kind in the cache. More than a fleet has platforms, so that nothing goes while it is needed.
KEPT_MAX: Final = 16
# Bytecode names the time of its source. This one is in the past even for a Pi that has lost its clock.
_MTIME: Final = 1


@dataclass(frozen=True)
class Part:
    """A .tar.gz file, and the name of its folder on hosts. The same name means the same content."""

    name: str
    archive: Path


@dataclass(frozen=True)
class File:
    """twin: a file on this machine that may have the same content, and bytecode beside it."""

    name: str
    content: bytes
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
    entry.size, entry.mtime = len(content), _MTIME
    tar.addfile(entry, io.BytesIO(content))


def _bytecode(file: File) -> bytes:
    """The content of its .pyc file (PEP 552). Empty if it does not compile: importing it says why."""
    try:
        if file.twin and file.twin.is_file() and file.twin.read_bytes() == file.content:
            code = SourceFileLoader("twin", str(file.twin)).get_code("twin")
        else:
            code = compile(file.content, file.name, "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return b""
    return MAGIC_NUMBER + struct.pack("<III", 0, _MTIME, len(file.content)) + marshal.dumps(code)
