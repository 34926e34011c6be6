"""A program that downloads a conda channel's Python and what it needs, for any processor.

It is a process of its own because py-rattler may be in the cache only, and its threads cannot be cancelled.
"""

import asyncio
import hashlib
import os
import shutil
import sys
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import url2pathname


async def _download(channel: str, subdir: str, glibc: str, python: str, folder: str) -> None:
    """Downloads the packages of a Python from a conda channel into the subfolder `packages` of `folder`."""
    import rattler
    from rattler.package_streaming import download_to_path

    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", glibc), ("__linux", "5.3"), ("__unix", "0"))
    ]
    client = rattler.Client.default_client()
    records = await rattler.solve(
        [channel],
        # The build without the global lock ends in "t", and needs other wheels.
        [f"python {python}.* *_cp{python.replace('.', '')}"],
        gateway=rattler.Gateway(cache_dir=Path(folder, "index"), client=client),
        platforms=[rattler.Subdir(subdir), "noarch"],
        virtual_packages=system,
    )
    Path(folder, "packages").mkdir(parents=True)

    async def fetch(record: rattler.RepoDataRecord) -> None:
        url = urlsplit(record.url)
        path = Path(folder, "packages", Path(record.file_name).name)
        if url.scheme == "file":
            shutil.copyfile(url2pathname(url.path), path)
        else:
            await download_to_path(client, record.url, path)
        if record.sha256 and hashlib.sha256(path.read_bytes()).digest() != record.sha256:
            raise ValueError(f"{record.file_name} has another checksum than the channel's index says")

    # Packages of Python code for any platform, such as pip, are of no use to hosts.
    await asyncio.gather(*(fetch(each) for each in records if not each.noarch.python))


if __name__ == "__main__":
    sys.path += sys.argv[6:]
    sys.tracebacklimit = 0
    asyncio.run(_download(*sys.argv[1:6]))
    # py-rattler's threads are still there, and must not call into a Python that is shutting down.
    os._exit(0)
