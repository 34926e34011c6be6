"""Keeps a copy of a replicated volume on a second node, and makes a last one when its pods have stopped."""

import zlib
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.control.controllers.storage.plans.copies.model import (
    ARRIVAL_NS,
    Event,
    Run,
    Seen,
    Step,
    Wait,
    Write,
)
from orchestra.objects.volumes import DATA_FOLDER, HOLD, PROVIDED
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, Cleanup, Copies, Copy
from orchestra.objects.volumes.failover_readiness import AGEING, OWED, REPLICA_STATE, WHOLE
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyResult

JOB: Final = "replica"
_ZONE: Final = "topology.kubernetes.io/zone"
# The least time between copies for pods that keep ending while others run.
_OWED_PAUSE_NS: Final = 3 * NS_PER_SECOND


def _users(seen: Seen) -> list[core.Pod]:
    return [pod for pod in seen.pods if pod.spec.nodeName == seen.node]


def _is_stopping(seen: Seen) -> bool:
    """Whether pods of the volume are being stopped in good order, or their node is."""
    users = _users(seen)
    if seen.is_leaving(seen.node) or seen.is_unaccounted:
        return bool(users)
    return seen.is_up(seen.node) and any(map(is_deleting, users))


def standing(seen: Seen) -> str:
    """Returns what the volume's annotation STANDING has to be, or "" if it has no replica to keep."""
    annotations = seen.volume.metadata.annotations
    if not seen.is_replicated or PROVIDED not in annotations:
        return ""
    stored = annotations.get(REPLICA_STATE, "")
    lost_ns = seen.lost_ns(seen.node)
    ended_ns = seen.ended_ns
    # Pods that end after their node has crashed have not been stopped, but given up.
    has_ended = ended_ns is not None and (lost_ns is None or ended_ns < lost_ns or seen.is_leaving(seen.node))
    if _is_stopping(seen) or (has_ended and (seen.begun_ns is None or (ended_ns or 0) >= seen.begun_ns)):
        return OWED
    if lost_ns is not None:
        return stored
    # A new leader does not know when the last copy began.
    if seen.begun_ns is None and (stored == OWED or (stored != WHOLE and not _users(seen))):
        return OWED
    return AGEING if _users(seen) else WHOLE


def plan_copy(seen: Seen) -> Step:
    """Chooses the second node, and copies when it is time."""
    copies = seen.copies()
    annotations = seen.volume.metadata.annotations
    is_ready = PROVIDED in annotations and HOLD not in annotations and seen.is_up(seen.node)
    if not seen.is_replicated or copies.task or not is_ready:
        return Wait()
    for name in record.REPLICATED_PARAMETERS:
        if name in seen.parameters and not record.seconds_of(seen.parameters[name]):
            return _report(copies, f'{name} of its class must be a number above 0, such as "60"')
    if step := _place(seen, copies):
        return step
    node = copies.replica_node
    trouble = seen.troubles.get(JOB)
    if trouble and not copies.problem and trouble.tries > 1:
        return _report(copies, trouble.message)
    if any(chore.node == node for chore in copies.chores):
        return Wait()
    if seen.copied_ns is not None and copies.replica and copies.replica.node == node:
        pause_ns = seen.parameter_ns(record.COPY_SECONDS)
        if standing(seen) == OWED and not _is_stopping(seen):
            pause_ns = min(pause_ns, _OWED_PAUSE_NS) if _users(seen) else 0
        if seen.now_ns < seen.copied_ns + pause_ns:
            return Wait(seen.copied_ns + pause_ns)
    if seen.is_busy:
        return Wait(seen.now_ns + NS_PER_SECOND)
    commands = seen.copying(seen.node, DATA_FOLDER, node, COPY_FOLDER)
    return seen.when_due(Run(JOB, [commands], partial(_copied, seen, copies)))


def _report(copies: Copies, problem: str) -> Step:
    if problem == copies.problem:
        return Wait()
    event = Event("Warning", "ReplicationFailed", f"The volume is not being copied: {problem}")
    return Write(replace(copies, problem=problem), [event])


def _place(seen: Seen, copies: Copies) -> Step | None:
    """Returns the step that gives the replica a node, or None if its present one is right and connected.

    The replicas of a pod's claims belong on one node. So the volume with the first name chooses for all.
    """
    peers = [seen, *(each for each in seen.company.others if each.is_replicated and each.node == seen.node)]
    first = min(peers, key=lambda each: each.volume.metadata.name)
    node = copies.replica_node
    chosen = "" if first is seen else first.copies().replica_node
    if chosen and chosen != node and seen.is_up(chosen):
        return _switch(copies, chosen)
    if node and (lost_ns := seen.lost_ns(node)) is not None:
        until_ns = seen.dead_ns(lost_ns)
        if standing(seen) == OWED and not _users(seen):
            # Somebody may be waiting for this copy, to switch the machine off.
            until_ns = seen.now_ns if seen.is_leaving(node) else lost_ns + ARRIVAL_NS
        if seen.now_ns < until_ns:
            return Wait(until_ns)
    full = {name for each in peers for name in each.full}
    if node and seen.is_up(node):
        is_wrong = any(each.metadata.name == node and seen.why_ruled_out(each) for each in seen.nodes())
        if chosen != node and (is_wrong or node in full) and (best := _best(seen, first, full)):
            return None if best == node or (best in full and not is_wrong) else _switch(copies, best)
        return None
    best = _best(seen, first, full)
    return _switch(copies, best) if best else _report(copies, "no second node can run its pods")


def _best(seen: Seen, first: Seen, full: set[str]) -> str:
    """Returns the best node for the replicas, or "" if none will do.

    It prefers a node with room for the copies and the pods, then the one that has the last replica, then one
    in another zone. A hash spreads volumes over the nodes that remain.
    """
    nodes = seen.nodes()
    last = first.copies().replica
    zones = {node.metadata.name: node.metadata.labels.get(_ZONE) for node in nodes}

    def rank(node: core.Node) -> tuple[bool, bool, bool, bool, int]:
        name = node.metadata.name
        is_new = not last or name != last.node
        spread = zlib.crc32(f"{name}/{first.volume.metadata.name}".encode())
        return name in full, bool(seen.why_crowded(node)), is_new, zones[name] == zones.get(seen.node), spread

    fit = [
        node
        for node in nodes
        if node.metadata.name != seen.node
        and seen.is_up(node.metadata.name)
        and not (node.spec.unschedulable or seen.why_ruled_out(node, passing=True))
    ]
    return min(fit, key=rank).metadata.name if fit else ""


def _switch(copies: Copies, node: str) -> Step:
    if copies.replica_node not in ("", node, copies.replica.node if copies.replica else ""):
        copies.chores.append(Cleanup(copies.replica_node, "an unfinished replica", [COPY_FOLDER]))
    copies.replica_node = node
    copies.problem = ""
    return Write(copies)


def _copied(seen: Seen, copies: Copies, result: CopyResult) -> Write:
    """Records a finished replica. If the data has not changed, the record stays as it is."""
    old = copies.replica
    node = copies.replica_node
    events = []
    if old is None or old.node != node or copies.problem:
        events.append(Event("Normal", "Replicated", f"The volume has a replica on node {node}"))
    if old and old.node != node:
        copies.chores.append(Cleanup(old.node, "an outdated replica", [COPY_FOLDER]))
    if old is None or (old.node, old.checksum) != (node, result.checksum):
        copies.replica = Copy(REPLICA, node, COPY_FOLDER, seen.time, result.size, result.checksum)
    copies.problem = ""
    return Write(copies, events)
