"""Reads the objects from which applications and their weaknesses are derived."""

import asyncio

from orchestra.chaos.applications import Inventory, Workload
from orchestra.chaos.weaknesses import Weakness, weaknesses_of
from orchestra.client import Client
from orchestra.objects import kinds


async def read_inventory(client: Client, namespace: str = "") -> Inventory:
    """Reads one namespace, or all of them for "". Raises: ApiError."""
    nodes, pods, workloads, services, volumes, policies = await asyncio.gather(
        client.list(kinds.NODE),
        client.list(kinds.POD, namespace),
        _read_workloads(client, namespace),
        client.list(kinds.SERVICE, namespace),
        client.list(kinds.PERSISTENT_VOLUME),
        client.list(kinds.NETWORK_POLICY, namespace),
    )
    return Inventory(nodes.items, pods.items, workloads, services.items, volumes.items, policies.items)


async def _read_workloads(client: Client, namespace: str) -> list[Workload]:
    lists = await asyncio.gather(
        client.list(kinds.DEPLOYMENT, namespace),
        client.list(kinds.STATEFUL_SET, namespace),
        client.list(kinds.DAEMON_SET, namespace),
        client.list(kinds.REPLICA_SET, namespace),
        client.list(kinds.REPLICATION_CONTROLLER, namespace),
    )
    return [workload for each in lists for workload in each.items]


async def find_weaknesses(client: Client, namespace: str = "") -> list[Weakness]:
    """Returns why applications would not survive the loss of a node. "" means all namespaces.

    Raises: ApiError.
    """
    return weaknesses_of(await read_inventory(client, namespace))
