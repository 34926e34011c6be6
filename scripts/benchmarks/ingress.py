"""What the Ingress costs beside HAProxy by hand, how soon a new route answers, and whether requests fail."""

import asyncio
import contextlib
import itertools
import ssl
import time
from collections.abc import AsyncIterator, Sequence
from statistics import median

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.objects.kinds import INGRESS
from scripts.benchmarks import rolling
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.idle import own_processes
from scripts.benchmarks.pods import cluster_of, need_pod_network
from scripts.benchmarks.processes import proportional_mb
from scripts.benchmarks.routes import HAND_PORTS, Authority, Route, proxy_by_hand
from scripts.benchmarks.throughput import (
    CONNECTIONS,
    OTHER_PORT,
    Way,
    in_turns,
    nginx,
    rate_in,
    ratio,
    start,
)
from scripts.benchmarks.tools import install
from scripts.harness.load import Caller, Load, Tally
from scripts.harness.services import service
from scripts.harness.tour import Tour, expect

ROUTES = (10, 1_000)
NEW_ROUTES = 60
_PORTS = {"http": 80, "https": 443}
# Each round takes a second. On a slow machine, the TLS handshakes alone can fill a shorter round.
_ROUNDS = 10
_WAIT_SECONDS = 120.0
_POLL_SECONDS = 0.002
_CHANGE_PAUSE_SECONDS = 0.2


def _scheme(route: Route) -> str:
    return "https" if route.is_https else "http"


def _caller(address: str, ports: dict[str, int], route: Route, authority: Authority) -> Caller:
    return Caller(
        address, ports[_scheme(route)], name=route.host, tls=authority.trust if route.is_https else None
    )


async def _until_served(caller: Caller) -> None:
    async with asyncio.timeout(_WAIT_SECONDS):
        while True:
            try:
                await caller.ask()
            except (ConnectionError, ssl.SSLError, ValueError):
                await asyncio.sleep(_POLL_SECONDS)
            else:
                return


async def _prepare(client: Client, route: Route, app: str, authority: Authority) -> None:
    """Creates what the route's Ingress refers to."""
    await client.create(service(route.name, app=app))
    if route.is_https:
        await client.create(authority.secret(route))


async def ingress_costs() -> list[Figure]:
    """Each route has a host and a Service of its own, and every second one a certificate."""
    install("http")
    install("edge")
    figures = []
    authority = Authority()
    routes = [Route(f"app-{number}", number % 2 == 1) for number in range(max(ROUTES))]
    async with cluster_of(1) as (cluster, client):
        await need_pod_network(client)
        server = await start(client, nginx("server"))
        for have, count in zip((0, *ROUTES), ROUTES, strict=False):
            for route in routes[have:count]:
                await _prepare(client, route, "server", authority)
                await client.create(route.ingress())
            found = await _throughput(cluster, routes[:count], server, authority)
            found.append(await _new_routes(cluster, client, count, authority))
            for figure in found:
                figure.notes["routes"] = count
            figures += found
    return sorted(figures, key=lambda figure: figure.name)


def _wrk(address: str, ports: dict[str, int], route: Route) -> Way:
    url = f"{_scheme(route)}://{address}:{ports[_scheme(route)]}/"

    async def run() -> float:
        words = ("wrk", "-t1", "-d1s", f"-c{CONNECTIONS}", "-H", f"Host: {route.host}", url)
        process = await asyncio.create_subprocess_exec(*words, stdout=asyncio.subprocess.PIPE)
        return rate_in((await process.communicate())[0].decode())

    return run


async def _throughput(
    cluster: LocalCluster, routes: Sequence[Route], server: str, authority: Authority
) -> list[Figure]:
    """Runs wrk on the host against the last two routes, alternating between the two proxies."""
    figures = []
    proxies = ((cluster.address("n1"), _PORTS), ("127.0.0.1", HAND_PORTS))
    folder = cluster.data_dir / "by-hand"
    folder.mkdir(exist_ok=True)
    async with proxy_by_hand(folder, routes, f"{server}:{OTHER_PORT}", authority):
        for route in routes[-2:]:
            for proxy in proxies:
                await _until_served(_caller(*proxy, route, authority))
            rates = await in_turns(_wrk(*proxies[0], route), _wrk(*proxies[1], route), rounds=_ROUNDS)
            figures.append(ratio("ingress_throughput_ratio", rates, "by_hand_per_s", scheme=_scheme(route)))
    return figures


async def _new_routes(cluster: LocalCluster, client: Client, count: int, authority: Authority) -> Figure:
    """Measures from the start of an Ingress's creation to its first answer. Its Service is just as new."""
    taken = []
    writes = []
    routes = [Route(f"new-{count}-{number}", number % 2 == 1) for number in range(NEW_ROUTES)]
    for route in routes:
        await _prepare(client, route, "server", authority)
        began = time.perf_counter()
        await client.create(route.ingress())
        writes.append((time.perf_counter() - began) * 1000)
        await _until_served(_caller(cluster.address("n1"), _PORTS, route, authority))
        taken.append((time.perf_counter() - began) * 1000)
    for route in routes:
        await client.delete(INGRESS, "default", route.name)
    figure = latency("new_route_ms", taken, anchor="api_write_ms", anchor_value=median(writes))
    figure.notes["agent_mb"] = round(sum(map(proportional_mb, own_processes(cluster, "n1"))), 1)
    return figure


@contextlib.asynccontextmanager
async def _changing(
    client: Client, routes: Sequence[Route], authority: Authority
) -> AsyncIterator[list[int]]:
    """Keeps changing the routes and their certificates, and adds others. Yields the numbers of the changes."""
    done: list[int] = []

    async def change() -> None:
        for number in itertools.count():
            for route in routes:
                await client.apply(route.ingress(routes[number % len(routes)].name))
                if route.is_https:
                    await client.apply(authority.secret(route))
            # A pattern is one of the shapes for which HAProxy reloads.
            other = Route("other", is_https=False).ingress(routes[0].name)
            other.metadata.annotations["nginx.ingress.kubernetes.io/use-regex"] = "true"
            path = other.spec.rules[0].ingressRuleValue.http.paths[0]
            path.path = f"/{number // 10}/.*"
            path.pathType = "ImplementationSpecific"
            await client.apply(other)
            done.append(number)
            await asyncio.sleep(_CHANGE_PAUSE_SECONDS)

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(change())
        yield done
        task.cancel()


async def _restart_agent(tour: Tour, name: str) -> None:
    agent = tour.cluster.agents[name]
    tour.cluster.kill(agent)
    await tour.cluster.restart(agent)
    await wait_for_nodes(tour.client, tour.cluster, lambda line: None)


async def ingress_failed_requests() -> list[Figure]:
    """The machine calls the proxies of three nodes, while pods, routes and certificates change and agents die."""
    install("edge")
    kept = Tally()
    new = Tally()
    cycles = 0
    authority = Authority()
    routes = [Route("plain", is_https=False), Route("secure", is_https=True)]
    async with rolling.application(keep=False) as (tour, _), contextlib.AsyncExitStack() as stack:
        for route in routes:
            await _prepare(tour.client, route, "web", authority)
            await tour.client.apply(route.ingress())
        for node, route in itertools.product(map(tour.cluster.address, tour.cluster.agents), routes):
            await _until_served(_caller(node, _PORTS, route, authority))
            target = (node, _PORTS[_scheme(route)])
            tls = authority.trust if route.is_https else None
            # A handshake of TLS costs this process as much as many requests, so those are rarer.
            for tally, clients, pause in ((kept, 2, 0.001), (new, 1, 0.2) if tls else (new, 8, 0.001)):
                load = Load(
                    [target], clients, pause, keep_alive=tally is kept, name=route.host, tls=tls, tally=tally
                )
                await stack.enter_async_context(load)
        changes = await stack.enter_async_context(_changing(tour.client, routes, authority))
        agents = itertools.cycle(tour.cluster.agents)
        while min(kept.asked, new.asked) < rolling.REQUESTS:
            await rolling.change(tour)
            await _restart_agent(tour, next(agents))
            cycles += 1
    expect(len(kept.answers) == len(new.answers) == 2, "not both versions have answered")
    notes = {"cycles": cycles, "route_changes": len(changes)}
    return [
        rolling.failures("ingress_failed_requests", tally, keep_alive=keep_alive, **notes)
        for keep_alive, tally in (("yes", kept), ("no", new))
    ]
