"""Notices that the store was restored from a backup, and so may be older than what the nodes run and hold.

A restored store has a new cluster id. Each leader compares it with the one that the store itself names.
"""

import asyncio
import contextlib
import re
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.feeds.drains import ready_uids
from orchestra.control.controllers.framework.contract import key_of
from orchestra.control.controllers.framework.writes import run_in_batches, unless_gone
from orchestra.objects.kinds import ENDPOINT_SLICE, POD
from orchestra.objects.pods.readiness import NODE_NOT_READY, is_marked_node_lost, is_ready
from orchestra.objects.times import time_from_ns
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, discovery
from orchestra.store.informer import Informers, latest
from orchestra.store.kv.contract import NoSpace, StoreUnavailable
from orchestra.store.mvcc.model import Compare, Put, Range, Txn
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.authors import EXEMPT, writing_as

log = get_logger("agents")

# The cluster's id, a space, and the time of the last restore if there has been one.
_KEY: Final = b"/orchestra/origin"
# Agents that connect later than this are not told.
_RECENT_MS: Final = 60_000
# A Service that publishes unready addresses never drops them, so the wait for that has an end.
_SLICES_SECONDS: Final = 2.0
_DOUBTED_AT_ONCE: Final = 256


def restore_orders(restored_ns: int | None, now_ns: int) -> dict[Hashable, bytes]:
    """Returns the order that tells an agent of a restore, or none if that is long ago."""
    if restored_ns is None or (age_ms := abs(now_ns - restored_ns) // NS_PER_MS) >= _RECENT_MS:
        return {}
    order = agent.Order(object=agent.OrderedObject(restored=agent.Restored(age_ms=age_ms)))
    return {"restored": agent.Orders(orders=[order]).SerializeToString()}


async def last_restore_ns(
    objects: ObjectStore, informers: Informers, guards: Sequence[Compare], cluster: str
) -> int | None:
    """Returns the wall time of the last restore, if there has been one. Call it before any agent is served.

    The first leader of a restored store takes all pods for not ready, until their nodes report otherwise.
    Raises: ApiError, StoreUnavailable.
    """
    found = (await objects.store.range(Range(_KEY))).kvs
    named, _, time = (found[0].value.decode(errors="replace") if found else "").partition(" ")
    if named == cluster:
        return int(time) if re.fullmatch("[0-9]{1,20}", time) else None
    restored_ns = None
    if named:
        log.warning("the store was restored from a backup: asking the nodes what they run and hold")
        with writing_as(EXEMPT):
            await _doubt_pods(objects, informers)
        restored_ns = objects.clock.wall_ns()
    put = Put(_KEY, f"{cluster} {restored_ns or ''}".encode())
    # Agents are served also with a full disk. The next leader then does all this again.
    with contextlib.suppress(NoSpace):
        if not (await objects.store.txn(Txn(guards, [put]))).succeeded:
            raise StoreUnavailable("another master leads")
    return restored_ns


async def _doubt_pods(objects: ObjectStore, informers: Informers) -> None:
    def doubt(pod: core.Pod) -> None:
        for ready in (
            each for each in pod.status.conditions if (each.type, each.status) == ("Ready", "True")
        ):
            ready.status = "False"
            ready.reason = NODE_NOT_READY
            ready.message = (
                "the store was restored from a backup, and the node has not reported the pod since"
            )
            ready.lastTransitionTime.CopyFrom(time_from_ns(objects.clock.wall_ns()))

    async def write(pod: core.Pod) -> None:
        its = pod.metadata
        await unless_gone(
            objects.mutate(POD, its.namespace, its.name, doubt, subresource="status", uid=its.uid)
        )

    uids: set[str] = set()
    ready: list[core.Pod] = []
    async for pod in informers.of(POD).iterate():
        if is_ready(pod) or is_marked_node_lost(pod):
            uids.add(pod.metadata.uid)
        if is_ready(pod):
            ready.append(pod)
        if len(ready) == _DOUBTED_AT_ONCE:
            await run_in_batches([partial(write, each) for each in ready])
            ready.clear()
    await run_in_batches([partial(write, each) for each in ready])
    # The keys of the slices that still have one of the pods as ready.
    outdated: set[tuple[str, str]] = set()
    changed = asyncio.Event()

    def slice_changed(old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None) -> None:
        is_outdated = new is not None and not uids.isdisjoint(ready_uids(new))
        (outdated.add if is_outdated else outdated.discard)(key_of(latest(old, new)))
        changed.set()

    unsubscribe = await informers.of(ENDPOINT_SLICE).subscribe_in_slices(slice_changed)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_SLICES_SECONDS):
                while outdated:
                    changed.clear()
                    await changed.wait()
    finally:
        unsubscribe()
