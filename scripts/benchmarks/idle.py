"""Memory, processor time and disk writes of an idle cluster."""

import asyncio
from pathlib import Path

from orchestra.client.waiting.readiness import pod_network_obstacle
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import POD, REPLICA_SET
from orchestra.objects.pods.network import HOST, PODS
from scripts.benchmarks import anchors
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.processes import anonymous_mb, cpu_seconds, disk_bytes, proportional_mb
from scripts.benchmarks.rest_servers import PROTOBUF, Load, server_of
from scripts.benchmarks.scale.agents import simulated_agents
from scripts.harness.services import output_in, service

SETTLE_SECONDS = 10.0
SETTLE_SECONDS_MAX = 120.0
WATCHED_SECONDS = 60.0
# What kubectl, helm and an informer ask for.
_REST_USES = (
    Load("/apis", accept="application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    Load("/openapi/v3"),
    Load("/openapi/v3/api/v1"),
    Load("/openapi/v3/apis/apps/v1"),
    Load("/openapi/v2", accept="application/com.github.proto-openapi.spec.v2@v1.0+protobuf"),
    Load("/api/v1/namespaces/default/configmaps", "POST", b'{"metadata": {"name": "rest"}}'),
    Load("/api/v1/pods", accept="application/json;as=Table;v=v1;g=meta.k8s.io"),
    Load("/api/v1/pods", accept=PROTOBUF),
    Load("/api/v1/pods", names=1000, watches=1, watch_path="/api/v1/pods?watch=true", count=0),
    Load("/api/v1/pods"),
)


def own_processes(cluster: LocalCluster, agent: str) -> list[int]:
    """The agent and its helper processes. Only they run Python here, pods do not."""
    root = cluster.agents[agent].pid
    return [root, *(pid for pid in descendants(root) if "python" in Path(f"/proc/{pid}/exe").resolve().name)]


def members(cluster: LocalCluster) -> list[int]:
    """The master, and every agent with its helpers."""
    assert cluster.master is not None
    return [cluster.master.pid, *(pid for agent in cluster.agents for pid in own_processes(cluster, agent))]


async def _wait_until_idle(cluster: LocalCluster) -> None:
    """Waits until master and agents have not written for SETTLE_SECONDS / 2."""
    before = -1
    async with asyncio.timeout(SETTLE_SECONDS_MAX):
        while (now := sum(map(disk_bytes, members(cluster)))) != before:
            before = now
            await asyncio.sleep(SETTLE_SECONDS / 2)


async def agent_idle() -> list[Figure]:
    """Memory and processor time of an agent with 20 pods, with its helper processes.

    With a pod network, each pod has asked its DNS for the name of a Service.
    """
    async with cluster_of(1) as (cluster, client):
        await client.create(service("idle", app="idle"))
        await client.create(sleepers("idle", 20))
        await watch_objects_until(
            client,
            REPLICA_SET,
            "default",
            lambda s: any(r.status.readyReplicas >= 20 for r in s.values()),
            60,
        )
        network = HOST if await pod_network_obstacle(client) else PODS
        if network == PODS:
            for pod in (await client.list(POD, "default")).items:
                await output_in(client, pod.metadata.name, "getent", "ahostsv4", "idle")
        # The spawner keeps a preforked process for a while after the last start of a container.
        await asyncio.sleep(SETTLE_SECONDS)
        await _wait_until_idle(cluster)
        pids = own_processes(cluster, "n1")
        cpu = sum(cpu_seconds(pid) for pid in pids)
        await asyncio.sleep(20)
        used = (sum(cpu_seconds(pid) for pid in pids) - cpu) / 20 * 100
        memory = sum(proportional_mb(pid) for pid in pids)
        anonymous = sum(map(anonymous_mb, pids))
    bare = anchors.bare_grpc_mb()
    return [
        Figure(
            "agent_idle_mb",
            memory,
            "MB",
            anchor="bare_grpc_aio_mb",
            anchor_value=bare,
            notes={"anonymous_mb": round(anonymous, 1), "processes": len(pids), "network": network},
        ),
        Figure("agent_idle_cpu_pct", used, "%"),
    ]


async def master_idle_mb() -> list[Figure]:
    """Memory of a master with 1,000 pods on ten simulated agents, after its REST API has been used."""
    async with cluster_of(0) as (cluster, client), simulated_agents(cluster.server, 10, cluster.data_dir):
        await client.create(sleepers("many", 1000))
        await watch_objects_until(
            client,
            REPLICA_SET,
            "default",
            lambda s: any(r.status.readyReplicas >= 1000 for r in s.values()),
            120,
        )
        server = await server_of(cluster, client)
        before = server.proportional_mb()
        for load in _REST_USES:
            await server.run(load)
        await asyncio.sleep(SETTLE_SECONDS)
        memory = server.proportional_mb()
        anonymous = sum(map(anonymous_mb, server.pids))
    return [
        Figure(
            "master_idle_mb",
            memory,
            "MB",
            anchor="bare_grpc_aio_mb",
            anchor_value=anchors.bare_grpc_mb(),
            notes={"anonymous_mb": round(anonymous, 1), "pods": 1000, "before_rest_mb": round(before, 1)},
        )
    ]


async def idle_disk_bytes_min() -> list[Figure]:
    """Bytes per minute that the master and three agents write while six pods run."""
    async with cluster_of(3) as (cluster, client):
        await client.create(sleepers("six", 6))
        await watch_objects_until(
            client, REPLICA_SET, "default", lambda s: any(r.status.readyReplicas >= 6 for r in s.values()), 60
        )
        await _wait_until_idle(cluster)
        watched = members(cluster)
        before = sum(map(disk_bytes, watched))
        status = (await client.status()).disk_bytes_written
        await asyncio.sleep(WATCHED_SECONDS)
        written = sum(map(disk_bytes, watched)) - before
        stored = (await client.status()).disk_bytes_written - status
    minutes = WATCHED_SECONDS / 60
    return [
        Figure(
            "idle_disk_bytes_min",
            written / minutes,
            "bytes/min",
            notes={"store_bytes": stored, "processes": len(watched), "watched_s": int(WATCHED_SECONDS)},
        )
    ]
