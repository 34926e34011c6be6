"""The benchmark `backoff_overrun_ms`: how much longer than its back-off a young pod's replacement takes."""

import asyncio
import tempfile
import time
from pathlib import Path

from orchestra.client import Client
from orchestra.objects.kinds import POD
from scripts.benchmarks.figures import Figure, percentile
from scripts.benchmarks.scale import clusters
from scripts.benchmarks.scale.workload import Application

_DEPLOYMENTS = 200
_NODES = 10
# The seconds of back-off after each deletion.
_BACKOFFS = (0, 0, 0, 1, 2)
# The Deployments start one after another, so that the figure shows timers and not an overloaded master.
_START_INTERVAL_SECONDS = 0.25
_REPLACEMENT_SECONDS_MAX = 60


async def _overruns_ms(client: Client) -> list[float]:
    created: dict[str, asyncio.Queue[str]] = {f"web{at}": asyncio.Queue() for at in range(_DEPLOYMENTS)}
    overruns: list[float] = []

    async def watch_pods() -> None:
        seen = set()
        async for event in client.watch(POD, "default"):
            metadata = event.obj.metadata
            if metadata.uid not in seen:
                seen.add(metadata.uid)
                created[metadata.labels["app"]].put_nowait(metadata.name)

    async def next_pod(name: str) -> str:
        async with asyncio.timeout(_REPLACEMENT_SECONDS_MAX):
            return await created[name].get()

    async def delete_repeatedly(name: str, start_seconds: float) -> None:
        await asyncio.sleep(start_seconds)
        manifest = Application("default", name, replicas=1, has_service=False).deployment()
        manifest["metadata"]["namespace"] = "default"
        await client.create({"apiVersion": "apps/v1", "kind": "Deployment", **manifest})
        pod = await next_pod(name)
        for seconds in _BACKOFFS:
            began = time.monotonic()
            await client.delete(POD, "default", pod)
            pod = await next_pod(name)
            overruns.append((time.monotonic() - began - seconds) * 1000)

    async with asyncio.TaskGroup() as group:
        watcher = group.create_task(watch_pods())
        await asyncio.wait(
            [
                group.create_task(delete_repeatedly(name, at * _START_INTERVAL_SECONDS))
                for at, name in enumerate(created)
            ]
        )
        watcher.cancel()
    return overruns


async def backoff_overrun_ms() -> list[Figure]:
    """From the request that deletes a pod until a watch shows its replacement, minus the back-off."""
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
        async with clusters.orchestra(_NODES, 1, Path(folder), ()) as cluster:
            await cluster.joined()
            async with Client(cluster.masters.server, credentials=cluster.credentials) as client:
                overruns = await _overruns_ms(client)
    notes: dict[str, float | int | str] = {
        "n": len(overruns),
        "longest": round(max(overruns)),
        "over_a_second": sum(each > 1000 for each in overruns),
    }
    median = percentile(overruns, 0.5)
    return [Figure("backoff_overrun_ms", median, "ms", percentile(overruns, 0.99), notes=notes)]
