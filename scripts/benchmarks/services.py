"""What a Service costs its clients, and how soon it follows a change, as the number of Services grows."""

import asyncio
import time
from statistics import median

from orchestra.client import Client
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.idle import own_processes
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper
from scripts.benchmarks.processes import proportional_mb
from scripts.benchmarks.throughput import (
    CONNECTIONS,
    NO_KEEP_ALIVE,
    OTHER_PORT,
    from_pod,
    in_turns,
    nginx,
    ratio,
    start,
)
from scripts.benchmarks.tools import install
from scripts.harness.load import Caller
from scripts.harness.services import PORT, TARGET_PORT, endpoint_slice, network_of, service

SERVICES = (10, 1_000, 10_000)
CHANGES = 40
_WRITERS = 16
_WAIT_SECONDS = 120.0
_POLL_SECONDS = 0.001


async def service_costs() -> list[Figure]:
    """wrk in one pod calls nginx in another, through a cluster IP and straight."""
    install("http")
    figures = []
    async with cluster_of(1) as (cluster, client):
        await need_pod_network(client)
        servers = [await start(client, nginx(name)) for name in ("one", "other")]
        await start(client, sleeper("client"))
        steady = (await client.create(service("steady", app="one"))).spec.clusterIP
        moving = (await client.create(service("moving"))).spec.clusterIP
        await client.create(endpoint_slice("moving", servers[1:]))
        urls = (f"http://{steady}:{PORT}/", f"http://{servers[0]}:{OTHER_PORT}/")
        async with network_of(client, "client") as network:
            # `kubernetes` is the third.
            for have, count in zip((3, *SERVICES), SERVICES, strict=False):
                last = await _add_services(client, range(have, count), servers)
                for address in (last, steady, moving):
                    await _until_served(Caller(address, PORT, network=network))
                found = await _ratios(client, urls)
                change = await _endpoint_changes(client, Caller(moving, PORT, network=network), servers)
                change.notes["agent_mb"] = round(sum(map(proportional_mb, own_processes(cluster, "n1"))), 1)
                for figure in (*found, change):
                    figure.notes["services"] = count
                    figures.append(figure)
    return sorted(figures, key=lambda figure: (figure.name, figure.notes.get("keep_alive", "")), reverse=True)


async def _add_services(client: Client, numbers: range, servers: list[str]) -> str:
    """Gives each two endpoints. Returns the cluster IP of the last one, which leads to the servers."""

    async def add(number: int, port: int) -> str:
        await client.create(endpoint_slice(f"other-{number}", servers, port))
        return str((await client.create(service(f"other-{number}"))).spec.clusterIP)

    async def write(some: range) -> None:
        for number in some:
            await add(number, 10_000 + number)

    await asyncio.gather(*(write(numbers[first:-1:_WRITERS]) for first in range(_WRITERS)))
    return await add(numbers[-1], TARGET_PORT)


async def _until_served(caller: Caller) -> None:
    """The agent may be seconds behind thousands of new Services."""
    async with asyncio.timeout(_WAIT_SECONDS):
        while True:
            try:
                await caller.ask()
            except ConnectionRefusedError:
                await asyncio.sleep(_POLL_SECONDS)
            else:
                return


async def _ratios(client: Client, urls: tuple[str, str]) -> list[Figure]:
    async def rates(*flags: str) -> list[tuple[float, float]]:
        return await in_turns(from_pod(client, *flags, urls[0]), from_pod(client, *flags, urls[1]))

    figures = [ratio("service_throughput_ratio", await rates(f"-c{CONNECTIONS}"), "direct_per_s")]
    for keep_alive, flags in (("yes", ()), ("no", NO_KEEP_ALIVE)):
        # wrk's own latencies leave out the handshake, and only its first packet meets the maps.
        times = [(1e6 / through, 1e6 / direct) for through, direct in await rates("-c1", *flags)]
        figures.append(ratio("service_latency_ratio", times, "direct_us", keep_alive=keep_alive))
    return figures


async def _endpoint_changes(client: Client, caller: Caller, servers: list[str]) -> Figure:
    """Replaces a Service's endpoint: from the start of the write to the first answer of the new one."""
    taken = []
    writes = []
    for _ in range(CHANGES):
        (new,) = set(servers) - {await caller.ask()}
        began = time.perf_counter()
        await client.update(endpoint_slice("moving", [new]))
        writes.append((time.perf_counter() - began) * 1000)
        async with asyncio.timeout(_WAIT_SECONDS):
            while await caller.ask() != new:  # noqa: ASYNC110 - only a connection tells
                await asyncio.sleep(_POLL_SECONDS)
        taken.append((time.perf_counter() - began) * 1000)
    return latency("endpoint_change_ms", taken, anchor="api_write_ms", anchor_value=median(writes))
