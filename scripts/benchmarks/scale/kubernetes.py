"""Runs real Kubernetes with simulated nodes, and with the rate limits of all its programs lifted."""

import asyncio
import contextlib
import json
import subprocess
import tempfile
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

from scripts.benchmarks import rest_servers
from scripts.benchmarks.scale.api import connect
from scripts.benchmarks.scale.clusters import Cluster
from scripts.benchmarks.scale.filling import nodes_take_pods
from scripts.benchmarks.scale.progress import say
from scripts.benchmarks.scale.usage import NODES, Meter
from scripts.benchmarks.tools import install
from scripts.harness.simulated.agents import CAPACITY
from scripts.installer.programs import TOOLS, search_path

_SHARED_FLAGS = (
    *("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"),
    *("--kube-api-qps=100000", "--kube-api-burst=100000"),
)
_PROGRAMS = {
    "controller-manager": ("kube-controller-manager", *_SHARED_FLAGS, "--flex-volume-plugin-dir=flex"),
    "scheduler": ("kube-scheduler", *_SHARED_FLAGS),
    NODES: (str(TOOLS / "kube-nodes"),),
}


@contextlib.asynccontextmanager
async def _running(command: tuple[str, ...], folder: Path, given: bytes) -> AsyncIterator[int]:
    """Runs a program with this input during the block, and yields its id. Says why if it ends by itself."""
    log = folder / f"{Path(command[0]).name}.log"
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(
            *command,
            cwd=folder,
            env={"PATH": search_path()},
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
        )
    try:
        assert process.stdin is not None
        process.stdin.write(given)
        yield process.pid
    finally:
        if process.returncode is None:
            process.kill()
        else:
            say(f"{command[0]} has ended by itself; its log ends with\n{log.read_text()[-2000:]}")
        await process.wait()


@contextlib.asynccontextmanager
async def kubernetes(nodes: int) -> AsyncIterator[Cluster]:
    """Runs one of each program of the control plane, on one member of etcd 3.6."""
    install("kube-nodes")
    async with contextlib.AsyncExitStack() as stack:
        server = await stack.enter_async_context(rest_servers.kubernetes())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="orchestra-bench-")))
        (folder / "kubeconfig").write_text(server.kubeconfig())
        settings = {
            "Server": server.address,
            "Token": server.token,
            "Nodes": nodes,
            "Capacity": dict(CAPACITY),
        }
        groups = {"apiserver": server.pids[:1], "etcd": server.pids[1:]}
        for name, command in _PROGRAMS.items():
            given = json.dumps(settings).encode() if name == NODES else b""
            groups[name] = [await stack.enter_async_context(_running(command, folder, given))]
        api = await stack.enter_async_context(connect([server.address], server.token))
        yield Cluster(api, Meter(api, lambda: groups, {}), partial(nodes_take_pods, api, nodes))
