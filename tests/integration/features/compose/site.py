"""A cluster with a registry, and folders in which a test types `orchestra compose` commands.

A test file makes one `Site` for all of its tests:

    @pytest_asyncio.fixture(scope="module", loop_scope="module")
    async def site(tmp_path_factory):
        async with open_site(tmp_path_factory.mktemp("site")) as opened:
            yield opened
"""

import asyncio
import contextlib
import io
import os
import shlex
import sys
import textwrap
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from orchestra.cli.main import run
from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from tests.images import Registry, busybox, registry
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.integration.netns_cluster import ORCHESTRA
from tests.waiting import DEADLINE_SECONDS


class Said(NamedTuple):
    """The standard output and the standard error of a command."""

    out: str
    err: str


class Folder:
    """The folder of one project, whose name is the folder's."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def write(self, name: str, text: str) -> None:
        file = self.path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(textwrap.dedent(text).lstrip("\n"), encoding="utf-8")

    async def type(self, line: str, *, code: int = 0) -> Said:
        """Runs `orchestra LINE` here. It runs in this process, which saves the time of its imports."""
        out = io.StringIO()
        err = io.StringIO()
        with contextlib.chdir(self.path):
            async with asyncio.timeout(2 * DEADLINE_SECONDS):
                found = await run([PATIENT_COMMAND, *shlex.split(line)], out=out, err=err)
        print(f"$ orchestra {line}\n{err.getvalue()}{out.getvalue()}", end="")
        assert found == code, err.getvalue() + out.getvalue()
        return Said(out.getvalue(), err.getvalue())

    @contextlib.asynccontextmanager
    async def start(
        self, line: str, seconds: float = 2 * DEADLINE_SECONDS, **streams: Any
    ) -> AsyncIterator[asyncio.subprocess.Process]:
        """Runs `orchestra LINE` as a process, for signals and standard input. Its stderr goes to its stdout."""
        pipes = {
            "stdin": asyncio.subprocess.PIPE,
            "stdout": asyncio.subprocess.PIPE,
            "stderr": asyncio.subprocess.STDOUT,
        }
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-P",
            "-c",
            ORCHESTRA,
            PATIENT_COMMAND,
            *shlex.split(line),
            cwd=self.path,
            **pipes | streams,
        )
        try:
            async with asyncio.timeout(seconds):
                yield process
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()


class Site(NamedTuple):
    """A cluster whose nodes pull from `registry` in place of Docker Hub. It has the image `busybox`."""

    root: Path
    cluster: LocalCluster
    client: Client
    registry: Registry

    def project(self, name: str, compose_file: str, files: Mapping[str, str] | None = None) -> Folder:
        """Makes a folder with a compose.yaml and further files."""
        folder = Folder(self.root / name)
        for file, text in {"compose.yaml": compose_file, **(files or {})}.items():
            folder.write(file, text)
        return folder


@contextlib.asynccontextmanager
async def open_site(root: Path, nodes: int = 1) -> AsyncIterator[Site]:
    """Starts a registry and a cluster, and points the command line at them."""
    (root / "registry").mkdir()
    (root / "storage.conf").write_text(
        f'[storage]\ndriver = "vfs"\ngraphroot = "{root}/builder/images"\nrunroot = "{root}/builder/run"\n'
    )
    with registry(root / "registry") as images, pytest.MonkeyPatch.context() as patch:
        (root / "registries.conf").write_text(
            'unqualified-search-registries = ["docker.io"]\n'
            f'[[registry]]\nprefix = "docker.io"\nlocation = "{images.address}"\ninsecure = true\n'
        )
        images.push("library/busybox:latest", [busybox()], {"Cmd": ["sh"]})
        async with cluster_of(nodes, agent_flags=[f"--registries={images.mirrors}"], keep=False) as (
            cluster,
            client,
        ):
            patch.setenv("ORCHESTRA_SERVER", cluster.server)
            patch.setenv("XDG_CACHE_HOME", os.fspath(root / "cache"))
            # Builds, and the search for images that no registry has, use only this private store. They never
            # ask a Docker daemon of the machine.
            patch.setenv("ORCHESTRA_BUILDER", "buildah")
            patch.setenv("CONTAINERS_STORAGE_CONF", os.fspath(root / "storage.conf"))
            patch.setenv("CONTAINERS_REGISTRIES_CONF", os.fspath(root / "registries.conf"))
            patch.setenv("BUILDAH_ISOLATION", "chroot")
            yield Site(root, cluster, client, images)
