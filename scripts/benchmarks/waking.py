"""How soon a sleeping nginx answers, and whether a request fails while it falls asleep and wakes."""

import asyncio
import os
import random
import tempfile
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from statistics import median
from typing import Any

from orchestra.client import Client, Credentials
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.client.waiting.watches import wait_until_deleted, watch_object_until, watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, waking_replicas
from orchestra.pb import apps, core
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper
from scripts.benchmarks.rolling import failures
from scripts.benchmarks.tools import install
from scripts.harness.load import Caller, Tally
from scripts.harness.services import PORT, network_of, service
from tests.images import registry, usual_images

# The cycles of sleeping and waking with single callers. The other runs are parts of that.
CYCLES = int(os.environ.get("ORCHESTRA_BENCH_CYCLES", "1000"))
CROWD = 100
# So many applications go through their cycles side by side.
APPLICATIONS = 4
_IMAGE = "library/nginx:1.29"
_IDLE_MS = 200
_CYCLES_PER_LEADER = 12
_WAIT_SECONDS = 60

# A server's address, and the network namespace of its caller.
Way = tuple[str, int, int | None]


@asynccontextmanager
async def _cluster(agents: int, masters: int) -> AsyncIterator[tuple[LocalCluster, Client]]:
    install("images")
    install("programs")
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder, registry(Path(folder)) as images:
        images.push(_IMAGE, *usual_images()[_IMAGE])
        flags = [f"--registries={images.mirrors}"]
        async with cluster_of(agents, masters=masters, agent_flags=flags) as (cluster, client):
            await need_pod_network(client)
            yield cluster, client


def _nginx(name: str) -> apps.Deployment:
    made = apps.Deployment()
    made.metadata.name = name
    made.metadata.namespace = "default"
    made.metadata.annotations[SLEEP_AFTER] = f"{_IDLE_MS}ms"
    made.spec.selector.matchLabels["app"] = made.spec.template.metadata.labels["app"] = name
    container = made.spec.template.spec.containers.add(name="nginx", image=_IMAGE)
    container.readinessProbe.handler.httpGet.port.intVal = PORT
    return made


async def _deploy(client: Client, name: str) -> core.Service:
    web = service(name, app=name, type="NodePort")
    web.spec.ports[0].targetPort.intVal = PORT
    made: core.Service = await client.create(web)
    await client.create(_nginx(name))
    return made


async def _without_pods(client: Client, name: str) -> None:
    await watch_objects_until(
        client, POD, "default", lambda pods: not pods, _WAIT_SECONDS, labels=f"app={name}"
    )


async def wake_ms() -> list[Figure]:
    """From the first packet to the answer, beside the same pod from its creation to its answer, in turns."""
    woken = []
    plain = []
    async with _cluster(1, 1) as (_, client):
        address = (await _deploy(client, "web")).spec.clusterIP
        for _ in range(max(CYCLES // 20, 5) + 1):
            async with asyncio.timeout(_WAIT_SECONDS):
                await watch_object_until(
                    client, DEPLOYMENT, "default", "web", lambda found: waking_replicas(found) > 0
                )
                await _without_pods(client, "web")
                plain.append(await _plain_start_ms(client))
            # The kernel frees the last pod's namespaces meanwhile.
            await asyncio.sleep(0.2)
            began = time.perf_counter()
            await Caller(address, PORT).ask()
            woken.append((time.perf_counter() - began) * 1000)
    # The first round fills caches.
    return [latency("wake_ms", woken[1:], anchor="plain_start_ms", anchor_value=median(plain[1:]))]


async def _plain_start_ms(client: Client) -> float:
    pod = core.Pod(spec=_nginx("plain").spec.template.spec)
    pod.metadata.name = "plain"
    pod.metadata.namespace = "default"
    await asyncio.sleep(0.2)
    began = time.perf_counter()
    await client.create(pod)
    ready = await watch_object_until(client, POD, "default", "plain", is_ready)
    await Caller(ready.status.podIP, PORT).ask()
    taken = (time.perf_counter() - began) * 1000
    await client.delete(POD, "default", "plain")
    await wait_until_deleted(client, ready)
    return taken


class _Cycles:
    """Calls applications again and again, and counts how often the store shows that one has woken."""

    def __init__(self, client: Client, ways: Mapping[str, Sequence[Way]]) -> None:
        self._client = client
        self._ways = ways
        self._chance = random.Random(0)
        self._asleep = {name: asyncio.Event() for name in ways}
        self._count = 0

    async def watch(self) -> None:
        """Follows the Deployments until it is cancelled."""

        def note(found: Mapping[str, Any]) -> bool:
            for each in found.values():
                asleep = self._asleep[each.metadata.name]
                if waking_replicas(each):
                    asleep.set()
                elif asleep.is_set():
                    asleep.clear()
                    self._count += 1
            return False

        await watch_objects_until(self._client, DEPLOYMENT, "default", note, None)

    async def run(self, cycles: int, callers: int, tally: Tally) -> int:
        """Calls until there were so many cycles. Returns how many there were in the end."""
        first = self._count

        async def call(name: str) -> None:
            while self._count < first + cycles:
                await self._wait(name)
                ways = self._chance.choices(self._ways[name], k=callers)
                await asyncio.gather(*(tally.count(Caller(*way[:2], network=way[2])) for way in ways))

        await asyncio.gather(*map(call, self._ways))
        return self._count - first

    async def _wait(self, name: str) -> None:
        """Waits for one of the moments at which a caller may arrive."""
        moment = self._chance.choice(("endpoints go", "pods stop", "pods have stopped"))
        if moment == "endpoints go":
            await asyncio.sleep((_IDLE_MS + self._chance.uniform(0, 60)) / 1000)
            return
        async with asyncio.timeout(_WAIT_SECONDS):
            await self._asleep[name].wait()
        if moment == "pods have stopped":
            await _without_pods(self._client, name)


@asynccontextmanager
async def _applications(masters: int) -> AsyncIterator[tuple[LocalCluster, _Cycles]]:
    """Two nodes. The machine calls cluster IPs and node ports, and a pod on each node calls cluster IPs."""
    async with _cluster(2, masters) as (cluster, client), AsyncExitStack() as stack:
        networks: list[int | None] = [None]
        for node in cluster.agents:
            pod = sleeper(f"client-{node}")
            pod.spec.nodeName = node
            await wait_for_object(client, await client.create(pod), lambda line: None)
            networks.append(await stack.enter_async_context(network_of(client, pod.metadata.name)))
        ways: dict[str, list[Way]] = {}
        for name in (f"web-{number}" for number in range(APPLICATIONS)):
            spec = (await _deploy(client, name)).spec
            ways[name] = [(spec.clusterIP, PORT, each) for each in networks]
            ways[name] += [(cluster.address(node), spec.ports[0].nodePort, None) for node in cluster.agents]
        cycles = _Cycles(client, ways)
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(cycles.watch())
            yield cluster, cycles
            watching.cancel()


async def wake_failed_requests() -> list[Figure]:
    """Cycles with one caller, with a crowd, and with three masters whose leader is killed again and again."""
    name = "wake_failed_requests"
    figures = []
    async with _applications(1) as (_, cycles):
        for wanted, callers in ((CYCLES, 1), (CYCLES // 10, CROWD)):
            tally = Tally()
            count = await cycles.run(wanted, callers, tally)
            figures.append(failures(name, tally, cycles=count, callers=callers))
    tally = Tally()
    count = 0
    leaders = max(CYCLES // 100, 2)
    async with _applications(3) as (cluster, cycles):
        for _ in range(leaders):
            both = await asyncio.gather(cycles.run(_CYCLES_PER_LEADER, 3, tally), _kill_leader(cluster))
            count += both[0]
    return [*figures, failures(name, tally, cycles=count, callers=3, leaders_killed=leaders)]


async def _kill_leader(cluster: LocalCluster) -> None:
    """Kills the leader amid the cycles, and returns when it serves again."""
    leader = await cluster.leader()
    await asyncio.sleep(random.uniform(0, 2 * _IDLE_MS) / 1000)
    leader.started.clear()
    cluster.kill(leader)
    await leader.started.wait()
    async with Client(cluster.servers[leader.name], credentials=Credentials()) as alone:
        await watch_objects_until(alone, NODE, "", bool, _WAIT_SECONDS)
