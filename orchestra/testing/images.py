"""Loads a locally built image into a test cluster, so that no node asks a registry for it."""

import asyncio
import os
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from orchestra.images.archives import is_layout
from orchestra.images.oci.references import parse_reference
from orchestra.testing.errors import ClusterError
from orchestra.testing.running import RunningCluster

_ENGINES: Final = ("docker", "podman")
_SECONDS: Final = 1800.0
# The name under which a build passes through the cluster registry, which has no names with a host.
_BUILD: Final = "orchestra-test-build:latest"


async def load_image(cluster: RunningCluster, source: str | os.PathLike[str], name: str) -> None:
    """Stores an image, and has every node pull it.

    The cluster registry takes names without a host, and the image cache all others.
    """
    path = Path(source).absolute()
    with tempfile.TemporaryDirectory(dir=cluster.folder) as folder:
        archive = Path(folder, "image.tar")
        if not path.exists():
            await _save_local_image(os.fspath(source), archive)
            path = archive
            name = name or os.fspath(source)
        if name and not parse_reference(name).host:
            await cluster.run(["push", str(path), name], seconds=_SECONDS)
            cluster.pushed_images.add(str(parse_reference(name).qualified()))
            names = [name]
        elif is_layout(path) or (path.is_file() and tarfile.is_tarfile(path)):
            names = await cluster.cleaner.load_images(path, name)
        elif name:
            await cluster.run(["push", str(path), _BUILD], seconds=_SECONDS)
            await cluster.run(["image", "save", _BUILD, "-o", str(archive)], seconds=_SECONDS)
            names = await cluster.cleaner.load_images(archive, name)
        else:
            raise ValueError(f'give the image of {source} a name, such as "web:1"')
    hidden = cluster.pushed_images.intersection(names)
    if hidden and not name:
        raise ClusterError(f"an earlier image hides {min(hidden)}: pass its name, as the manifests spell it")
    nodes = [f"--node={each}" for each in cluster.daemons.agents if not cluster.faults.of(each)]
    if nodes:
        await cluster.run(["image", "pull", *names, *nodes], seconds=_SECONDS)


async def _save_local_image(name: str, archive: Path) -> None:
    problems = []
    for engine in filter(shutil.which, _ENGINES):
        process = await asyncio.create_subprocess_exec(
            engine, "save", "-o", archive, "--", name,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE,
        )  # fmt: skip
        _, error = await process.communicate()
        if not process.returncode:
            return
        archive.unlink(missing_ok=True)
        problems.append(f"{engine}: {error.decode(errors='replace').strip()}")
    why = "; ".join(problems) or "neither is installed"
    raise ClusterError(f"{name} is no file or folder, and no image of docker or podman ({why})")
