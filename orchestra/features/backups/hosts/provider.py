"""Supplies restic: the locked package of conda-forge, or Debian's where there is none or it is out of reach.

`python -m orchestra.features.backups.hosts.provider FOLDER` unpacks it on this machine.
"""

import asyncio
import io
import sys
import tarfile
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.base.system.host_programs import RESTIC_LINK
from orchestra.base.system.portability import cpu_architecture, local_libc
from orchestra.features.backups.hosts.debian import RESTIC
from orchestra.features.backups.restic.locating import BUNDLE_EXECUTABLE_PATH, OWN_FOLDERS
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.debian.programs import PackedProgram, newest_program, unpack
from orchestra.images.workspace import BuildWorkspace, open_workspace
from orchestra.locked import RESTIC_FILE, read_own
from orchestra.locked.conda import PACKAGES_FOLDER, CondaPackage, DownloadError, download, packages_for

_Packed = TypeVar("_Packed")


async def locked_or_debians(
    package: CondaPackage | None,
    locked: Callable[[CondaPackage], Awaitable[_Packed]],
    debians: Callable[[], Awaitable[_Packed]],
) -> _Packed:
    """Some networks have a mirror only of Debian. Raises: OrchestraError, with the reasons of both."""
    if package is None:
        return await debians()
    try:
        return await locked(package)
    except OrchestraError as first:
        try:
            return await debians()
        except OrchestraError as second:
            raise OrchestraError(f"{first}; {second}") from second


def locked_package(arch: str, libc: str) -> CondaPackage | None:
    """conda-forge's program needs glibc's loader, whereas Debian's is packed with its own."""
    packages = packages_for(read_own(RESTIC_FILE), arch)
    return packages[0] if packages and libc.startswith("glibc") else None


async def locked_restic(package: CondaPackage, workspace: BuildWorkspace) -> PackedProgram:
    """Returns an archive with the program, and with its package for other machines.

    Raises: OrchestraError, OSError.
    """
    name = f"{RESTIC_LINK}-{package.sha256[:12]}"
    archive = workspace.cache_path("programs", name) / "restic.tar.gz"
    if not archive.exists():
        folder = workspace.new_path()
        # A checkout and an installed node pass on their own, without a network.
        copies = next(
            filter(Path.exists, (Path(own, RESTIC_LINK, PACKAGES_FOLDER) for own in OWN_FOLDERS)), None
        )
        try:
            await in_daemon_thread(partial(download, [package], folder, copies))
        except DownloadError as error:
            raise OrchestraError(str(error)) from error
        scratch_file = workspace.new_path()
        await asyncio.to_thread(_pack, folder / package.file_name, scratch_file)
        archive.parent.mkdir(parents=True, exist_ok=True)
        scratch_file.replace(archive)
    return PackedProgram(name, archive)


def _pack(package: Path, archive: Path) -> None:
    from orchestra.locked.conda_packages import files_of

    wanted = files_of(package, "", lambda name: name == BUNDLE_EXECUTABLE_PATH or "/licenses/" in name)
    files = {entry.name: content for entry, content in wanted if entry.isreg()}
    files[f"{PACKAGES_FOLDER}/{package.name}"] = package.read_bytes()
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mtime = 1
            entry.mode = 0o755 if name == BUNDLE_EXECUTABLE_PATH else 0o644
            tar.addfile(entry, io.BytesIO(content))


async def install(folder: Path) -> None:
    """Several processes may do this at once, while others run restic. Raises: OrchestraError, OSError."""
    libc = local_libc()
    if not libc:
        raise OrchestraError("Orchestra brings it only for Linux")
    with open_workspace(lambda _: None) as workspace:
        packed = await locked_or_debians(
            locked_package(cpu_architecture(), libc),
            partial(locked_restic, workspace=workspace),
            partial(newest_program, RESTIC, cpu_architecture(), workspace, DebianArchive()),
        )
    await asyncio.to_thread(_unpack_atomically, packed, folder)


def _unpack_atomically(packed: PackedProgram, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        unpack(packed, Path(scratch))
        files = [each.relative_to(scratch) for each in Path(scratch).rglob("*") if each.is_file()]
        # The program appears last, when all that it needs is there.
        for file in sorted(files, key=Path(BUNDLE_EXECUTABLE_PATH).__eq__):
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            Path(scratch, file).replace(folder / file)


if __name__ == "__main__":
    try:
        asyncio.run(install(Path(sys.argv[1])))
    except (OrchestraError, OSError) as failure:
        sys.exit(str(failure))
