"""Repacks the conda packages of the locked Python for the folder where it will be installed.

A conda package contains a "placeholder" wherever a file has to name the installation's path, its "prefix".
Source: conda's documentation, "Package specification".

The files are never unpacked on the user's computer, whose file system (on Windows, for example) may lose
symbolic links and permission bits, or confuse two names that differ only in case.
"""

from __future__ import annotations

import io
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

# The exceptions that reading a damaged package may raise, besides OSError.
CORRUPTION_ERRORS = (
    tarfile.TarError,
    zipfile.BadZipFile,
    zstd.ZstdError,
    EOFError,
    ValueError,
    LookupError,
    RuntimeError,
)
# The placeholder of old packages that do not name their own.
_OLD_PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"
# A file of a package is packed if it matches the first of these patterns and not the second.
_INCLUDED = re.compile(r"bin/python[\d.]*$|(lib|ssl|share/licenses)/")
_EXCLUDED = re.compile(r"\.a$|^lib/(terminfo|pkgconfig|cmake)|/(idlelib|tkinter|__pycache__)(/|$)|(^|/)\.\./")


def pack_python(packages: Path, prefix: str, archive: Path) -> None:
    """Packs the needed files of all packages in a folder as a .tar.gz, to be unpacked at `prefix`.

    Raises: ValueError if a package is damaged, OSError.
    """
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for package in sorted(packages.iterdir()):
            try:
                for entry, content in files_of(package, prefix, _is_needed):
                    entry.uid = 0
                    entry.gid = 0
                    entry.uname = ""
                    entry.gname = ""
                    entry.pax_headers = {}
                    entry.mode = 0o755 if entry.mode & 0o100 else 0o644
                    tar.addfile(entry, io.BytesIO(content))
            except CORRUPTION_ERRORS as error:
                raise ValueError(f"conda's package {package.name} cannot be used: {error}") from error


def _is_needed(name: str) -> bool:
    return bool(_INCLUDED.match(name)) and not _EXCLUDED.search(name)


def files_of(
    package: Path, prefix: str, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yields the wanted files and links of a package with their content, for an installation at `prefix`."""
    placeholders = _placeholders(package)
    for entry, content in _entries(package, part="pkg-", is_wanted=is_wanted):
        if entry.isreg() and entry.name in placeholders:
            placeholder, is_binary = placeholders[entry.name]
            content = relocated(content, placeholder.encode(), prefix.encode(), is_binary=is_binary)
            entry.size = len(content)
        yield entry, content


def relocated(content: bytes, placeholder: bytes, prefix: bytes, *, is_binary: bool) -> bytes:
    """Replaces the placeholder by the prefix. In a binary, each C string is padded to its former length."""
    if not is_binary:
        return content.replace(placeholder, prefix)
    if len(prefix) > len(placeholder):
        raise ValueError(f"a program has no room for the path {prefix.decode()}")
    return re.sub(
        re.escape(placeholder) + rb"[^\0]*",
        lambda match: match[0].replace(placeholder, prefix).ljust(len(match[0]), b"\0"),
        content,
    )


def _placeholders(package: Path) -> dict[str, tuple[str, bool]]:
    """Returns {path: (placeholder, whether the file is a binary)} for the files that have a placeholder."""
    wanted = ("info/paths.json", "info/has_prefix")
    entries = _entries(package, part="info-", is_wanted=lambda name: name in wanted)
    metadata = {entry.name: data for entry, data in entries}
    paths = metadata.get("info/paths.json")
    has_prefix = metadata.get("info/has_prefix")
    if paths:
        return {
            each["_path"]: (each["prefix_placeholder"], each.get("file_mode") == "binary")
            for each in json.loads(paths)["paths"]
            if each.get("prefix_placeholder")
        }
    # Older packages have only has_prefix, in which a line is either `PLACEHOLDER MODE PATH` or `PATH`.
    lines = [shlex.split(line) for line in (has_prefix or b"").decode().splitlines() if line.strip()]
    return {
        words[-1]: (words[0], words[1] == "binary") if len(words) == 3 else (_OLD_PLACEHOLDER, False)
        for words in lines
    }


def _entries(
    package: Path, part: str, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yields the wanted entries of a package with their content.

    A .conda package is a zip file with two tar archives, and `part` selects one: "pkg-" for the files, or
    "info-" for the metadata. An older .tar.bz2 package has both in one archive.
    """
    if package.suffix != ".conda":
        with tarfile.open(package, "r|bz2") as tar:
            yield from _read_wanted(tar, is_wanted)
        return
    with zipfile.ZipFile(package) as outer:
        (name,) = (each for each in outer.namelist() if each.startswith(part))
        with (
            outer.open(name) as packed,
            zstd.open(packed) as decompressed,
            tarfile.open(mode="r|", fileobj=decompressed) as tar,
        ):
            yield from _read_wanted(tar, is_wanted)


def _read_wanted(
    tar: tarfile.TarFile, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    for entry in tar:
        if is_wanted(entry.name):
            file = tar.extractfile(entry) if entry.isreg() else None
            yield entry, file.read() if file else b""
