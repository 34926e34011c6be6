"""Waits until the nodes of a local cluster are Ready, and until they answer on a Service's NodePorts."""

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import first_of
from orchestra.base.errors import DeadlineExceeded, OrchestraError, Unavailable
from orchestra.client.waiting.readiness import ROLLOUT_SECONDS, Show
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.records import ClusterRecord
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE
from orchestra.objects.pods.readiness import is_ready

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.pb import core


READY_SECONDS = 60.0


async def wait_for_nodes(client: "Client", cluster: LocalCluster, show: Show) -> None:
    """Waits until all nodes are Ready, and passes lines of progress to `show`.

    Raises: OrchestraError after READY_SECONDS, or if the masters fail to start.
    """
    show("waiting for the master" if len(cluster.masters) == 1 else "waiting for the masters")
    try:
        await first_of(wait_for_ready_nodes(client, cluster.agents, show), cluster.failed.wait())
        if cluster.failed.is_set():
            raise cluster.start_error()
    except TimeoutError:
        logs = "\n".join(f"{name}: {master.log_tail()}" for name, master in cluster.masters.items())
        raise OrchestraError(
            f"the nodes are not Ready after {READY_SECONDS:g} s; the masters' logs end with\n{logs}"
        ) from None


async def wait_for_ready_nodes(client: "Client", names: Collection[str], show: Show) -> None:
    """Waits until the nodes with these names are Ready. Raises: TimeoutError after READY_SECONDS."""

    def ready(nodes: "Mapping[str, core.Node]") -> bool:
        count = sum(is_ready(node) for node in nodes.values() if node.metadata.name in names)
        show(f"{count} of {len(names)} nodes are Ready")
        return count >= len(names)

    await watch_objects_until(client, NODE, "", ready, READY_SECONDS)


async def wait_for_agents(client: "Client", count: int) -> None:
    """Waits until `count` agents are connected. Raises: TimeoutError after READY_SECONDS.

    After a restart of a cluster, its nodes may still be Ready from the last run before their agents connect.
    """
    backoff = Backoff(initial_ms=20, limit_ms=500)
    async with asyncio.timeout(READY_SECONDS):
        while True:
            with contextlib.suppress(Unavailable, DeadlineExceeded):
                if (await client.status()).agents_connected >= count:
                    return
            await asyncio.sleep(backoff.next_ms() / 1000)


async def serving_nodes(
    client: "Client", cluster: LocalCluster | ClusterRecord, service: "core.Service"
) -> list[str]:
    """Returns the names of the nodes that answer on a Service's node ports."""
    if service.spec.externalTrafficPolicy != "Local":
        return list(cluster.agents)
    labels = f"kubernetes.io/service-name={service.metadata.name}"
    slices = (await client.list(ENDPOINT_SLICE, service.metadata.namespace, labels=labels)).items
    with_endpoints = {
        endpoint.nodeName for each in slices for endpoint in each.endpoints if endpoint.conditions.ready
    }
    return [name for name in cluster.agents if name in with_endpoints]


async def wait_for_node_ports(
    cluster: LocalCluster | ClusterRecord, service: "core.Service", nodes: Sequence[str] | None = None
) -> list[tuple[str, int]]:
    """Waits until nodes, by default all, accept connections on a Service's TCP node ports.

    Waiting for a ready endpoint is not enough, because a node may receive the EndpointSlice later than the
    caller does. Returns a (node address, node port) pair for each node and port.

    Raises: OrchestraError after ROLLOUT_SECONDS.
    """
    targets = [
        (cluster.address(agent), port.nodePort)
        for port in service.spec.ports
        if port.nodePort and port.protocol == "TCP"
        for agent in (cluster.agents if nodes is None else nodes)
    ]
    try:
        async with asyncio.timeout(ROLLOUT_SECONDS):
            for host, port in targets:
                await _until_connected(host, port)
    except TimeoutError:
        raise OrchestraError(
            f"service/{service.metadata.name} does not answer on every node after {ROLLOUT_SECONDS:g} s"
        ) from None
    return targets


async def _until_connected(host: str, port: int) -> None:
    backoff = Backoff(initial_ms=5, limit_ms=200)
    while True:
        try:
            _, writer = await asyncio.open_connection(host, port)
        except OSError:
            await asyncio.sleep(backoff.next_ms() / 1000)
        else:
            writer.close()
            return
