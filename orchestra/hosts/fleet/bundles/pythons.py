"""Downloads and repacks a Python from conda-forge, for hosts whose own Python is missing or too old.

The parameter `platform` has the hosts' architecture and C library, and the version of Python to download.
"""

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
from orchestra.base.system.portability import cpu_architecture
from orchestra.hosts.fleet.bundles.archives import CACHED_ARCHIVES_MAX, BundlePart, short_hash
from orchestra.hosts.fleet.bundles.platform import HostPlatform, format_version
from orchestra.hosts.fleet.bundles.releases import PARTS
from orchestra.images.workspace import BuildWorkspace

# The oldest version of Python that Orchestra runs on, and the version to download.
OLDEST_PYTHON: Final = (3, 11)
DOWNLOADED_PYTHON: Final = (3, 13)
_CHANNEL: Final = "https://conda.anaconda.org/conda-forge"
# conda's name of the platform, by architecture.
_SUBDIRS: Final = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
# The library that resolves and downloads conda packages.
_RATTLER: Final = "py-rattler>=0.30,<0.31"
_DOWNLOAD_SECONDS: Final = 900
# A file of a package is packed if it matches the first of these patterns and not the second.
_INCLUDED: Final = re.compile(r"bin/python[\d.]*$|(lib|ssl|share/licenses)/")
# libpython is not needed, because the executable is linked statically with it. ICU is needed only by sqlite,
# which is left out too.
_EXCLUDED: Final = re.compile(
    r"\.a$|^lib/(terminfo|pkgconfig|cmake|(lib)?(i?tcl|tk|tdbc|sqlite)|libpython|libicu)"
    r"|/(idlelib|tkinter|ensurepip|__pycache__)(/|$)|(^|/)\.\./"
)


def can_download_python(arch: str, libc: str, libc_version: tuple[int, ...]) -> bool:
    """Whether conda-forge has a Python that can run Orchestra with this architecture and C library."""
    # conda's Python lacks os.memfd_create, so Orchestra calls glibc's function, which was added in 2.27.
    return arch in _SUBDIRS and libc == "glibc" and libc_version >= (2, 27)


async def python_for(platform: HostPlatform, version: str, workspace: BuildWorkspace) -> BundlePart:
    """Returns an archive with a Python for the platform, and downloads it unless it is cached.

    `version` is Orchestra's version. It is part of the cache key, so that a new Orchestra gets Python's
    latest fixes.

    Raises: OrchestraError, OSError.
    """
    channel = os.environ.get("ORCHESTRA_CONDA_CHANNEL") or _CHANNEL
    name = f"python-{short_hash((platform, version, channel))}"
    archive = workspace.cache_path("pythons", name)
    if not archive.exists():
        workspace.report(f"downloading {platform}")
        folder = workspace.new_path()
        scratch_path = workspace.new_path()
        await _fetch(channel, platform, folder, workspace)
        path_on_hosts = f"{PARTS}/{name}"
        await asyncio.to_thread(_pack, folder / "packages", path_on_hosts, scratch_path)
        workspace.add_to_cache(scratch_path, archive, count_max=CACHED_ARCHIVES_MAX)
    return BundlePart(name, archive)


async def _fetch(channel: str, platform: HostPlatform, folder: Path, workspace: BuildWorkspace) -> None:
    """Downloads the conda packages into `folder`/packages, by running `conda.py` in a subprocess."""
    arguments = [
        channel,
        _SUBDIRS[platform.arch],
        format_version(platform.libc_version),
        format_version(platform.python),
    ]
    arguments += [str(folder), *await _ensure_rattler(workspace)]
    try:
        async with asyncio.timeout(_DOWNLOAD_SECONDS):
            failure = await run_python("-m", "orchestra.hosts.fleet.bundles.conda", *arguments)
    except TimeoutError:
        failure = f"it takes more than {_DOWNLOAD_SECONDS // 60} minutes"
    if failure:
        raise OrchestraError(
            f"cannot download {platform}: install Python {format_version(OLDEST_PYTHON)} or newer "
            f"on the host, or name a mirror of conda-forge in ORCHESTRA_CONDA_CHANNEL\n{failure}"
        )


async def _ensure_rattler(workspace: BuildWorkspace) -> list[str]:
    """Makes py-rattler available, and returns the folders to add to the import path for it.

    It is installed into the cache on demand, because it is larger than all other libraries that Orchestra
    uses, and few users need it.
    """
    if importlib.util.find_spec("rattler"):
        return []
    folder = workspace.cache_path("rattler", (_RATTLER, sys.version, cpu_architecture()))
    if not folder.exists():
        scratch_path = workspace.new_path()
        arguments = "--only-binary=:all:", f"--target={scratch_path}", _RATTLER
        if failure := await run_pip("install", *arguments, needed_by="a Python for hosts"):
            raise OrchestraError(f"pip cannot install py-rattler, which downloads a Python:\n{failure}")
        workspace.add_to_cache(scratch_path, folder, count_max=2)
    return [str(folder)]


def _pack(packages: Path, prefix: str, archive: Path) -> None:
    """Packs the needed files of the conda packages that are in the folder `packages`.

    `prefix` is the path of the unpacked archive on hosts. It replaces the placeholder that conda packages
    have for their installation path.
    """
    from orchestra.hosts.fleet.bundles.conda_packages import CORRUPTION_ERRORS, files_of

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
            except CORRUPTION_ERRORS as error:
                raise OrchestraError(f"conda's package {package.name} cannot be used: {error}") from error


def _is_for_hosts(name: str) -> bool:
    return bool(_INCLUDED.match(name)) and not _EXCLUDED.search(name)
