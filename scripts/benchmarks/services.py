"""What a Service costs its clients, and how soon it follows a change, as the number of Services grows."""

import asyncio
import os
import re
import time
from statistics import median

from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.objects.kinds import POD
from orchestra.pb import core
from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.benchmarks.idle import own_processes
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper
from scripts.benchmarks.processes import resident_mb
from scripts.benchmarks.tools import install
from scripts.load import Caller
from scripts.services import PORT, TARGET_PORT, endpoint_slice, network_of, output_in, service

SERVICES = (10, 1_000, 10_000)
# Both ways take turns in short rounds, so that other load on the machine affects both.
ROUNDS, ROUND_SECONDS = 20, 0.25
CONNECTIONS = 32
CHANGES = 40
_WRITERS = 16
_WAIT_SECONDS = 120.0
_POLL_SECONDS = 0.001
# On one port, the ended connections of one way would occupy the addresses that the other way needs.
_DIRECT_PORT = TARGET_PORT + 1
# Client and server share a core: every cycle of the kernel counts, and no wake-up of another core adds noise.
_PINNED = ("taskset", "-c", str(max(os.sched_getaffinity(0))))
_NGINX = f"""
daemon off; master_process off; pid /tmp/nginx.pid; events {{}}
http {{
    access_log off; keepalive_requests 1000000;
    server {{ listen {TARGET_PORT}; listen {_DIRECT_PORT}; return 200 $server_addr; }}
}}
"""


def _nginx(name: str) -> core.Pod:
    pod = sleeper(name)
    pod.metadata.labels["app"] = name
    script = 'echo "$0" >/tmp/nginx.conf && PATH=$PATH:/usr/sbin exec nginx -e stderr -c /tmp/nginx.conf'
    container = pod.spec.containers[0]
    container.command[:] = [*_PINNED, "sh", "-c", script, _NGINX]
    container.readinessProbe.handler.tcpSocket.port.intVal = TARGET_PORT
    return pod


async def _start(client: Client, pod: core.Pod) -> str:
    """Returns the pod's address."""
    await wait_for_object(client, await client.create(pod), lambda line: None)
    return str((await client.get(POD, "default", pod.metadata.name)).status.podIP)


async def service_costs() -> list[Figure]:
    """wrk in one pod calls nginx in another, through a cluster IP and straight."""
    install("http")
    figures = []
    async with cluster_of(1) as (cluster, client):
        await need_pod_network(client)
        servers = [await _start(client, _nginx(name)) for name in ("one", "other")]
        await _start(client, sleeper("client"))
        steady = (await client.create(service("steady", app="one"))).spec.clusterIP
        moving = (await client.create(service("moving"))).spec.clusterIP
        await client.create(endpoint_slice("moving", servers[1:]))
        urls = (f"http://{steady}:{PORT}/", f"http://{servers[0]}:{_DIRECT_PORT}/")
        async with network_of(client, "client") as network:
            # `kubernetes` is the third.
            for have, count in zip((3, *SERVICES), SERVICES, strict=False):
                last = await _add_services(client, range(have, count), servers)
                for address in (last, steady, moving):
                    await _until_served(Caller(address, PORT, network=network))
                found = await _ratios(client, urls)
                change = await _endpoint_changes(client, Caller(moving, PORT, network=network), servers)
                change.notes["agent_mb"] = round(sum(map(resident_mb, own_processes(cluster, "n1"))), 1)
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
    rates = await _rates(client, urls, f"-c{CONNECTIONS}")
    figures = [_ratio("service_throughput_ratio", rates, "direct_per_s")]
    for keep_alive, flags in (("yes", ()), ("no", ("-H", "Connection: close"))):
        # wrk's own latencies leave out the handshake, and only its first packet meets the maps.
        times = [
            (1e6 / through, 1e6 / direct) for through, direct in await _rates(client, urls, "-c1", *flags)
        ]
        figures.append(_ratio("service_latency_ratio", times, "direct_us", keep_alive=keep_alive))
    return figures


def _ratio(name: str, pairs: list[tuple[float, float]], anchor: str, **notes: float | str) -> Figure:
    ratios = [through / direct for through, direct in pairs]
    notes["quartiles"] = f"{percentile(ratios, 0.25):.2f}-{percentile(ratios, 0.75):.2f}"
    return Figure(name, median(ratios), "ratio", None, anchor, median(pair[1] for pair in pairs), notes)


async def _rates(client: Client, urls: tuple[str, str], *flags: str) -> list[tuple[float, float]]:
    """The requests per second of both URLs, in each round."""
    rates = []
    for number in range(ROUNDS):
        found = {url: await _wrk(client, *flags, url) for url in (urls[::-1] if number % 2 else urls)}
        rates.append((found[urls[0]], found[urls[1]]))
    return rates


async def _wrk(client: Client, *words: str) -> float:
    # Its shortest duration is a second, but it also reports after SIGINT.
    limit = ("timeout", "--preserve-status", "--signal=INT", str(ROUND_SECONDS))
    said = await output_in(client, "client", *_PINNED, *limit, "wrk", "-t1", *words)
    rate = re.search(r"Requests/sec: +([1-9][\d.]*)", said)
    if rate is None or "Socket errors" in said or "Non-2xx" in said:
        raise RuntimeError(f"requests have failed:\n{said}")
    return float(rate[1])


async def _endpoint_changes(client: Client, caller: Caller, servers: list[str]) -> Figure:
    """Replaces a Service's endpoint: from the start of the write to the first answer of the new one."""
    taken, writes = [], []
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
