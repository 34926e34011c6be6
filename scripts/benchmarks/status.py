"""The command `orchestra status`, with 1,000 applications and their Services on ten simulated nodes."""

import asyncio
import subprocess
import sys
import time

from orchestra.client.waiting.watches import watch_objects_until
from orchestra.objects.kinds import DEPLOYMENT, NODE
from orchestra.pb import apps, core, meta
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.scale.agents import simulated_agents

APPLICATIONS = 1000
NODES = 10
RUNS = 15
# A check that has taken long pauses, and the answers during that pause would flatter the figure.
_PAUSE_SECONDS = 5


async def _ms_of(server: str) -> float:
    began = time.perf_counter()
    words = sys.executable, "-m", "orchestra", "status", f"--server={server}"
    await asyncio.to_thread(subprocess.run, words, check=True, stdout=subprocess.DEVNULL)
    return 1000 * (time.perf_counter() - began)


async def status() -> list[Figure]:
    async with cluster_of(0) as (cluster, client), simulated_agents(cluster.server, NODES, cluster.data_dir):
        await watch_objects_until(client, NODE, "", lambda nodes: len(nodes) == NODES, 1800)
        for number in range(APPLICATIONS):
            pods = sleepers(f"app-{number:04}", 1)
            spec = apps.DeploymentSpec(replicas=1, selector=pods.spec.selector, template=pods.spec.template)
            await client.create(apps.Deployment(metadata=pods.metadata, spec=spec))
            service = core.Service(metadata=meta.ObjectMeta(namespace="default", name=pods.metadata.name))
            service.spec.selector.update(pods.spec.selector.matchLabels)
            service.spec.ports.add(port=80)
            await client.create(service)
        await watch_objects_until(
            client,
            DEPLOYMENT,
            "default",
            lambda found: sum(each.status.readyReplicas for each in found.values()) == APPLICATIONS,
            1800,
        )
        times = []
        for _ in range(RUNS + 1):
            await asyncio.sleep(_PAUSE_SECONDS)
            times.append(await _ms_of(cluster.server))
    figure = latency("status_ms", times[1:])
    figure.notes.update(first_ms=round(times[0]))
    return [figure]
