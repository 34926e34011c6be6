"""A helper program that downloads Python and its dependencies from a conda channel, for any architecture.

It runs with `python -m`, as a separate process for two reasons: the conda library py-rattler is installed on
demand into a folder outside the normal import path, and its threads cannot be cancelled.

Its arguments are those of `_download`, followed by folders to add to the import path.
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
    """Downloads the conda packages of Python and its dependencies into `folder`/packages.

    `subdir` is conda's name of the platform, such as "linux-64". `glibc` is the host's version of glibc, and
    `python` is the wanted version of Python, such as "3.13".
    """
    import rattler
    from rattler.package_streaming import download_to_path

    # conda's "virtual packages" describe the host to the solver. Its kernel version is assumed, not detected.
    virtual_packages = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", glibc), ("__linux", "5.3"), ("__unix", "0"))
    ]
    client = rattler.Client.default_client()
    records = await rattler.solve(
        [channel],
        # A build string such as `*_cp313` excludes Python's build without the GIL, which is `*_cp313t`.
        [f"python {python}.* *_cp{python.replace('.', '')}"],
        gateway=rattler.Gateway(cache_dir=Path(folder, "index"), client=client),
        platforms=[rattler.Subdir(subdir), "noarch"],
        virtual_packages=virtual_packages,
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

    # Hosts do not need the pure-Python packages that come with Python, such as pip.
    await asyncio.gather(*(fetch(each) for each in records if not each.noarch.python))


if __name__ == "__main__":
    sys.path += sys.argv[6:]
    # After a failure, the user sees the end of this program's output, so print only the exception.
    sys.tracebacklimit = 0
    asyncio.run(_download(*sys.argv[1:6]))
    # Skip the normal shutdown, because py-rattler's threads still run and could call into the interpreter.
    os._exit(0)
