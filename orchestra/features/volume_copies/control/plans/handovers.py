"""Plans the *handover* of a replicated volume: its move from a cordoned node, for pods that wait to start.

It does not matter who has evicted the pods, so `kubectl drain` moves volumes too. The move begins after the
final copy, so the replica is complete even if the node is switched off in the middle.

A volume is also handed over once another volume of its pods has left a failed disk of the same node.
"""

import zlib
from dataclasses import replace
from typing import Final

from orchestra.control.controllers.plans.failover import tolerates
from orchestra.features.volume_copies.control.plans import failovers, tasks
from orchestra.features.volume_copies.control.plans.model import CopyStep, VolumeObserved, Wait, Write
from orchestra.features.volume_copies.control.plans.replicas import replica_state
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Task
from orchestra.objects.volumes.failover_readiness import WHOLE
from orchestra.pb import core

_CORDON: Final = core.Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")


def destination(observed: VolumeObserved) -> tuple[str, str]:
    """Returns the node to which a handover would take the volume and "", or "" and the reason for none."""
    members = failovers.members_on_same_node(observed)
    if why := next(filter(None, (failovers.why_tied(each) for each in members)), ""):
        return "", why
    node, why = failovers.choose_node(observed)
    ended = observed.copies().ended
    if ended and ended.failed and ended.id == _task_id(observed, node):
        return "", ended.message
    return node, why


def _task_id(observed: VolumeObserved, node: str) -> str:
    """The id stays the same while the same pods wait, so that a failed move is not repeated in a loop."""
    uids = sorted(pod.metadata.uid for pod in observed.group.pods)
    return f"{tasks.HANDOVER_PREFIX}{zlib.crc32(' '.join([observed.node, node, *uids]).encode()):08x}"


def _is_wanted(observed: VolumeObserved) -> bool:
    """Whether the volume has pods, and only its node's cordon or failed disk keeps them from starting."""
    if not observed.is_replicated or not observed.pods or any(pod.spec.nodeName for pod in observed.pods):
        return False
    pods = observed.group.pods
    if not observed.is_connected(observed.node) or observed.is_leaving(observed.node):
        return False
    if any(pod.spec.nodeName == observed.node for pod in pods):
        return False
    if any(
        each.node != observed.node and each.has_failed_disk(observed.node) for each in observed.group.others
    ):
        return True
    is_cordoned = any(
        node.spec.unschedulable for node in observed.nodes() if node.metadata.name == observed.node
    )
    return is_cordoned and not all(
        any(tolerates(each, _CORDON) for each in pod.spec.tolerations) for pod in pods
    )


def plan(observed: VolumeObserved) -> CopyStep:
    """Begins the move if it is due. The other volumes of the group then join it."""
    if not _is_wanted(observed):
        return Wait()
    node, _ = destination(observed)
    if not node:
        return Wait()
    for member in failovers.members_on_same_node(observed):
        copies = member.copies()
        is_busy = copies.task or tasks.why_held(member) or any(each.node == node for each in copies.chores)
        is_earlier = member.pods and member.volume.metadata.name < observed.volume.metadata.name
        if is_busy or is_earlier or replica_state(member) != WHOLE:
            return Wait()
    # No pod runs, so no draft is needed.
    task = Task(_task_id(observed, node), record.MOVE, node, stage=record.STOPPING)
    return Write(replace(observed.copies(), task=task))
