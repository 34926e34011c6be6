"""Keeps a copy of a replicated volume on a second node, and fails over to it when the first is lost."""

import zlib
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.copies import tasks
from orchestra.control.controllers.plans.copies.model import Event, Run, Seen, Step, Wait, Write
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.objects.times import format_seconds
from orchestra.objects.volumes import DATA_FOLDER, HOLD, PROVIDED
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import COPY_FOLDER, REPLICA, Chore, Copies, Copy, Task
from orchestra.pb.copies_v1_pb2 import CopyResult

JOB: Final = "replica"
_ZONE: Final = "topology.kubernetes.io/zone"


def _parameter_ns(seen: Seen, name: str) -> int:
    seconds = record.seconds_of(seen.parameters.get(name, "")) or int(record.REPLICATED_PARAMETERS[name])
    return seconds * NS_PER_SECOND


def _dead_ns(seen: Seen, lost_ns: int) -> int:
    """Returns the time at which a lost node is given up, which is never before its lease has surely ended."""
    return lost_ns + max(_parameter_ns(seen, record.FAILOVER_SECONDS), safe_after_ns(seen.lease_ns))


def plan_failover(seen: Seen) -> Step:
    """Plans the switch to the replica when the volume's node is lost.

    A failover loses the latest writes. So it happens only if a pod waits for the volume, and only after the
    pods of the lost node were evicted.
    """
    copies, lost_ns = seen.copies(), seen.lost_ns(seen.node)
    replica, task = copies.replica, copies.task
    if lost_ns is None or replica is None or record.COPY_SECONDS not in seen.parameters:
        return Wait()
    if (
        not seen.is_up(replica.node)
        or not seen.pods
        or any(pod.spec.nodeName == seen.node for pod in seen.pods)
    ):
        return Wait()
    if task is None and HOLD in seen.volume.metadata.annotations:
        return Wait()
    # The running task is installing a complete copy on a connected node, which is better than the replica.
    if task and task.stage == record.INSTALLING and seen.is_up(task.node):
        return Wait()
    if seen.now_ns < (dead_ns := _dead_ns(seen, lost_ns)):
        return Wait(dead_ns)
    # The old task ends in the write that begins the failover, so that the hold is not lifted in between.
    ended = tasks.give_up(seen, f'node "{seen.node}" is lost') if task else Write(copies)
    when = format_seconds(replica.time)
    task = Task(seen.volume.metadata.resourceVersion, record.FAILOVER, replica.node, summary=f"as of {when}")
    message = (
        f"Node {seen.node} is lost. The volume goes on from its replica on node {replica.node}, "
        f"which may lack what was written after {when}"
    )
    events = [*ended.events, Event("Warning", "VolumeFailover", message)]
    return replace(tasks.begin_install(ended.copies, task), events=events)


def plan_copy(seen: Seen) -> Step:
    """Chooses the second node, and copies when it is time."""
    copies, annotations = seen.copies(), seen.volume.metadata.annotations
    is_ready = PROVIDED in annotations and HOLD not in annotations and seen.is_up(seen.node)
    if record.COPY_SECONDS not in seen.parameters or copies.task or not is_ready:
        return Wait()
    for name in record.REPLICATED_PARAMETERS:
        if name in seen.parameters and not record.seconds_of(seen.parameters[name]):
            return _report(copies, f'{name} of its class must be a number above 0, such as "60"')
    node = copies.replica_node
    lost_ns = seen.lost_ns(node) if node else None
    if lost_ns is not None and seen.now_ns < _dead_ns(seen, lost_ns):
        return Wait(_dead_ns(seen, lost_ns))
    if not node or lost_ns is not None:
        return _choose(seen, copies)
    if (trouble := seen.troubles.get(JOB)) and not copies.problem and trouble.tries > 1:
        return _report(copies, trouble.message)
    if any(chore.node == node for chore in copies.chores):
        return Wait()
    if seen.copied_ns is not None and copies.replica and copies.replica.node == node:
        due_ns = seen.copied_ns + _parameter_ns(seen, record.COPY_SECONDS)
        if seen.now_ns < due_ns:
            return Wait(due_ns)
    if seen.is_busy:
        return Wait(seen.now_ns + NS_PER_SECOND)
    commands = seen.copying(seen.node, DATA_FOLDER, node, COPY_FOLDER)
    return seen.when_due(Run(JOB, [commands], partial(_copied, seen, copies)))


def _report(copies: Copies, problem: str) -> Step:
    if problem == copies.problem:
        return Wait()
    event = Event("Warning", "ReplicationFailed", f"The volume is not being copied: {problem}")
    return Write(replace(copies, problem=problem), [event])


def _choose(seen: Seen, copies: Copies) -> Step:
    """Chooses the node for the replica.

    It prefers the node that has the last replica, then a node in another zone. A hash spreads volumes over
    the nodes that remain.
    """
    nodes, last = seen.nodes(), copies.replica.node if copies.replica else ""
    zones = {node.metadata.name: node.metadata.labels.get(_ZONE) for node in nodes}
    fit = [
        node.metadata.name for node in nodes if node.metadata.name != seen.node and not seen.why_unfit(node)
    ]
    if not fit:
        return _report(copies, "no second node can run its pods")

    def rank(name: str) -> tuple[bool, bool, int]:
        spread = zlib.crc32(f"{name}/{seen.volume.metadata.name}".encode())
        return name != last, zones[name] == zones.get(seen.node), spread

    if copies.replica_node not in ("", last):
        copies.chores.append(Chore(copies.replica_node, "an unfinished replica", [COPY_FOLDER]))
    copies.replica_node, copies.problem = min(fit, key=rank), ""
    return Write(copies)


def _copied(seen: Seen, copies: Copies, result: CopyResult) -> Write:
    """Records a finished replica. If the data has not changed, the record stays as it is."""
    old, node, events = copies.replica, copies.replica_node, []
    if old is None or old.node != node or copies.problem:
        events.append(Event("Normal", "Replicated", f"The volume has a replica on node {node}"))
    if old and old.node != node:
        copies.chores.append(Chore(old.node, "an outdated replica", [COPY_FOLDER]))
    if old is None or (old.node, old.checksum) != (node, result.checksum):
        copies.replica = Copy(REPLICA, node, COPY_FOLDER, seen.time, result.size, result.checksum)
    copies.problem = ""
    return Write(copies, events)
