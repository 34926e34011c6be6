"""Detects that the store was restored from a backup, and so may be older than the pods and volumes on nodes.

A restored store gets a new cluster id. Each new leader calls `last_restore_ns`, which compares the current
cluster id with the id recorded under a key in the store. If they differ, it marks all pods as not ready until
their nodes report them again.

Agents that connect to the leader shortly afterwards are notified of the restore. Pods that were created after
the backup are missing from the restored store, but may be serving a Service. So for a grace period, a
notified agent keeps them running, and keeps using the EndpointSlices that it had before the restore.
"""

import asyncio
import contextlib
import re
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.feeds.drains import ready_uids
from orchestra.control.controllers.framework.contract import key_of
from orchestra.control.controllers.framework.writes import run_in_batches, unless_gone
from orchestra.informers import Informers, latest
from orchestra.objects.kinds import ENDPOINT_SLICE, POD
from orchestra.objects.pods.readiness import NODE_NOT_READY, is_marked_node_lost, is_ready
from orchestra.objects.times import time_from_ns
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, discovery
from orchestra.store.kv.contract import NoSpace, StoreUnavailable
from orchestra.store.mvcc.model import Compare, Put, Range, Txn

log = get_logger("agents")

# The store key that records the cluster's id as a leader last saw it. In the value, the id is followed by a
# space and, if there was a restore, by its wall time in nanoseconds.
_KEY: Final = b"/orchestra/origin"
# Agents that connect later than this after a restore are not notified of it.
_RECENT_MS: Final = 60_000
# How long to wait until the EndpointSlices list the pods as not ready. The wait needs a limit, because that
# never happens for a Service with `publishNotReadyAddresses`.
_ENDPOINT_SLICES_TIMEOUT_SECONDS: Final = 2.0
# How many pods are collected before their statuses are written.
_PODS_PER_BATCH: Final = 256


def restore_updates(restored_ns: int | None, now_ns: int) -> dict[Hashable, bytes]:
    """Returns the encoded update that notifies an agent of a recent restore, or nothing if there was none.

    The result is empty or {"restored": update}. "restored" identifies the update in the agent's outbox. Both
    arguments are wall times.
    """
    if restored_ns is None:
        return {}
    age_ms = abs(now_ns - restored_ns) // NS_PER_MS
    if age_ms >= _RECENT_MS:
        return {}
    order = agent.Order(object=agent.OrderedObject(restored=agent.Restored(age_ms=age_ms)))
    return {"restored": agent.Orders(orders=[order]).SerializeToString()}


async def last_restore_ns(
    objects: ObjectStore, informers: Informers, guards: Sequence[Compare], cluster: str
) -> int | None:
    """Returns the wall time of the last restore, or None. Call it before accepting connections from agents.

    If it detects a new restore, it marks all pods as not ready. `guards` are transaction conditions that hold
    only while this master leads. `cluster` is the cluster's id. Raises: ApiError, StoreUnavailable.
    """
    found = (await objects.store.range(Range(_KEY))).kvs
    value = found[0].value.decode(errors="replace") if found else ""
    recorded_cluster, _, recorded_time = value.partition(" ")
    if recorded_cluster == cluster:
        return int(recorded_time) if re.fullmatch("[0-9]{1,20}", recorded_time) else None
    restored_ns = None
    # A new cluster has no recorded id.
    if recorded_cluster:
        log.warning("the store was restored from a backup: asking the nodes what they run and hold")
        with writing_as(EXEMPT):
            await _mark_pods_not_ready(objects, informers)
        restored_ns = objects.clock.wall_ns()
    put = Put(_KEY, f"{cluster} {restored_ns or ''}".encode())
    # If the store is out of space, the leader must still start. The old id stays recorded, so the next leader
    # detects the same restore again.
    with contextlib.suppress(NoSpace):
        if not (await objects.store.txn(Txn(guards, [put]))).succeeded:
            raise StoreUnavailable("another master leads")
    return restored_ns


async def _mark_pods_not_ready(objects: ObjectStore, informers: Informers) -> None:
    """Marks all ready pods as not ready, and waits briefly until the EndpointSlices reflect that."""

    def mark_not_ready(pod: core.Pod) -> None:
        for condition in pod.status.conditions:
            if (condition.type, condition.status) == ("Ready", "True"):
                condition.status = "False"
                condition.reason = NODE_NOT_READY
                condition.message = (
                    "the store was restored from a backup, and the node has not reported the pod since"
                )
                condition.lastTransitionTime.CopyFrom(time_from_ns(objects.clock.wall_ns()))

    async def write(pod: core.Pod) -> None:
        metadata = pod.metadata
        await unless_gone(
            objects.mutate(
                POD, metadata.namespace, metadata.name, mark_not_ready, subresource="status", uid=metadata.uid
            )
        )

    uids: set[str] = set()
    ready: list[core.Pod] = []
    async for pod in informers.of(POD).iterate():
        # A pod that was already marked not ready because its node was lost needs no write, but an
        # EndpointSlice may still list it as ready.
        if is_ready(pod) or is_marked_node_lost(pod):
            uids.add(pod.metadata.uid)
        if is_ready(pod):
            ready.append(pod)
        if len(ready) == _PODS_PER_BATCH:
            await run_in_batches([partial(write, each) for each in ready])
            ready.clear()
    await run_in_batches([partial(write, each) for each in ready])
    # The keys of the EndpointSlices that still list one of these pods as ready.
    outdated: set[tuple[str, str]] = set()
    changed = asyncio.Event()

    def slice_changed(old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None) -> None:
        key = key_of(latest(old, new))
        if new is not None and not uids.isdisjoint(ready_uids(new)):
            outdated.add(key)
        else:
            outdated.discard(key)
        changed.set()

    # The "slices" in the method's name are time slices, not EndpointSlices: other tasks can run meanwhile.
    unsubscribe = await informers.of(ENDPOINT_SLICE).subscribe_time_sliced(slice_changed)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ENDPOINT_SLICES_TIMEOUT_SECONDS):
                while outdated:
                    changed.clear()
                    await changed.wait()
    finally:
        unsubscribe()
