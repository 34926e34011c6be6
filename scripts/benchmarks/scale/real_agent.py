"""The benchmark `large_cluster_agent_mb`: the memory of one real agent in a cluster of 5,000 nodes.

Filling such a cluster takes most of an hour. So a stand-in for the leader sends the agent the nodes, Services
and EndpointSlices of the workload of the benchmark `scale`, in the leader's encoding. It needs root.
"""

import asyncio
import itertools
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from ipaddress import IPv4Network

from orchestra.aio.rpc.contract import Context, Method
from orchestra.aio.rpc.limits import WEB_KEEPALIVE
from orchestra.aio.rpc.native.server import Http2Server
from orchestra.control.agents.delivery.shared_chunks import Chunk, SharedEntry, TablePosition
from orchestra.control.agents.heartbeat_intervals import pace_of
from orchestra.control.controllers.network.plans.endpoint_slices import (
    MANAGED_BY,
    MANAGED_BY_LABEL,
    SERVICE_NAME_LABEL,
)
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery, meta
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.processes import anonymous_mb, cpu_seconds, peak_mb, proportional_mb
from scripts.benchmarks.scale import workload
from scripts.harness.own_network import may_enter_namespaces
from scripts.harness.simulated.agents import address_of

_NODES = 5000
_BASELINE_NODES = 3
_POD_CIDR = IPv4Network("10.128.0.0/10")
_SERVICE_CIDR = IPv4Network("10.96.0.0/16")
_ENDPOINTS_PER_SLICE = 100
_SYNC_SECONDS_MAX = 300
# By then, the agent has saved its Services and returned its free memory.
_SETTLE_SECONDS = 25
_SESSION = f"/{wire.DESCRIPTOR.services_by_name['Agents'].full_name}/Session"


def _endpoints(nodes: int) -> Iterator[discovery.Endpoint]:
    """Yields ready endpoints on each node in turn."""
    conditions = discovery.EndpointConditions(ready=True, serving=True, terminating=False)
    for host, node in itertools.product(range(10, 250), range(nodes)):
        address = str(_POD_CIDR[256 * node + host])
        yield discovery.Endpoint(addresses=[address], nodeName=f"sim-{node}", conditions=conditions)


def _shared_objects(nodes: int) -> Iterator[wire.OrderedObject]:
    """Yields the objects that every agent of a full cluster of this size receives."""
    cluster = wire.ClusterNetwork(
        pod_cidrs=[str(_POD_CIDR)], service_cidrs=[str(_SERVICE_CIDR)], domain="cluster.local"
    )
    yield wire.OrderedObject(cluster_network=cluster)
    for node in range(nodes):
        cidr = f"{_POD_CIDR[256 * node]}/24"
        network = wire.NodeNetwork(name=f"sim-{node}", address=address_of(node), pod_cidrs=[cidr])
        yield wire.OrderedObject(node_network=network)
    endpoints = _endpoints(nodes)
    for number, application in enumerate(workload.applications(nodes), 256):
        if not application.has_service:
            continue
        cluster_ip = str(_SERVICE_CIDR[number])
        service = core.Service(
            metadata=meta.ObjectMeta(namespace=application.namespace, name=application.name),
            spec=core.ServiceSpec(type="ClusterIP", clusterIP=cluster_ip, clusterIPs=[cluster_ip]),
        )
        service.spec.ports.add(port=80, protocol="TCP")
        yield wire.OrderedObject(service=service)
        labels = {SERVICE_NAME_LABEL: application.name, MANAGED_BY_LABEL: MANAGED_BY}
        for first in range(0, application.replicas, _ENDPOINTS_PER_SLICE):
            name = f"{application.name}-{first}"
            endpoint_slice = discovery.EndpointSlice(
                metadata=meta.ObjectMeta(namespace=application.namespace, name=name, labels=labels),
                addressType="IPv4",
                endpoints=itertools.islice(
                    endpoints, min(_ENDPOINTS_PER_SLICE, application.replicas - first)
                ),
            )
            endpoint_slice.ports.add(port=8080, protocol="TCP")
            yield wire.OrderedObject(endpoint_slice=endpoint_slice)


async def _initial_snapshot(nodes: int) -> list[wire.Orders]:
    updates = (wire.Orders(orders=[wire.Order(object=each)]) for each in _shared_objects(nodes))
    changes = [(None, SharedEntry(each.SerializeToString(), revision=1)) for each in updates]
    packs = await Chunk(TablePosition(1, 1, 0, 0), changes).packed()
    return [*map(wire.Orders.FromString, packs), wire.Orders(sequence=1, synced=True)]


async def _measure(nodes: int) -> Figure:
    snapshot = await _initial_snapshot(nodes)
    pace = pace_of(_NODES)
    is_applied = asyncio.Event()

    async def session(requests: AsyncIterator[wire.AgentMessage], context: Context) -> None:
        async for message in requests:
            if message.HasField("register"):
                welcome = wire.Welcome(heartbeat_interval_ms=pace.heartbeat_ms, pace=pace.message())
                await context.write(wire.MasterMessage(welcome=welcome).SerializeToString())
                for batch in snapshot:
                    await context.write(wire.MasterMessage(orders=batch).SerializeToString())
            elif message.HasField("applied"):
                is_applied.set()

    method = Method(
        _SESSION, session, wire.AgentMessage.FromString, None, streams_requests=True, streams_responses=True
    )
    server = Http2Server({_SESSION: method}, keepalive=WEB_KEEPALIVE, calls_max=100)
    port = await server.start("127.0.0.1:0")
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
        agent = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "orchestra.cli.main", "agent", "--name=sim-0", "--stop-pods"),
            *(f"--master=127.0.0.1:{port}", f"--address={address_of(0)}", f"--data-dir={folder}"),
        )
        try:
            await asyncio.wait_for(is_applied.wait(), _SYNC_SECONDS_MAX)
            await asyncio.sleep(_SETTLE_SECONDS)
            routes = len(_ip(f"route show root {_POD_CIDR}").splitlines())
            if routes < nodes:
                raise RuntimeError(f"the agent has set only {routes} routes for {nodes} nodes")
            notes: dict[str, float | int | str] = {
                "nodes": nodes,
                "anonymous_mb": round(anonymous_mb(agent.pid)),
                "peak_mb": round(peak_mb(agent.pid)),
                "cpu_s": cpu_seconds(agent.pid, children=True),
            }
            return Figure("large_cluster_agent_mb", proportional_mb(agent.pid), "MB", notes=notes)
        finally:
            if agent.returncode is None:
                agent.terminate()
            await agent.wait()
            await server.stop(0)


def _ip(command: str) -> str:
    return subprocess.check_output(["ip", *command.split()], text=True)


async def large_cluster_agent_mb() -> list[Figure]:
    """Measures the agent's main process without pods, in a cluster of 3 nodes and in one of 5,000."""
    if not may_enter_namespaces():
        raise RuntimeError("it needs root")
    # The other nodes seem to be on this link, which ends inside the benchmark's network namespace.
    _ip("link add lan up type veth peer name lan-peer")
    _ip("link set lan-peer up")
    _ip(f"address add {address_of(0)}/15 dev lan")
    return [await _measure(_BASELINE_NODES), await _measure(_NODES)]
