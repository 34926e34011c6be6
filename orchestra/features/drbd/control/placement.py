"""Decides on which nodes the pods of a mirrored volume need its copies, and which pods are stranded.

A pod can only run where all of its volumes are, so the volumes that share pods (a *group*) need the same
primary and the same peer. The group's volume whose name sorts first leads, and the others follow it.
"""

import zlib
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.features.volume_copies.control.plans.drbd_state import can_be_peer, has_primary_failed
from orchestra.features.volume_copies.control.plans.model import VolumeObserved
from orchestra.objects import volumes
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes import is_marked_as_master
from orchestra.objects.nodes.disk_failure import FILE_SYSTEM_ERRORS, disk_failure
from orchestra.objects.pods.fencing import is_fenced, is_pinned
from orchestra.objects.temporary_replicas import why_replaceable
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.drbd import Mirror
from orchestra.pb import core

_ZONE: Final = "topology.kubernetes.io/zone"
# How long after the new primary has lost the link the old primary has stopped the pods that must not run
# twice: it notices the loss, its writes stay blocked, and then it gets 2 s to kill the pods.
PODS_STOPPED_AFTER_NS: Final = NS_PER_SECOND * (
    drbd.PING_INTERVAL_SECONDS + drbd.PING_TIMEOUT_SECONDS + drbd.BLOCKED_SECONDS_MAX + 2
)


def _node_named(observed: VolumeObserved, name: str) -> core.Node | None:
    return next((node for node in observed.nodes() if node.metadata.name == name), None)


def _mirror_of(member: VolumeObserved) -> Mirror | None:
    """Returns the record of another volume of the group, or None if its pods use no mirrored data."""
    try:
        mirror = drbd.read_mirror(member.volume) if volumes.is_mirrored(member.volume) else None
    except BadRequest:
        # That volume's own reconciliation reports the damage.
        return None
    return None if mirror is None or mirror.is_converting else mirror


def _leading_volume(observed: VolumeObserved) -> tuple[str, Mirror] | None:
    """Returns the primary and the record of the volume that this one follows, or None if this one leads."""
    # A volume that is being converted has no copy yet that would be worth following.
    is_converting = _mirror_of(observed) is None
    for member in observed.group.others:
        mirror = _mirror_of(member)
        is_earlier = member.volume.metadata.name < observed.volume.metadata.name
        if mirror is not None and (is_earlier or is_converting):
            return member.node, mirror
    return None


def _is_group_relocating(observed: VolumeObserved) -> bool:
    """Whether a task may be about to change the node of another volume of the group.

    The volumes of a move arrive one by one, and the first must not follow the others back.
    """
    try:
        tasks = [member.copies().task for member in observed.group.others]
    except BadRequest:
        # That volume's own reconciliation reports the damage.
        return False
    return any(task is not None and task.verb in (record.MOVE, record.RESTORE) for task in tasks)


def _node_of_plain_volumes(observed: VolumeObserved) -> str:
    """Returns the node of the group's volumes that are not mirrored, or "" if there is no single one.

    Such volumes cannot follow this one. They are elsewhere if only a part of a move has succeeded.
    """
    nodes = {member.node for member in observed.group.others if _mirror_of(member) is None}
    return nodes.pop() if len(nodes) == 1 else ""


def _move_target(observed: VolumeObserved) -> str:
    """Returns the node to which a user is moving the volume, or ""."""
    task = observed.copies().task
    return task.node if task and task.verb == record.MOVE and task.stage != record.ASKED else ""


def candidates(observed: VolumeObserved, mirror: Mirror) -> list[str]:
    """Returns the nodes that could become the peer, best first."""
    primary = _node_named(observed, observed.node)
    if primary is None:
        return []

    def rank(node: core.Node) -> tuple[bool, bool, bool, bool, bool, bool, int]:
        name = node.metadata.name
        labels = node.metadata.labels
        # With the link's number in the hash, all former peers get another try in turn.
        salt = mirror.link if name in mirror.former_peers else 0
        return (
            name in mirror.former_peers,
            bool(observed.why_ruled_out(node)),
            # Each write waits for the peer, so a node at another site is the last resort.
            labels.get(SITE_LABEL) != primary.metadata.labels.get(SITE_LABEL),
            bool(observed.why_unschedulable(node)),
            labels.get(_ZONE) == primary.metadata.labels.get(_ZONE),
            # If the only master fails together with the peer, nothing can unblock the primary.
            is_marked_as_master(node),
            zlib.crc32(f"{name}/{observed.volume.metadata.name}/{salt}".encode()),
        )

    suitable = [
        node
        for node in observed.nodes()
        if node.metadata.name not in (observed.node, mirror.peer, *mirror.superseded)
        and can_be_peer(observed, node)
    ]
    return [node.metadata.name for node in sorted(suitable, key=rank)]


def wanted_peer(observed: VolumeObserved, mirror: Mirror) -> str:
    """Returns the node that must have the second copy, or "" if the arbiter may choose."""
    target = _move_target(observed)
    if target:
        return target if target != observed.node else mirror.peer
    if _is_group_relocating(observed):
        return ""
    plain = _node_named(observed, _node_of_plain_volumes(observed))
    if plain is not None and plain.metadata.name != observed.node:
        # The pods cannot start until this volume has been handed over to that node.
        is_untried = plain.metadata.name not in (mirror.peer, *mirror.former_peers)
        return plain.metadata.name if is_untried and can_be_peer(observed, plain) else ""
    leading = _leading_volume(observed)
    if leading is not None:
        primary, other = leading
        node = other.peer if primary == observed.node else primary
        # An up-to-date copy is not given up for a node that cannot take a new one.
        return node if observed.is_connected(node) else ""
    peer = _node_named(observed, mirror.peer)
    if peer is not None and observed.why_ruled_out(peer):
        # The pods could never fail over to this peer, so one that they can run on is better.
        usable = {node.metadata.name for node in observed.nodes() if not observed.why_ruled_out(node)}
        untried = (name for name in candidates(observed, mirror) if name not in mirror.former_peers)
        return next((name for name in untried if name in usable), "")
    return ""


def wants_handover(observed: VolumeObserved, mirror: Mirror) -> bool:
    """Whether the peer should become the primary, because the pods cannot start on the current one."""
    task = observed.copies().task
    if task is not None and task.verb == record.MOVE:
        return task.stage == record.INSTALLING and task.node == mirror.peer
    pods = observed.group.pods
    is_held = volumes.HOLD in observed.volume.metadata.annotations
    if is_held or mirror.is_converting or not pods or any(pod.spec.nodeName == observed.node for pod in pods):
        return False
    if _is_group_relocating(observed):
        return False
    if node := _node_of_plain_volumes(observed):
        return node == mirror.peer
    leading = _leading_volume(observed)
    if leading is not None:
        return leading[0] == mirror.peer
    primary = _node_named(observed, observed.node)
    peer = _node_named(observed, mirror.peer)
    if primary is None or peer is None or _why_group_stays(observed, mirror):
        return False
    return bool(observed.why_unfit(primary)) and not observed.why_unfit(peer)


def _why_group_stays(observed: VolumeObserved, mirror: Mirror) -> str:
    """Returns why another volume of the group cannot be used on this volume's peer, or ""."""
    for member in observed.group.others:
        other = _mirror_of(member)
        if member.node == mirror.peer:
            continue
        if other is None:
            return f"its pods also need {member.claim}, which is not mirrored"
        if other.peer != mirror.peer or not other.is_in_sync:
            return f"its pods also need {member.claim}, which has no up-to-date copy on node {mirror.peer}"
    return ""


def why_no_failover(observed: VolumeObserved, mirror: Mirror) -> str:
    """Returns why the pods could not follow the volume to its peer, or ""."""
    task = observed.copies().task
    if mirror.is_converting:
        return "it is still being converted"
    if task is not None and task.stage == record.INSTALLING and task.verb == record.RESTORE:
        return f"the {record.title(task)} is replacing its data"
    if why := _why_group_stays(observed, mirror):
        return why
    peer = _node_named(observed, mirror.peer)
    # A peer that is only cordoned or full is still the better place: from there, the volume can be moved.
    why = "" if peer is None else observed.why_ruled_out(peer)
    if why:
        return f"node {mirror.peer} {why}"
    if observed.is_connected(observed.node):
        return "" if peer is None else _why_working_pods_stay(observed, peer)
    for pod in observed.pods:
        # Any other pod that is still on the lost node has a toleration that keeps it there.
        is_leaving = is_deleting(pod) or why_replaceable(pod) or (is_fenced(pod) and _has_controller(pod))
        if pod.spec.nodeName == observed.node and not is_leaving:
            return f'pod "{pod.metadata.name}" has not been evicted from node {observed.node}'
    return ""


def _why_working_pods_stay(observed: VolumeObserved, peer: core.Node) -> str:
    """Pods still work on a file system with errors, so they stay unless they can start on the peer."""
    primary = _node_named(observed, observed.node)
    failure = None if primary is None else disk_failure(primary)
    if failure is None or failure.reason != FILE_SYSTEM_ERRORS or has_primary_failed(observed):
        return ""
    for pod in observed.group.pods:
        if not _has_controller(pod):
            return f'pod "{pod.metadata.name}" has no controller'
    why = observed.why_unfit(peer)
    return f"node {peer.metadata.name} {why}" if why else ""


def _has_controller(pod: core.Pod) -> bool:
    return any(owner.controller for owner in pod.metadata.ownerReferences)


def stranded_pods(observed: VolumeObserved) -> tuple[list[core.Pod], list[core.Pod]]:
    """Returns the pods that are on another node than the volume, in two lists.

    The first has the pods on connected nodes, which can be deleted normally. The second has the pinned pods
    on lost nodes. Nothing else removes those, and they may be force-deleted after PODS_STOPPED_AFTER_NS.
    """
    stranded = [pod for pod in observed.pods if pod.spec.nodeName not in ("", observed.node)]
    # A pod without a controller names its node itself. It waits there, with an event that says why.
    stranded = [pod for pod in stranded if _has_controller(pod) or is_deleting(pod)]
    reachable = [pod for pod in stranded if observed.is_connected(pod.spec.nodeName) and not is_deleting(pod)]
    lost = [pod for pod in stranded if not observed.is_connected(pod.spec.nodeName) and is_pinned(pod)]
    return reachable, lost


def killed_pods(observed: VolumeObserved, mirror: Mirror) -> list[core.Pod]:
    """Returns the pods that a former primary has killed, but cannot clean up because its disk has failed."""
    report = observed.mirror_report(mirror.peer)
    if report is None or report.pods_killed_serial != mirror.serial:
        return []
    peer = _node_named(observed, mirror.peer)
    if peer is None or disk_failure(peer) is None:
        return []
    return [pod for pod in observed.pods if pod.spec.nodeName == mirror.peer and is_deleting(pod)]
