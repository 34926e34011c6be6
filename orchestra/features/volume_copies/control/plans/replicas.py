"""Plans the periodic copying of a replicated volume to its replica on a second node.

When the volume's pods stop gracefully, a *final copy* is made at once, so that a planned stop loses no data.
The *replica state*, which an annotation of the volume shows, is one of:

- `AGEING`: pods are running, so a crash would lose their writes since the last replication.
- `OWED`: the pods or their node have stopped gracefully, and the final copy is still missing.
- `WHOLE`: no pod has run since the last replication began.

The observed times `replication_begun_ns`, `replicated_ns` and `pod_ended_ns` are kept only in memory. Under a
new leader, each is None until its event happens again.
"""

import zlib
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans.cleanup import failure_key_of
from orchestra.features.volume_copies.control.plans.model import (
    RECONNECT_GRACE_NS,
    CopyStep,
    RunCopyCommands,
    VolumeEvent,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.objects import volumes
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.volumes import DATA_FOLDER, HOLD, PROVIDED
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, Cleanup, Copies, Copy
from orchestra.objects.volumes.failover_readiness import AGEING, OWED, REPLICA_STATE, WHOLE
from orchestra.pb import core
from orchestra.pb.copies_v1_pb2 import CopyResult

# The key in `observed.failures` under which consecutive failed replications are counted.
FAILURE_KEY: Final = "replica"
_ZONE: Final = "topology.kubernetes.io/zone"
# Each pod that ends triggers a final copy. While other pods still use the volume, that copy starts no sooner
# than this long after the previous one, unless the regular interval is shorter.
_FINAL_COPY_INTERVAL_NS: Final = 3 * NS_PER_SECOND
# A drain gives up after this many failures of the final copy, which take about 8 s.
_FINAL_COPY_TRIES: Final = 5
_FRESH_NS: Final = 30 * NS_PER_SECOND
_LONG_PAUSE_SECONDS: Final = 15
_REST_SECONDS_MAX: Final = 3600


def rest_ns(pause_seconds: float) -> int:
    """Returns how long pods run undisturbed after a pause: ten times as long, if the pause was long."""
    is_long = pause_seconds > _LONG_PAUSE_SECONDS
    return int(min(10 * pause_seconds, _REST_SECONDS_MAX) * NS_PER_SECOND) if is_long else 0


def _pods_on_node(observed: VolumeObserved) -> list[core.Pod]:
    return [pod for pod in observed.pods if pod.spec.nodeName == observed.node]


def _is_stopping(observed: VolumeObserved) -> bool:
    """Whether the volume's pods, or the node that they run on, are being stopped gracefully."""
    pods = _pods_on_node(observed)
    if observed.has_failed_disk(observed.node):
        return False
    if observed.is_leaving(observed.node) or observed.is_absent_after_planned_stop:
        return bool(pods)
    return observed.is_connected(observed.node) and any(map(is_deleting, pods))


def replica_state(observed: VolumeObserved) -> str:
    """Returns the value for REPLICA_STATE, or "" if the volume needs no replica or is not created yet."""
    annotations = observed.volume.metadata.annotations
    if not observed.is_replicated or PROVIDED not in annotations:
        return ""
    stored = annotations.get(REPLICA_STATE, "")
    lost_ns = observed.lost_since_ns(observed.node)
    ended_ns = observed.pod_ended_ns
    # A pod that ends after its node has crashed was evicted, which is not a graceful stop.
    is_leaving = observed.is_leaving(observed.node) and not observed.has_failed_disk(observed.node)
    has_ended = ended_ns is not None and (lost_ns is None or ended_ns < lost_ns or is_leaving)
    has_ended_since_copy = has_ended and (
        observed.replication_begun_ns is None or (ended_ns or 0) >= observed.replication_begun_ns
    )
    if _is_stopping(observed) or has_ended_since_copy:
        return OWED
    if lost_ns is not None:
        return stored
    # A master that has just taken over the controllers does not know when the last replication began, and so
    # makes a final copy to be safe.
    if observed.replication_begun_ns is None and (
        stored == OWED or (stored != WHOLE and not _pods_on_node(observed))
    ):
        return OWED
    return AGEING if _pods_on_node(observed) else WHOLE


def plan_copy(observed: VolumeObserved) -> CopyStep:
    """Chooses the replica's node, and copies the volume when that is due."""
    copies = observed.copies()
    annotations = observed.volume.metadata.annotations
    is_ready = PROVIDED in annotations and HOLD not in annotations and observed.is_connected(observed.node)
    if not observed.is_replicated or copies.task or not is_ready:
        return Wait()
    if why := _why_misconfigured(observed):
        return _report_problem(copies, why)
    if step := _place_replica(observed, copies):
        return step
    node = copies.replica_node
    failures = observed.failures.get(FAILURE_KEY)
    if failures and not copies.problem and failures.tries > 1:
        return _report_problem(copies, failures.message)
    if any(chore.node == node for chore in copies.chores):
        return Wait()
    # Only a copy clears a problem, such as that the replica's node was away.
    is_placed = copies.replica and copies.replica.node == node and not copies.problem
    if observed.replicated_ns is not None and is_placed:
        pause_ns = observed.parameter_ns(record.COPY_SECONDS)
        if replica_state(observed) == OWED and not _is_stopping(observed):
            pause_ns = min(pause_ns, _FINAL_COPY_INTERVAL_NS) if _pods_on_node(observed) else 0
        if observed.now_ns < observed.replicated_ns + pause_ns:
            return Wait(observed.replicated_ns + pause_ns)
    if observed.now_ns < observed.next_pause_ns and _pods_on_node(observed):
        return Wait(observed.next_pause_ns)
    if observed.is_replication_limit_reached:
        # Too many other volumes are being replicated at the moment.
        return Wait(observed.now_ns + NS_PER_SECOND)
    commands = observed.copy_commands(observed.node, DATA_FOLDER, node, COPY_FOLDER)
    for _, command in commands:
        command.is_replication = True
    step = RunCopyCommands(
        failure_key=FAILURE_KEY, commands=[commands], on_success=partial(_record_replica, observed, copies)
    )
    return observed.run_or_wait(step)


def _why_misconfigured(observed: VolumeObserved) -> str:
    # `seconds_of` returns 0 for an invalid value.
    for name in record.REPLICATED_PARAMETERS:
        if name in observed.parameters and not record.seconds_of(observed.parameters[name]):
            return f'{name} of its class must be a number above 0, such as "60"'
    return ""


def final_copy_on(observed: VolumeObserved, node: str) -> Copy | None:
    """Returns the replica if it is on this node, has just been made, and no pod has run since it began."""
    replica = observed.copies().replica
    # An older one may lack what somebody has written on the node itself.
    is_fresh = observed.replicated_ns is not None and observed.now_ns - observed.replicated_ns < _FRESH_NS
    is_final = is_fresh and replica_state(observed) == WHOLE
    return replica if is_final and replica and replica.node == node else None


def has_no_place(observed: VolumeObserved) -> bool:
    """Whether the volume has no replica, and no other node may ever have one. It is like a local volume."""
    others = (node for node in observed.nodes() if node.metadata.name != observed.node)
    return observed.copies().replica is None and all(map(observed.why_ruled_out, others))


def why_no_final_copy(observed: VolumeObserved) -> str:
    """Returns why it is useless to wait for the final copy of a volume without a task, or ""."""
    copies = observed.copies()
    lost_ns = observed.lost_since_ns(observed.node)
    if lost_ns is not None:
        is_lasting = observed.now_ns > lost_ns + RECONNECT_GRACE_NS
        return f"the node {observed.how_lost(observed.node)}" if is_lasting else ""
    failures = observed.failures.get(FAILURE_KEY) or observed.failures.get(
        failure_key_of(copies.replica_node)
    )
    if failures and failures.tries >= _FINAL_COPY_TRIES:
        return failures.message
    # Any other problem may date from the time when the pods still ran.
    if copies.problem and _place_replica(observed, copies) == Wait():
        return copies.problem
    return _why_misconfigured(observed) or volumes.why_held(observed.volume)


def _report_problem(copies: Copies, problem: str) -> CopyStep:
    if problem == copies.problem:
        return Wait()
    event = VolumeEvent("Warning", "ReplicationFailed", f"The volume is not being copied: {problem}")
    return Write(replace(copies, problem=problem), [event])


def _place_replica(observed: VolumeObserved, copies: Copies) -> CopyStep | None:
    """Returns the step towards a new node for the replica, or None if its node is suitable and connected.

    The replicas of a pod's volumes must be on one node, so the volume whose name sorts first chooses for all.
    """
    peers = [
        observed,
        *(each for each in observed.group.others if each.is_replicated and each.node == observed.node),
    ]
    first = min(peers, key=lambda each: each.volume.metadata.name)
    node = copies.replica_node
    chosen = "" if first is observed else first.copies().replica_node
    if chosen and chosen != node and observed.is_connected(chosen):
        return _switch_node(copies, chosen)
    lost_ns = observed.lost_since_ns(node) if node else None
    if lost_ns is not None:
        # Normally, wait for the replica's node until it has been lost long enough for a failover.
        until_ns = observed.dead_at_ns(node, lost_ns)
        if replica_state(observed) == OWED and not _pods_on_node(observed):
            # A node drain or a shutdown may be waiting for this final copy, so choose another node soon.
            until_ns = observed.now_ns if observed.is_leaving(node) else lost_ns + RECONNECT_GRACE_NS
        if observed.now_ns < until_ns:
            return Wait(until_ns)
    full = {name for each in peers for name in each.full_nodes}
    if node and observed.is_connected(node):
        is_ruled_out = any(
            each.metadata.name == node and observed.why_ruled_out(each) for each in observed.nodes()
        )
        if chosen == node or not (is_ruled_out or node in full):
            return None
        best = _best_node(observed, first, full)
        # Nothing is gained by going from one full node to another.
        if not best or best == node or (best in full and not is_ruled_out):
            return None
        return _switch_node(copies, best)
    best = _best_node(observed, first, full)
    if best:
        return _switch_node(copies, best)
    problem = "no second node can run its pods"
    if any(map(observed.stays_off, observed.nodes())):
        problem += f", and a public node gets no copy of it without the label {HOME_LABEL}=true"
    return _report_problem(copies, problem)


def _best_node(observed: VolumeObserved, first: VolumeObserved, full: set[str]) -> str:
    """Returns the best node for the group's replicas, or "". `first` is the volume that chooses for all.

    In this order, it prefers a node with disk space for the replicas, a node on which the pods fit, the node
    of the current replica, and a node in another zone. A hash spreads volumes over equally good nodes.
    """
    nodes = observed.nodes()
    last = first.copies().replica
    zones = {node.metadata.name: node.metadata.labels.get(_ZONE) for node in nodes}

    def rank(node: core.Node) -> tuple[bool, bool, bool, bool, int]:
        name = node.metadata.name
        is_new = not last or name != last.node
        spread = zlib.crc32(f"{name}/{first.volume.metadata.name}".encode())
        return (
            name in full,
            bool(observed.why_unschedulable(node)),
            is_new,
            zones[name] == zones.get(observed.node),
            spread,
        )

    candidates = [
        node
        for node in nodes
        if node.metadata.name != observed.node
        and observed.is_connected(node.metadata.name)
        and not (node.spec.unschedulable or observed.why_ruled_out(node, include_transient_taints=True))
    ]
    return min(candidates, key=rank).metadata.name if candidates else ""


def _switch_node(copies: Copies, node: str) -> CopyStep:
    """Records another node for the next replica. A partial copy on the previous node is cleaned up."""
    if copies.replica_node not in ("", node, copies.replica.node if copies.replica else ""):
        copies.chores.append(Cleanup(copies.replica_node, "an unfinished replica", [COPY_FOLDER]))
    copies.replica_node = node
    copies.problem = ""
    return Write(copies)


def _record_replica(observed: VolumeObserved, copies: Copies, result: CopyResult) -> Write:
    """Records a finished replication. If the data has not changed, the record stays as it is."""
    old = copies.replica
    node = copies.replica_node
    events = []
    if old is None or old.node != node or copies.problem:
        events.append(VolumeEvent("Normal", "Replicated", f"The volume has a replica on node {node}"))
    if old and old.node != node:
        copies.chores.append(Cleanup(old.node, "an outdated replica", [COPY_FOLDER]))
    if old is None or (old.node, old.checksum) != (node, result.checksum):
        copies.replica = Copy(
            name=REPLICA,
            node=node,
            folder=COPY_FOLDER,
            time=observed.wall_seconds,
            size=result.size,
            checksum=result.checksum,
        )
    copies.problem = ""
    return Write(copies, events)
