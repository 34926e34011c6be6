"""A program that installs a conda channel's Python into a folder, for any processor.

It is a process of its own because py-rattler may be in the cache only, and its threads cannot be cancelled.
"""

import asyncio
import os
import sys
from pathlib import Path


async def _install(channel: str, subdir: str, glibc: str, python: str, folder: str, prefix: str) -> None:
    """Installs Python from a conda channel into the subfolder `python` of `folder`.

    `prefix` is the path at which hosts will have it, which conda writes into the installed files.
    """
    import rattler

    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", glibc), ("__linux", "5.3"), ("__unix", "0"))
    ]
    platform = rattler.Subdir(subdir)
    records = await rattler.solve(
        [channel],
        # The build without the global lock ends in "t", and needs other wheels.
        [f"python {python}.* *_cp{python.replace('.', '')}"],
        gateway=rattler.Gateway(cache_dir=Path(folder, "index")),
        platforms=[platform, "noarch"],
        virtual_packages=system,
    )
    await rattler.install(
        records,
        Path(folder, "python"),
        cache_dir=Path(folder, "packages"),
        platform=platform,
        execute_link_scripts=False,
        show_progress=False,
        alternative_target_prefix=prefix,
    )


if __name__ == "__main__":
    sys.path += sys.argv[7:]
    sys.tracebacklimit = 0
    asyncio.run(_install(*sys.argv[1:7]))
    # py-rattler's threads are still there, and must not call into a Python that is shutting down.
    os._exit(0)
