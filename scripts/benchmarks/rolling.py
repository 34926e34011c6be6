"""Failed requests while a Deployment changes, and right after a Service is created."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from orchestra.client.waiting.readiness import wait_for_object
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.readiness import wait_for_node_ports
from orchestra.objects.kinds import POD
from orchestra.pb import apps
from scripts.benchmarks.figures import Figure, percentile
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper
from scripts.harness.load import Caller, Load, Tally
from scripts.harness.services import PORT, TARGET_PORT, network_of, service
from scripts.harness.tour import WAIT_SECONDS, Tour, expect

# With keep-alive, and as many without.
REQUESTS = 100_000
NEW_SERVICES = 60


def _web(version: int) -> apps.Deployment:
    made = apps.Deployment()
    made.metadata.name = "web"
    made.metadata.namespace = "default"
    made.spec.replicas = 3
    made.spec.selector.matchLabels["app"] = made.spec.template.metadata.labels["app"] = "web"
    program = Path(__file__).with_name("web_server.py").read_text()
    container = made.spec.template.spec.containers.add(name="web", command=["python3", "-Ic", program])
    container.env.add(name="VERSION", value=str(version))
    container.ports.add(containerPort=TARGET_PORT)
    container.readinessProbe.handler.tcpSocket.port.intVal = TARGET_PORT
    container.readinessProbe.periodSeconds = 1
    return made


@asynccontextmanager
async def application(*, keep: bool = True) -> AsyncIterator[tuple[Tour, list[int]]]:
    """Three nodes with the Deployment, and the network of a client pod on each."""
    async with cluster_of(3, keep=keep) as (cluster, client), AsyncExitStack() as stack:
        await need_pod_network(client)
        tour = Tour(cluster, client, cluster.data_dir)
        networks = []
        for node in cluster.agents:
            pod = sleeper(f"client-{node}")
            pod.spec.nodeName = node
            await wait_for_object(client, await client.create(pod), lambda line: None)
            networks.append(await stack.enter_async_context(network_of(client, pod.metadata.name)))
        await client.apply(_web(1))
        await _settle(tour, 3)
        yield tour, networks


async def _settle(tour: Tour, replicas: int) -> None:
    """Waits until the rollout is complete and the old pods have ended."""
    await wait_for_object(tour.client, await tour.deployment(), lambda line: None)
    await tour.ready_pods("app=web", replicas)
    count = replicas + len(tour.cluster.agents)
    await watch_objects_until(tour.client, POD, "default", lambda pods: len(pods) == count, WAIT_SECONDS)


async def change(tour: Tour) -> None:
    """Upgrades, rolls back, scales 3 → 10 → 2, drains a node, and returns to three pods."""
    await tour.client.apply(_web(2))
    await _settle(tour, 3)
    await tour.orchestra("rollout", "undo", "deployment/web")
    await _settle(tour, 3)
    await _scale(tour, 10)
    await _scale(tour, 2)
    node, other = (pod.spec.nodeName for pod in await tour.pods("app=web"))
    expect(node != other, f"scaling down has left both pods on {node}: a drain would end the application")
    await tour.orchestra("drain", node, "--pod-selector=app=web")
    await _settle(tour, 2)
    await tour.orchestra("uncordon", node)
    await _scale(tour, 3)


async def _scale(tour: Tour, replicas: int) -> None:
    await tour.orchestra("scale", "deployment/web", f"--replicas={replicas}")
    await _settle(tour, replicas)


async def rolling_failed_requests() -> list[Figure]:
    """The machine calls every node port and the cluster IP; a pod on each node calls the cluster IP."""
    kept = Tally()
    new = Tally()
    cycles = 0
    async with application() as (tour, networks), AsyncExitStack() as loads:
        web = await tour.client.create(service("web", app="web", type="NodePort"))
        node_ports = await wait_for_node_ports(tour.cluster, web)
        cluster_ip = (web.spec.clusterIP, PORT)
        callers = [(each, None) for each in (*node_ports, cluster_ip)] + [
            (cluster_ip, each) for each in networks
        ]
        for target, network in callers:
            # A new connection takes longer, so those clients are more.
            for tally, clients in ((kept, 1), (new, 3)):
                load = Load([target], clients, 0.001, keep_alive=tally is kept, network=network, tally=tally)
                await loads.enter_async_context(load)
        while min(kept.asked, new.asked) < REQUESTS:
            await change(tour)
            cycles += 1
    expect(len(kept.answers) == len(new.answers) == 2, "not both versions have answered")
    return [
        failures("rolling_failed_requests", tally, keep_alive=keep_alive, cycles=cycles)
        for keep_alive, tally in (("yes", kept), ("no", new))
    ]


async def new_service_failed_requests() -> list[Figure]:
    """Creates Services for running pods. As soon as the master has answered, each node gets two requests."""
    tallies = {"cluster_ip": Tally(), "node_port": Tally()}
    async with application() as (tour, networks):
        nodes = [tour.cluster.address(name) for name in tour.cluster.agents]
        for number in range(NEW_SERVICES):
            spec = (await tour.client.create(service(f"new-{number}", app="web", type="NodePort"))).spec
            await asyncio.gather(
                *(
                    tallies["cluster_ip"].count(Caller(spec.clusterIP, PORT, network=each))
                    for each in networks
                ),
                *(tallies["node_port"].count(Caller(node, spec.ports[0].nodePort)) for node in nodes),
            )
    return [failures("new_service_failed_requests", tally, to=to) for to, tally in tallies.items()]


def failures(name: str, tally: Tally, **notes: float | str) -> Figure:
    """Returns the number of failed requests as a figure, and prints the first few."""
    for failure in tally.failures[:5]:
        print(f"failed: {failure}", file=sys.stderr)
    notes.update(requests=tally.asked, over_900_ms=tally.slow)
    if tally.latencies_ms:
        for label, share in (("p50", 0.5), ("p99", 0.99), ("max", 1.0)):
            notes[f"request_{label}_ms"] = round(percentile(tally.latencies_ms, share), 1)
    return Figure(name, len(tally.failures), "requests", notes=notes)
