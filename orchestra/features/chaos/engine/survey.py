"""Reads the state of a cluster and of its applications, also while masters come and go."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from orchestra.base.errors import DeadlineExceeded, NotSupported, Unavailable
from orchestra.client import Client
from orchestra.features.chaos.engine.applications import Inventory, Workload
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.features.chaos.engine.weaknesses import Weakness, weaknesses_of
from orchestra.objects import kinds
from orchestra.pb.api_v1_pb2 import ClusterMember

T = TypeVar("T")

# The errors to expect while a fault keeps a master or a node away.
TRANSIENT: Final = (Unavailable, DeadlineExceeded)
POLL_SECONDS: Final = 0.4
# How long masters may need to elect a leader, and agents to reconnect to it.
PATIENCE_SECONDS: Final = 60.0


def now() -> float:
    """Returns the time of the event loop's clock, which all times of a run refer to. Units: seconds."""
    return asyncio.get_running_loop().time()


async def patiently(call: Callable[[], Awaitable[T]], seconds: float = PATIENCE_SECONDS) -> T:
    """Repeats a call while it fails with a transient error, for at most this long. Raises: ApiError."""
    deadline = now() + seconds
    while True:
        try:
            return await call()
        except TRANSIENT:
            if now() > deadline:
                raise
        await asyncio.sleep(POLL_SECONDS)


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


async def find_weaknesses(client: Client) -> list[Weakness]:
    """Returns why applications would not survive the loss of a node. Raises: ApiError."""
    return weaknesses_of(await read_inventory(client, ""))


async def read_masters(client: Client) -> Sequence[ClusterMember]:
    """Returns the masters, or none if the store is an external etcd cluster. Raises: ApiError."""
    try:
        return (await client.members()).members
    except NotSupported:
        return ()


async def read_state(client: Client, namespace: str) -> ClusterState:
    """Reads the masters and the inventory. Raises: ApiError."""
    masters = await read_masters(client)
    return ClusterState.of(await read_inventory(client, namespace), masters)


async def poll_state(client: Client, namespace: str) -> ClusterState | None:
    """Like `read_state`, but returns None while no master answers."""
    try:
        return await read_state(client, namespace)
    except TRANSIENT:
        return None
