"""How fast pods start and are replaced on real agents."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from typing import Any

from orchestra.client import Client, Credentials
from orchestra.client.waiting.readiness import pod_network_obstacle
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.objects.kinds import NODE, POD, REPLICA_SET
from orchestra.objects.pods.network import POD_NETWORK
from orchestra.pb import apps, core
from orchestra.security.auth.model import SUPERUSERS
from orchestra.security.pki.keys import new_key, public_key_of
from scripts.benchmarks import anchors
from scripts.benchmarks.figures import Figure, latency

STARTS = 100
KILLS = 10


@contextlib.asynccontextmanager
async def cluster_of(
    agents: int, *, insecure: bool = False, **settings: object
) -> AsyncIterator[tuple[LocalCluster, Client]]:
    """Runs a cluster whose nodes are all ready, and a client of it that calls as a remote one does."""
    if insecure:
        settings["master_flags"] = ["--insecure", "--trust-local=false", "--audit-level=none"]
    cluster = LocalCluster(agents, port=free_port(), report=lambda line: None, **settings)  # type: ignore[arg-type]
    async with cluster, Client(cluster.server, credentials=Credentials()) as owner:
        await wait_for_nodes(owner, cluster, lambda line: None)
        credentials = Credentials()
        if not insecure:
            made = await owner.create_user("bench", [SUPERUSERS])
            credentials = Credentials(made.certificate.authorities, token=made.token)
        async with Client(cluster.server, credentials=credentials) as client:
            yield cluster, client


async def need_pod_network(client: Client) -> None:
    """Raises RuntimeError unless the kernel serves Services: the figure would be that of the proxy."""

    def all_have_one(nodes: Mapping[str, Any]) -> bool:
        said = [
            each for node in nodes.values() for each in node.status.conditions if each.type == POD_NETWORK
        ]
        return [each.status for each in said] == ["True"] * len(nodes)

    # A new node has none until it has its range.
    with suppress(TimeoutError):
        await watch_objects_until(client, NODE, "", all_have_one, 10)
    if why := await pod_network_obstacle(client):
        raise RuntimeError(f"it needs a pod network, but {why}")


async def certified(client: Client) -> Credentials:
    """A new user with a certificate, as etcd's clients have."""
    key = new_key()
    made = (await client.create_user("certified", [SUPERUSERS], public_key=public_key_of(key))).certificate
    return Credentials(made.authorities, made.certificate, key)


def sleeper(name: str) -> core.Pod:
    """A pod that sleeps."""
    pod = core.Pod()
    pod.metadata.name = name
    pod.metadata.namespace = "default"
    pod.spec.terminationGracePeriodSeconds = 0
    pod.spec.containers.add(name="c", command=["sleep", "infinity"])
    return pod


def sleepers(name: str, replicas: int) -> apps.ReplicaSet:
    """A ReplicaSet of pods that sleep."""
    made = apps.ReplicaSet()
    made.metadata.name = name
    made.metadata.namespace = "default"
    made.spec.replicas = replicas
    made.spec.selector.matchLabels["app"] = name
    made.spec.template.metadata.labels["app"] = name
    made.spec.template.spec.CopyFrom(sleeper(name).spec)
    return made


async def pod_start_ms() -> list[Figure]:
    """Creates one pod at a time on an idle cluster: from the apply call until a watcher sees it Running."""
    async with cluster_of(1) as (_, client):
        taken = await start_times(client, STARTS)
    return [latency("pod_start_ms", taken, anchor="posix_spawn_ms", anchor_value=anchors.spawn_ms())]


async def start_times(client: Client, count: int) -> list[float]:
    """The milliseconds of each start."""
    taken: list[float] = []
    running: dict[str, asyncio.Future[float]] = {}
    gone: dict[str, asyncio.Future[None]] = {}

    async def watch() -> None:
        async for event in client.watch(POD, "default"):
            if event.obj is None:
                continue
            name = event.obj.metadata.name
            if event.type == "DELETED":
                gone[name].set_result(None)
            elif event.obj.status.phase == "Running" and name in running and not running[name].done():
                running[name].set_result(time.perf_counter())

    watcher = asyncio.create_task(watch())
    loop = asyncio.get_running_loop()
    for number in range(count + 3):
        name = f"start-{number}"
        running[name] = loop.create_future()
        gone[name] = loop.create_future()
        began = time.perf_counter()
        await client.apply(sleeper(name))
        async with asyncio.timeout(30):
            ended = await running[name]
        if number >= 3:  # The first few fill caches.
            taken.append((ended - began) * 1000)
        await client.delete(POD, "default", name, grace_seconds=0)
        async with asyncio.timeout(30):
            await gone[name]
    watcher.cancel()
    await asyncio.wait([watcher])
    return taken


async def agent_failover_ms() -> list[Figure]:
    """kill -9 of one of three agents with its pods, until all six replicas are Running on the others."""
    taken: list[float] = []
    async with cluster_of(3, keep=False) as (cluster, client):
        running: list[Any] = []

        def six_running(pods: object) -> bool:
            assert isinstance(pods, dict)
            running[:] = [
                pod
                for pod in pods.values()
                if pod.status.phase == "Running" and not pod.metadata.HasField("deletionTimestamp")
            ]
            return len(running) >= 6

        for _ in range(KILLS):
            # New pods each time, because those of a flapping node would still have their temporary replicas.
            await client.create(sleepers("six", 6))
            await watch_objects_until(client, POD, "default", six_running, 60)
            victim = running[0].spec.nodeName
            lost = {pod.metadata.uid for pod in running if pod.spec.nodeName == victim}
            began = time.perf_counter()
            cluster.kill_machine(cluster.agents[victim])

            def replaced(pods: object, lost: set[str] = lost) -> bool:
                assert isinstance(pods, dict)
                return six_running({key: pod for key, pod in pods.items() if pod.metadata.uid not in lost})

            await watch_objects_until(client, POD, "default", replaced, 60)
            taken.append((time.perf_counter() - began) * 1000)
            await cluster.restart(cluster.agents[victim])
            await wait_for_nodes(client, cluster, lambda line: None)
            await client.delete(REPLICA_SET, "default", "six")
            await watch_objects_until(client, POD, "default", lambda pods: not pods, 60)
    return [latency("agent_failover_ms", taken)]
