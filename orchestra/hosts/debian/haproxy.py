"""Packs Debian's HAProxy with its libraries and its loader, so that it runs on any distribution."""

import asyncio
import hashlib
import io
import re
import tarfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.base.system.haproxy import PROGRAM
from orchestra.hosts.debian.archive import Archive, download
from orchestra.hosts.debian.packages import files_of
from orchestra.images.workplace import Workplace

# The name of every packed HAProxy begins with this.
PREFIX: Final = "haproxy-"
# Debian's names of processors, by Linux's.
ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "armhf"}
_FRESH_S: Final = 24 * 3600
# base-files has the texts of the licences to which the other packages refer.
_PACKAGES: Final = ("haproxy", "base-files")
_CONTENTS: Final = "licenses/packages.txt"
# Where the wanted files of packages go. A process gets the loader's name, which `top` and `ss` show.
_PLACES: Final = {
    r"usr/sbin/haproxy": "libexec/haproxy",
    r"usr/lib/[\w-]+-linux-\w+/ld-[\w.-]+": "lib/haproxy",
    r"usr/lib/[\w-]+-linux-\w+/(lib[\w.+-]+\.so[\d.]*)": r"lib/\1",
    r"usr/share/doc/(\w[\w.+-]*)/copyright": r"licenses/\1",
    r"usr/share/common-licenses/(\w[\w.-]*\d|Artistic|BSD)": r"licenses/common/\1",
}
# At a reload HAProxy runs its argv[0] again, which is this script. It starts no other process, because a
# shell that waits for one would also collect the proxy's workers.
_SCRIPT: Final = b"""#!/bin/sh
cd -P "${0%/*}/.." || exit
own=$PWD
cd "$OLDPWD" 2>/dev/null
OPENSSL_CONF=/dev/null exec "$own/lib/haproxy" --inhibit-cache --library-path "$own/lib" --argv0 "$0" \\
    "$own/libexec/haproxy" "$@"
"""


class Packed(NamedTuple):
    """A .tar.gz file with HAProxy, and the name of its folder. The same name means the same content."""

    name: str
    archive: Path


def cached_haproxy(arch: str, place: Workplace, archive: Archive) -> Packed | None:
    """Returns the HAProxy that was packed last for a processor, however old it is. Raises: OSError."""
    path = _path(arch, place, archive)
    try:
        with tarfile.open(path, "r|gz") as tar:
            contents = (first := tar.next()) and tar.extractfile(first)
            return Packed(_name(contents.read()), path) if contents else None
    except (FileNotFoundError, tarfile.TarError):
        return None


async def newest_haproxy(arch: str, place: Workplace, archive: Archive) -> Packed:
    """Returns Debian's newest HAProxy for a processor. The archive is asked at most once a day.

    Raises: OrchestraError, OSError.
    """
    if arch not in ARCHITECTURES:
        raise OrchestraError(f"Orchestra brings none for {arch}")
    known = cached_haproxy(arch, place, archive)
    path = _path(arch, place, archive)
    if known and 0 <= time.time() - path.stat().st_mtime < _FRESH_S:
        return known
    if not known:
        place.say(f"downloading HAProxy for {arch} from Debian's archive (20 MB)")
    found = await archive.find(_PACKAGES, ARCHITECTURES[arch], place)
    lines = [f"{each.name} {each.version} {each.sha256}\n" for each in found]
    contents = "".join(["These packages of Debian 13 have their sources at sources.debian.org.\n", *lines])
    name = _name(contents.encode())
    if known and known.name == name:
        path.touch()
        return known
    debs = {each.name: await download([each.url], each.size, each.sha256, place) for each in found}
    made = place.new_path()
    await asyncio.to_thread(_pack, contents.encode(), debs, made)
    path.parent.mkdir(parents=True, exist_ok=True)
    made.replace(path)
    return Packed(name, path)


def unpack(packed: Packed, folder: Path) -> None:
    """Writes the files of a packed HAProxy into a folder. Raises: OSError."""
    with tarfile.open(packed.archive, "r|gz") as tar:
        for entry in tar:
            if file := tar.extractfile(entry):
                (folder / entry.name).parent.mkdir(parents=True, exist_ok=True)
                (folder / entry.name).write_bytes(file.read())
                (folder / entry.name).chmod(entry.mode)
    # The proxy may run as another user.
    for each in (folder, *filter(Path.is_dir, folder.rglob("*"))):
        each.chmod(0o755)


def _path(arch: str, place: Workplace, archive: Archive) -> Path:
    # `cached` renews the time of the folder. That of the file says when the archive was asked.
    return place.cached("haproxies", (arch, archive.url, _SCRIPT, _PLACES)) / "haproxy.tar.gz"


def _name(contents: bytes) -> str:
    return PREFIX + hashlib.sha256(contents + _SCRIPT + ascii(_PLACES).encode()).hexdigest()[:12]


def _pack(contents: bytes, debs: Mapping[str, bytes], archive: Path) -> None:
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for name, content in ((_CONTENTS, contents), (PROGRAM, _SCRIPT), *_files(debs)):
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mtime = 1
            entry.mode = 0o644 if name.startswith("licenses/") else 0o755
            tar.addfile(entry, io.BytesIO(content))


def _files(debs: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    for name, deb in debs.items():
        try:
            yield from ((_place_of(path), content) for path, content in files_of(deb, _place_of))
        except (ValueError, tarfile.TarError) as error:
            raise OrchestraError(f"Debian's package {name} cannot be read: {error}") from error


def _place_of(path: str) -> str:
    matches = ((re.fullmatch(pattern, path), place) for pattern, place in _PLACES.items())
    return next((found.expand(place) for found, place in matches if found), "")
