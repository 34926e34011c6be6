"""Measures the real kube-scheduler by its own metric of the time in which it filters and scores nodes.

That time has no I/O, like the cycle of ours beside which it stands. The scheduler has its default profile,
in which it scores a tenth of 5,000 nodes for each pod, on all cores.
"""

import asyncio
import contextlib
import json
import re
import tempfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import aiohttp

from orchestra.hosts.local.addresses import free_ports
from scripts.benchmarks import rest_servers
from scripts.installer.programs import search_path

Manifest = dict[str, Any]

_METRIC = "scheduler_scheduling_algorithm_duration_seconds"
_PODS = "/api/v1/namespaces/default/pods"
_RUN_SECONDS = 600
_POLL_SECONDS = 1.0
# This limit lets it fill its caches, and then holds back its bindings. Its cycle does not wait for them, and counts
# each pod on its node meanwhile. Without a limit, the writes take the cores from the cycle and halve its rate.
_REQUESTS = {"qps": 0.1, "burst": 40}


class KubeScheduler:
    """A kube-apiserver with nodes, on which each measurement starts a new kube-scheduler."""

    def __init__(self, server: rest_servers.Server, session: aiohttp.ClientSession, folder: Path) -> None:
        self._server = server
        self._session = session
        self._folder = folder

    async def _call(self, method: str, path: str, body: Manifest | None = None) -> None:
        url = f"https://{self._server.address}{path}"
        headers = {"Authorization": f"Bearer {self._server.token}"}
        async with self._session.request(method, url, json=body, headers=headers) as answer:
            said = await answer.text()
            if not answer.ok:
                raise RuntimeError(f"kube-apiserver has refused {method} {path}: {said[:500]}")

    async def create(self, path: str, objects: Sequence[Manifest]) -> None:
        """Creates the objects. Raises: RuntimeError."""
        await asyncio.gather(*(self._call("POST", path, each) for each in objects))

    async def decisions_per_s(self, pods: Sequence[Manifest]) -> float:
        """Lets a scheduler place the pods, in the order of their names, and removes them again."""
        await self.create(_PODS, pods)
        (port,) = free_ports(1)
        async with self._scheduler(port) as process, asyncio.timeout(_RUN_SECONDS):
            metrics = ""
            while _total(metrics, f"{_METRIC}_count") < len(pods):
                await asyncio.sleep(_POLL_SECONDS)
                if process.returncode is not None:
                    raise RuntimeError(
                        f"kube-scheduler has ended: {(self._folder / 'log').read_text()[-2000:]}"
                    )
                # Its port opens a moment after its start.
                with contextlib.suppress(aiohttp.ClientConnectorError):
                    async with self._session.get(f"https://127.0.0.1:{port}/metrics") as answer:
                        answer.raise_for_status()
                        metrics = await answer.text()
        if failed := _total(metrics, 'scheduler_schedule_attempts_total{.*result="(?:unschedulable|error)"}'):
            raise RuntimeError(f"{failed:.0f} attempts of kube-scheduler have found no node")
        await self._call("DELETE", f"{_PODS}?gracePeriodSeconds=0")
        return _total(metrics, f"{_METRIC}_count") / _total(metrics, f"{_METRIC}_sum")

    @contextlib.asynccontextmanager
    async def _scheduler(self, port: int) -> AsyncIterator[asyncio.subprocess.Process]:
        settings = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": "kubeconfig", **_REQUESTS},
            "leaderElection": {"leaderElect": False},
        }
        (self._folder / "kubeconfig").write_text(self._server.kubeconfig())
        (self._folder / "settings").write_text(json.dumps(settings))
        with (self._folder / "log").open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *("kube-scheduler", "--config=settings", "--bind-address=127.0.0.1", f"--secure-port={port}"),
                "--authorization-always-allow-paths=/metrics",
                cwd=self._folder,
                env={"PATH": search_path()},
                stdout=log,
                stderr=log,
            )
        try:
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.wait()


def _total(metrics: str, series: str) -> float:
    """The sum of the series that match a pattern."""
    return sum(map(float, re.findall(rf"^{series} (\S+)$", metrics, re.MULTILINE)))


@contextlib.asynccontextmanager
async def kube_scheduler(
    nodes: Sequence[Manifest], replica_sets: Sequence[Manifest]
) -> AsyncIterator[KubeScheduler]:
    """Runs kube-apiserver with these objects. No controller runs, so nothing may wait for one."""
    flags = (
        "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
        "--delete-collection-workers=16",
    )
    connector = aiohttp.TCPConnector(ssl=False, limit=32)
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        rest_servers.kubernetes(*flags) as server,
    ):
        with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
            peer = KubeScheduler(server, session, Path(folder))
            await peer.create("/api/v1/nodes", nodes)
            await peer.create("/apis/apps/v1/namespaces/default/replicasets", replica_sets)
            yield peer
