"""Reads the files of conda's packages as they are to be on a host.

They never touch this computer's disk, which may know no links or modes, and may ignore the case of names.
Source: conda's documentation, "Package specification".
"""

import json
import re
import shlex
import sys
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

# What reading a damaged package raises, besides OSError.
DAMAGE = (
    tarfile.TarError,
    zipfile.BadZipFile,
    zstd.ZstdError,
    EOFError,
    ValueError,
    LookupError,
    RuntimeError,
)
_OLD_PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"


def files_of(
    package: Path, prefix: str, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yields the wanted files and links of a package with their content, for an installation at `prefix`."""
    placeholders = _placeholders(package)
    for entry, content in _entries(package, "pkg-", is_wanted):
        if entry.isreg() and entry.name in placeholders:
            placeholder, is_binary = placeholders[entry.name]
            content = relocated(content, placeholder.encode(), prefix.encode(), is_binary=is_binary)
            entry.size = len(content)
        yield entry, content


def relocated(content: bytes, placeholder: bytes, prefix: bytes, *, is_binary: bool) -> bytes:
    """Writes the real prefix into a file. In a binary, each string is padded to its former length."""
    if not is_binary:
        return content.replace(placeholder, prefix)
    if len(prefix) > len(placeholder):
        raise ValueError(f"a program has no room for the path {prefix.decode()}")
    return re.sub(
        re.escape(placeholder) + rb"[^\0]*",
        lambda found: found[0].replace(placeholder, prefix).ljust(len(found[0]), b"\0"),
        content,
    )


def _placeholders(package: Path) -> dict[str, tuple[str, bool]]:
    """Returns, for each file that names the prefix, what stands for it and whether the file is a binary."""
    lists = ("info/paths.json", "info/has_prefix")
    paths, has_prefix = map(
        {each.name: data for each, data in _entries(package, "info-", lists.__contains__)}.get, lists
    )
    if paths:
        return {
            each["_path"]: (each["prefix_placeholder"], each.get("file_mode") == "binary")
            for each in json.loads(paths)["paths"]
            if each.get("prefix_placeholder")
        }
    lines = [shlex.split(line) for line in (has_prefix or b"").decode().splitlines() if line.strip()]
    return {
        words[-1]: (words[0], words[1] == "binary") if len(words) == 3 else (_OLD_PLACEHOLDER, False)
        for words in lines
    }


def _entries(
    package: Path, part: str, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yields entries of a .tar.bz2 package, or of that archive in a .conda whose name starts with `part`."""
    if package.suffix != ".conda":
        with tarfile.open(package, "r|bz2") as tar:
            yield from _wanted(tar, is_wanted)
        return
    with zipfile.ZipFile(package) as outer:
        (name,) = (each for each in outer.namelist() if each.startswith(part))
        with outer.open(name) as packed, zstd.open(packed) as plain, tarfile.open(None, "r|", plain) as tar:
            yield from _wanted(tar, is_wanted)


def _wanted(
    tar: tarfile.TarFile, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    for entry in tar:
        if is_wanted(entry.name):
            file = tar.extractfile(entry) if entry.isreg() else None
            yield entry, file.read() if file else b""
