"""A Python from conda-forge, for hosts whose own is missing or too old."""

import asyncio
import importlib.util
import io
import os
import re
import sys
import tarfile
from pathlib import Path
from typing import Final

from orchestra.aio.python_programs import run_pip, run_python
from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import processor
from orchestra.hosts.fleet.bundles.archives import KEPT_MAX, Part, short_hash
from orchestra.hosts.fleet.bundles.platform import Platform, dotted
from orchestra.hosts.fleet.bundles.releases import PARTS
from orchestra.images.workplace import Workplace

OLDEST: Final = (3, 11)
BROUGHT: Final = (3, 13)
_CHANNEL: Final = "https://conda.anaconda.org/conda-forge"
_SUBDIRS: Final = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
_RATTLER: Final = "py-rattler>=0.30,<0.31"
_FETCH_S: Final = 900
_KEPT: Final = re.compile(r"bin/python[\d.]*$|(lib|ssl|share/licenses)/")
# The program has libpython linked in. ICU serves sqlite alone.
_LEFT_OUT: Final = re.compile(
    r"\.a$|^lib/(terminfo|pkgconfig|cmake|(lib)?(i?tcl|tk|tdbc|sqlite)|libpython|libicu)"
    r"|/(idlelib|tkinter|ensurepip|__pycache__)(/|$)|(^|/)\.\./"
)


def can_bring(arch: str, libc: str, libc_version: tuple[int, ...]) -> bool:
    # conda's Python lacks os.memfd_create, so Orchestra calls glibc's function, which came with 2.27.
    return arch in _SUBDIRS and libc == "glibc" and libc_version >= (2, 27)


async def python_for(platform: Platform, version: str, place: Workplace) -> Part:
    """Returns an archive with a Python for the platform, and downloads it unless it is cached.

    `version` is Orchestra's version. It is part of the cache key, so that a new Orchestra gets Python's
    latest fixes.

    Raises: OrchestraError, OSError.
    """
    channel = os.environ.get("ORCHESTRA_CONDA_CHANNEL") or _CHANNEL
    name = f"python-{short_hash((platform, version, channel))}"
    archive = place.cached("pythons", name)
    if not archive.exists():
        place.say(f"downloading {platform}")
        folder = place.new_path()
        made = place.new_path()
        await _fetch(channel, platform, folder, place)
        await asyncio.to_thread(_pack, folder / "packages", f"{PARTS}/{name}", made)
        place.keep(made, archive, KEPT_MAX)
    return Part(name, archive)


async def _fetch(channel: str, platform: Platform, folder: Path, place: Workplace) -> None:
    words = [channel, _SUBDIRS[platform.arch], dotted(platform.libc_version), dotted(platform.python)]
    words += [str(folder), *await _rattler(place)]
    try:
        async with asyncio.timeout(_FETCH_S):
            failure = await run_python("-m", "orchestra.hosts.fleet.bundles.conda", *words)
    except TimeoutError:
        failure = f"it takes more than {_FETCH_S // 60} minutes"
    if failure:
        raise OrchestraError(
            f"cannot download {platform}: install Python {dotted(OLDEST)} or newer on the host, or name a "
            f"mirror of conda-forge in ORCHESTRA_CONDA_CHANNEL\n{failure}"
        )


async def _rattler(place: Workplace) -> list[str]:
    """Makes py-rattler available, and returns the folders to add to the import path for it.

    It is installed into the cache on demand, because it is larger than all other libraries and few users need
    it.
    """
    if importlib.util.find_spec("rattler"):
        return []
    folder = place.cached("rattler", (_RATTLER, sys.version, processor()))
    if not folder.exists():
        made = place.new_path()
        words = "--only-binary=:all:", f"--target={made}", _RATTLER
        if failure := await run_pip("install", *words, needed_by="a Python for hosts"):
            raise OrchestraError(f"pip cannot install py-rattler, which downloads a Python:\n{failure}")
        place.keep(made, folder, 2)
    return [str(folder)]


def _pack(packages: Path, prefix: str, archive: Path) -> None:
    """Packs what hosts need of conda's packages. `prefix` is the path at which they will have it."""
    from orchestra.hosts.fleet.bundles.conda_packages import DAMAGE, files_of

    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for package in sorted(packages.iterdir()):
            try:
                for entry, content in files_of(package, prefix, _is_for_hosts):
                    entry.uid = 0
                    entry.gid = 0
                    entry.uname = ""
                    entry.gname = ""
                    entry.pax_headers = {}
                    entry.mode = 0o755 if entry.mode & 0o100 else 0o644
                    tar.addfile(entry, io.BytesIO(content))
            except DAMAGE as error:
                raise OrchestraError(f"conda's package {package.name} cannot be used: {error}") from error


def _is_for_hosts(name: str) -> bool:
    return bool(_KEPT.match(name)) and not _LEFT_OUT.search(name)
