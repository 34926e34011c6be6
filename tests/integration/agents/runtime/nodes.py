"""Runtimes on nodes that have other control groups than this machine."""

import contextlib
from collections.abc import AsyncIterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestra_agent.runtime import local
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.machine import Machine


@contextlib.asynccontextmanager
async def node_without(
    controllers: set[str] | None, folder: Path, covers: Mapping[str, Path] | None = None
) -> AsyncIterator[Machine]:
    """A runtime whose spawner finds these hierarchies unmounted; None stands for all.

    covers: by path, a file that the spawner finds there instead.
    """
    start_spawner = local.start_spawner

    def start_apart(*words):
        # This thread is not used again, so that no other code finds itself in its namespace.
        def apart():
            syscalls.unshare(syscalls.CLONE_NEWNS)
            syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
            for point in {point for name, point, _ in cgroupfs.mounts("/proc/self") if name in hidden}:
                syscalls.unmount(point)
            for path, file in (covers or {}).items():
                syscalls.mount(str(file), path, "", syscalls.MS_BIND)
            return start_spawner(*words)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(apart).result()

    hidden = {name for name, _, _ in cgroupfs.mounts("/proc/self")} if controllers is None else controllers
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local, "start_spawner", start_apart)
        runtime = await LocalRuntime.open(folder, "namespaces")
    await runtime.recover()
    machine = Machine(runtime, folder)
    try:
        yield machine
    finally:
        await machine.close()


def node_with_version_2(folder: Path) -> contextlib.AbstractAsyncContextManager[Machine]:
    """A runtime that uses cgroup v2. Where version 1 has the controllers, its groups have none."""
    own = cgroupfs.own_groups("/proc/self")
    apart = own.keys() - {""}
    # The spawner takes a hierarchy only if its top names a controller.
    claim = folder / "controllers"
    claim.write_text("pids\n")
    names = ("cgroup.controllers", "cgroup.subtree_control") if "pids" in apart else ()
    return node_without(apart, folder, {f"{own[''][0]}/{name}": claim for name in names})
