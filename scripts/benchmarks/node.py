"""One node: how fast containers start, and how much memory a pod adds."""

import asyncio
import tempfile
import time
from pathlib import Path

from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import REPLICA_SET
from orchestra.objects.pods.network import HOST, PODS
from orchestra_agent.network.prerequisites import check_agent
from orchestra_agent.runtime.contract import ContainerSpec, SandboxSpec
from orchestra_agent.runtime.local import LocalRuntime
from scripts.benchmarks import anchors
from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.benchmarks.idle import own_processes
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.processes import proportional_mb

STARTS = 200
AT_ONCE = 8
RUNS = 40
NODE_PODS = 100
# After a start the agent returns memory to the kernel within this time.
SETTLE_SECONDS = 25.0
_ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin"}


async def spawn_ms() -> list[Figure]:
    """Starts containers in the agent's runtime one after another, with full isolation.

    The note `run_ms` compares with runc: it creates a pod with one container, runs `true` and removes both.
    """
    taken: list[float] = []
    whole: list[float] = []
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as directory:
        place = Path(directory)
        runtime = await LocalRuntime.open(place)
        await runtime.recover()
        own_network = not check_agent("auto", runtime.isolation)

        async def start(number: int, *argv: str) -> None:
            pod = f"pod-{number}"
            (place / pod).mkdir()
            await runtime.open_sandbox(SandboxSpec(pod, pod, own_network=own_network))
            spec = ContainerSpec(f"{pod}/c/1", pod, argv or ("sleep", "infinity"), _ENVIRONMENT, "/",
                                 str(place / pod / "c.log"), scratch=str(place / pod))  # fmt: skip
            began = time.perf_counter()
            await runtime.start(spec)
            taken.append((time.perf_counter() - began) * 1000)

        try:
            exits = runtime.exits()
            for number in range(2 * STARTS, 2 * STARTS + RUNS):
                began = time.perf_counter()
                await start(number, "true")
                await anext(exits)
                await runtime.close_sandbox(f"pod-{number}")
                whole.append((time.perf_counter() - began) * 1000)
            taken.clear()
            for number in range(STARTS):
                await start(number)
                await runtime.close_sandbox(f"pod-{number}")
            sequential, taken = taken, []
            began = time.perf_counter()
            for first in range(STARTS, 2 * STARTS, AT_ONCE):
                await asyncio.gather(*map(start, range(first, first + AT_ONCE)))
            rate = STARTS / (time.perf_counter() - began)
        finally:
            isolation = runtime.isolation
            await runtime.close(stop=True)
    name, value = anchors.container_run()
    figure = latency("spawn_ms", sequential, anchor=name, anchor_value=value)
    figure.notes.update(per_s=round(rate), runtime=isolation, run_ms=round(percentile(whole, 0.5), 1))
    figure.notes["network"] = PODS if own_network else HOST
    return [figure]


def _node_mb(cluster: LocalCluster) -> float:
    """Memory of the agent, its spawner and its helpers in the pods."""
    own = own_processes(cluster, "n1")
    helpers = [
        pid
        for pid in descendants(cluster.agents["n1"].pid)
        if pid not in own and Path(f"/proc/{pid}/comm").read_text().startswith("orchestra-")
    ]
    return sum(map(proportional_mb, (*own, *helpers)))


async def pod_overhead_mb() -> list[Figure]:
    """Memory that each of 100 pods adds to the node, without its own program."""
    async with cluster_of(1) as (cluster, client):
        await asyncio.sleep(SETTLE_SECONDS)
        before = _node_mb(cluster)
        await client.create(sleepers("many", NODE_PODS))
        await watch_objects_until(
            client,
            REPLICA_SET,
            "default",
            lambda sets: any(found.status.readyReplicas >= NODE_PODS for found in sets.values()),
            120,
        )
        await asyncio.sleep(SETTLE_SECONDS)
        after = _node_mb(cluster)
    return [
        Figure(
            "pod_overhead_mb",
            (after - before) / NODE_PODS,
            "MB",
            notes={"pods": NODE_PODS, "node_mb_before": round(before, 1), "node_mb_after": round(after, 1)},
        )
    ]
