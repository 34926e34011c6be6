"""Supplies the locked Python as a part for hosts."""

import asyncio
import sys
import tarfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.bundles.archives import CACHED_ARCHIVES_MAX, BundlePart, short_hash
from orchestra.hosts.fleet.bundles.releases import LOCKED_PYTHON_PREFIX, PARTS
from orchestra.images.workspace import BuildWorkspace
from orchestra.locked.conda import PACKAGES_FOLDER, CondaPackage, DownloadError, download

# The oldest version of Python that Orchestra runs on.
OLDEST_PYTHON: Final = (3, 11)
_DOWNLOAD_SECONDS: Final = 900


async def locked_python(packages: Sequence[CondaPackage], arch: str, workspace: BuildWorkspace) -> BundlePart:
    """Returns an archive of the Python that consists of these packages. Raises: OrchestraError, OSError."""
    name = f"{LOCKED_PYTHON_PREFIX}{short_hash([each.sha256 for each in packages])}"
    archive = workspace.cache_path("pythons", name)
    if archive.exists():
        return BundlePart(name, archive)
    path_on_hosts = f"{PARTS}/{name}"
    scratch_path = workspace.new_path()
    if sys.base_prefix == path_on_hosts:
        # This is an installed node, which can pass on its own Python without a network.
        await asyncio.to_thread(_pack_folder, path_on_hosts, scratch_path)
    else:
        from orchestra.locked.conda_packages import pack_python

        folder = workspace.new_path()
        # `orchestra/bootstrap.py` may have downloaded the packages, to run this process.
        copies = Path(sys.base_prefix, PACKAGES_FOLDER)
        if not (copies / packages[0].file_name).exists():
            workspace.report(f"downloading Python for {arch}")
        try:
            async with asyncio.timeout(_DOWNLOAD_SECONDS):
                await in_daemon_thread(partial(download, packages, folder, copies))
            await asyncio.to_thread(pack_python, folder, path_on_hosts, scratch_path)
        except TimeoutError:
            raise OrchestraError(f"its download takes over {_DOWNLOAD_SECONDS // 60} minutes") from None
        except (DownloadError, ValueError) as error:
            raise OrchestraError(str(error)) from error
    workspace.add_to_cache(scratch_path, archive, count_max=CACHED_ARCHIVES_MAX)
    return BundlePart(name, archive)


def _pack_folder(folder: str, archive: Path) -> None:
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        tar.add(folder, arcname=".")
