"""What 1,000 NetworkPolicies cost a pod's connections and its start, beside a cluster that has none."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from statistics import median

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.pb import networking
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.idle import own_processes
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper, start_times
from scripts.benchmarks.processes import proportional_mb
from scripts.benchmarks.throughput import (
    CONNECTIONS,
    NO_KEEP_ALIVE,
    OTHER_PORT,
    ROUNDS,
    from_pod,
    in_turns,
    nginx,
    ratio,
    start,
)
from scripts.benchmarks.tools import install
from scripts.harness.load import Caller
from scripts.harness.own_network import own_network
from scripts.harness.services import PORT, TARGET_PORT, network_of, service

POLICIES = 1_000
START_ROUNDS = 10
STARTS_EACH = 20
_WAIT_SECONDS = 120.0
_SILENCE_SECONDS = 0.5


def _policy(name: str, app: str, port: int) -> networking.NetworkPolicy:
    """Returns a policy that isolates all pods in both directions, and opens one port for one application."""
    made = networking.NetworkPolicy()
    made.metadata.name = name
    made.metadata.namespace = "default"
    made.spec.policyTypes[:] = ["Ingress", "Egress"]
    incoming = made.spec.ingress.add()
    outgoing = made.spec.egress.add()
    for rule, peers in ((incoming, getattr(incoming, "from")), (outgoing, outgoing.to)):
        rule.ports.add().port.intVal = port
        peers.add().podSelector.matchExpressions.add(key="app", operator="In", values=[app, "server"])
    return made


async def _passes(caller: Caller) -> bool:
    try:
        async with asyncio.timeout(_SILENCE_SECONDS):
            await caller.ask()
    except TimeoutError:
        return False
    return True


async def _isolate(client: Client, server: str) -> None:
    """Creates the policies, of which only the last lets the client in. Returns when they are in force."""
    for number in range(POLICIES - 1):
        await client.create(_policy(f"other-{number}", f"other-{number}", 10_000 + number))
    await client.create(_policy("the-last", "client", TARGET_PORT))
    async with network_of(client, "client") as network, asyncio.timeout(_WAIT_SECONDS):
        closed, opened = (Caller(server, port, network=network) for port in (OTHER_PORT, TARGET_PORT))
        while await _passes(closed) or not await _passes(opened):  # noqa: ASYNC110 - only a connection tells
            await asyncio.sleep(0.01)


@contextlib.asynccontextmanager
async def _cluster(*, has_policies: bool) -> AsyncIterator[tuple[Client, str, LocalCluster]]:
    """Runs a client and a server. Yields the API's client, the server's URL and the cluster."""
    async with contextlib.AsyncExitStack() as stack:
        # In one network, the packets of each cluster would pass the other's rules too.
        with own_network():
            cluster, client = await stack.enter_async_context(cluster_of(1))
            await need_pod_network(client)
        server = await start(client, nginx("server"))
        caller = sleeper("client")
        caller.metadata.labels["app"] = "client"
        await start(client, caller)
        address = (await client.create(service("server", app="server"))).spec.clusterIP
        if has_policies:
            await _isolate(client, server)
        yield client, f"http://{address}:{PORT}/", cluster


async def policy_costs() -> list[Figure]:
    """Measures two clusters in turns. In one of them every policy selects every pod."""
    install("http")
    async with (
        _cluster(has_policies=False) as (plain, plain_url, _),
        _cluster(has_policies=True) as (guarded, guarded_url, cluster),
    ):
        slower = []
        usual = []
        for _round in range(START_ROUNDS):
            slower += await start_times(guarded, STARTS_EACH)
            usual += await start_times(plain, STARTS_EACH)
        starts = latency("policy_pod_start_ms", slower, anchor="without_ms", anchor_value=median(usual))
        starts.notes["agent_mb"] = round(sum(map(proportional_mb, own_processes(cluster, "n1"))), 1)
        figures = []
        for keep_alive, flags in (("yes", ()), ("no", NO_KEEP_ALIVE)):
            words = (f"-c{CONNECTIONS}", *flags)
            ways = from_pod(guarded, *words, guarded_url), from_pod(plain, *words, plain_url)
            rates = await in_turns(*ways, rounds=2 * ROUNDS)
            figures.append(ratio("policy_throughput_ratio", rates, "without_per_s", keep_alive=keep_alive))
    return [*figures, starts]
