"""Decides to which nodes one CSI volume is attached.

A node *wants* a volume while it has a pod that uses the volume and has not terminated. Such a node gets a
VolumeAttachment, unless the volume is attached to another node and allows only one. An attachment counts from
its creation until its object is gone, because the driver may be acting on it during all that time.

An attachment that its node does not want is deleted once the node has stopped listing the volume in
status.volumesInUse. A node that is down cannot do that, so the volume is then *force-detached*:

- at once, if an administrator has given the node the taint node.kubernetes.io/out-of-service;
- when the node's lease has expired, if the attachment is fenced (see `objects/volumes/csi.py`), because the
  node has then stopped the volume's pods;
- after FORCE_DETACH_NS, if an administrator or a node autoscaler has deleted the Node, as in Kubernetes.

In all other cases the volume stays attached, because the node may only be cut off, with its pods still
writing. The absence of the pods' objects proves nothing: unlike Kubernetes, Orchestra removes them from a
lost node by itself.

Source: Kubernetes' pkg/controller/volume/attachdetach.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import has_running_container, is_deleting, is_finished
from orchestra.objects.nodes.out_of_service import is_out_of_service
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import csi
from orchestra.pb import core, storage

FORCE_DETACH_NS: Final = 6 * 60 * NS_PER_SECOND
# Pods get a warning if the driver's attacher has not answered for this long.
ATTACH_WARNING_NS: Final = 30 * NS_PER_SECOND

ATTACHED: Final = "SuccessfulAttachVolume"
FAILED: Final = "FailedAttachVolume"


class VolumeUser(NamedTuple):
    """A pod that wants the volume, and the PersistentVolume through which it does."""

    pod: core.Pod
    volume: storage.PersistentVolume


class NodeObserved(NamedTuple):
    """A node that wants the volume or has an attachment of it."""

    # None if the Node object has been deleted.
    node: core.Node | None
    # The monotonic time since which the node's agent has been away, or None while it is connected.
    down_since_ns: int | None
    is_long_lease_over: bool = False


@dataclass(frozen=True, slots=True)
class VolumeObserved:
    """The inputs of the plan for one volume."""

    # The volume's unique name.
    name: str
    # The PersistentVolumes that refer to the volume, by name.
    volumes: Mapping[str, storage.PersistentVolume]
    # Empty if the driver needs no attachments.
    users: Sequence[VolumeUser]
    attachments: Sequence[storage.VolumeAttachment]
    # Has the nodes of all `users` and `attachments`, by name.
    nodes: Mapping[str, NodeObserved]
    # How long a node may run pods that need a lease without reaching a master.
    lease_ns: int


class Detach(NamedTuple):
    """An attachment to delete."""

    attachment: storage.VolumeAttachment
    # Why it is deleted although its node may have the volume mounted, or "" if the node has unmounted it.
    forced_because: str


class PodEvent(NamedTuple):
    """The state of a pod's attachment, as an Event. The reason is "" while the attacher is at work."""

    pod: core.Pod
    type: Literal["Normal", "Warning"]
    reason: str
    message: str


@dataclass(slots=True)
class VolumePlan:
    """The next actions for one volume."""

    attach: list[storage.VolumeAttachment] = field(default_factory=list)
    detach: list[Detach] = field(default_factory=list)
    # The attachments whose fencing excludes a pod that wants them, each with its new `csi.fencing_of`.
    unfence: list[tuple[storage.VolumeAttachment, str]] = field(default_factory=list)
    # One for each user.
    events: list[PodEvent] = field(default_factory=list)
    # In how many nanoseconds the plan changes, even if its inputs do not.
    deadlines_ns: list[int] = field(default_factory=list)


def wants_volumes(pod: core.Pod) -> bool:
    """Whether a pod is on a node and has not terminated, so that its volumes must be attached."""
    if not pod.spec.nodeName or is_finished(pod):
        return False
    if not is_deleting(pod):
        return True
    return has_running_container(pod)


def plan_volume(observed: VolumeObserved, now_ns: int, wall_ns: int) -> VolumePlan:
    """Plans the actions for one volume. `now_ns` is monotonic time."""
    plan = VolumePlan()
    users_by_node: dict[str, list[VolumeUser]] = {}
    # If nodes compete for the volume, the one with the oldest pod wins.
    for user in sorted(observed.users, key=_age_order):
        users_by_node.setdefault(user.pod.spec.nodeName, []).append(user)
    for node, users in users_by_node.items():
        own = next((each for each in observed.attachments if each.spec.nodeName == node), None)
        if own is not None:
            _plan_existing(plan, observed, own, users, wall_ns)
        elif not _accepts_attachments(observed.nodes[node].node):
            # No agent has registered this node, so nothing could mount the volume.
            continue
        elif blocker := _blocking_attachment(observed, users, [*observed.attachments, *plan.attach]):
            plan.events += [_multi_attach_event(observed, user, blocker) for user in users]
        else:
            plan.attach.append(_new_attachment(node, users))
            plan.events += map(_waiting, users)
    for attachment in observed.attachments:
        is_unwanted = attachment.spec.nodeName not in users_by_node
        if is_unwanted and not _is_being_deleted(attachment) and _is_managed(observed, attachment):
            _plan_detach(plan, observed, attachment, now_ns)
    return plan


def _age_order(user: VolumeUser) -> tuple[int, str, str]:
    metadata = user.pod.metadata
    return ns_of(metadata.creationTimestamp), metadata.namespace, metadata.name


def _is_being_deleted(attachment: storage.VolumeAttachment) -> bool:
    return attachment.metadata.HasField("deletionTimestamp")


def _accepts_attachments(node: core.Node | None) -> bool:
    return node is not None and csi.CONTROLLER_MANAGED in node.metadata.annotations


def _is_managed(observed: VolumeObserved, attachment: storage.VolumeAttachment) -> bool:
    """Whether an attachment has the standard name. Any other belongs to the program that has created it."""
    driver, handle = csi.split_unique_name(observed.name)
    return attachment.metadata.name == csi.attachment_name(driver, handle, attachment.spec.nodeName)


def _blocking_attachment(
    observed: VolumeObserved, users: Sequence[VolumeUser], others: Sequence[storage.VolumeAttachment]
) -> storage.VolumeAttachment | None:
    """Returns an attachment to another node that the access modes do not allow beside one for `users`."""
    is_shareable = all(csi.allows_many_nodes(user.volume) for user in users)
    for other in others:
        # Without its PersistentVolume, the access mode of an attachment is unknown.
        volume = observed.volumes.get(other.spec.source.persistentVolumeName)
        if not is_shareable or volume is None or not csi.allows_many_nodes(volume):
            return other
    return None


def _new_attachment(node: str, users: Sequence[VolumeUser]) -> storage.VolumeAttachment:
    # If several PersistentVolumes refer to the volume, the one with the stricter access mode is named.
    volume = min((user.volume for user in users), key=csi.allows_many_nodes)
    source = volume.spec.persistentVolumeSource.csi
    attachment = storage.VolumeAttachment()
    attachment.metadata.name = csi.attachment_name(source.driver, source.volumeHandle, node)
    attachment.metadata.annotations[csi.ATTACHED_VOLUME] = csi.unique_name_of(volume)
    if fencing := csi.fencing_for([user.pod for user in users]):
        attachment.metadata.annotations[fencing] = "true"
    attachment.spec.attacher = source.driver
    attachment.spec.nodeName = node
    attachment.spec.source.persistentVolumeName = volume.metadata.name
    return attachment


def _plan_existing(
    plan: VolumePlan,
    observed: VolumeObserved,
    attachment: storage.VolumeAttachment,
    users: Sequence[VolumeUser],
    wall_ns: int,
) -> None:
    """Adds the actions for an attachment that its node wants."""
    fencing = csi.fencing_for([user.pod for user in users], csi.fencing_of(attachment))
    if fencing != csi.fencing_of(attachment):
        plan.unfence.append((attachment, fencing))
    status = attachment.status
    error = ""
    if _is_being_deleted(attachment):
        # A detach cannot be cancelled. The volume is attached again afterwards.
        if status.detachError.message:
            error = f"the previous attachment could not be detached: {status.detachError.message}"
    elif status.attached:
        plan.events += [
            PodEvent(user.pod, "Normal", ATTACHED, _message("AttachVolume.Attach succeeded", user, ""))
            for user in users
        ]
        return
    elif status.attachError.message:
        error = status.attachError.message
    else:
        left_ns = ns_of(attachment.metadata.creationTimestamp) + ATTACH_WARNING_NS - wall_ns
        if left_ns > 0:
            plan.deadlines_ns.append(left_ns)
        else:
            driver, handle = csi.split_unique_name(observed.name)
            error = (
                f"timed out waiting for external-attacher of {driver} CSI driver to attach volume {handle}"
            )
    plan.events += [failure_event(user, error) if error else _waiting(user) for user in users]


def _plan_detach(
    plan: VolumePlan, observed: VolumeObserved, attachment: storage.VolumeAttachment, now_ns: int
) -> None:
    """Adds the deletion of an attachment that its node does not want, or the time at which it is due."""
    node, down_since_ns, is_long_lease_over = observed.nodes[attachment.spec.nodeName]
    # A Node that a user has created again, while its agent was away, has an empty list that proves nothing.
    has_agents_list = down_since_ns is None or _accepts_attachments(node)
    if node is not None and has_agents_list and observed.name not in node.status.volumesInUse:
        plan.detach.append(Detach(attachment, forced_because=""))
        return
    if down_since_ns is None:
        # A connected agent unmounts the volume. Its machine is running, whatever taints the Node has.
        return
    if node is not None and is_out_of_service(node):
        plan.detach.append(Detach(attachment, "the node is marked as out of service"))
        return
    if csi.is_fenced(attachment) or (csi.fencing_of(attachment) and is_long_lease_over):
        wait_ns = safe_after_ns(observed.lease_ns)
        why = "the node is down, and its lease has expired"
    elif node is None:
        wait_ns = FORCE_DETACH_NS
        why = "the node was deleted, and has been down for 6 minutes"
    else:
        return
    left_ns = down_since_ns + wait_ns - now_ns
    if left_ns > 0:
        plan.deadlines_ns.append(left_ns)
    else:
        plan.detach.append(Detach(attachment, why))


def _message(prefix: str, user: VolumeUser, suffix: str) -> str:
    """Returns a message in Kubernetes' format, on which tools and tests match."""
    return f'{prefix} for volume "{user.volume.metadata.name}" {suffix}'


def _waiting(user: VolumeUser) -> PodEvent:
    return PodEvent(user.pod, "Normal", reason="", message="")


def failure_event(user: VolumeUser, error: str) -> PodEvent:
    """Returns the Event for a pod whose volume could not be attached."""
    return PodEvent(user.pod, "Warning", FAILED, _message("AttachVolume.Attach failed", user, f": {error}"))


def _multi_attach_event(
    observed: VolumeObserved, user: VolumeUser, blocker: storage.VolumeAttachment
) -> PodEvent:
    """Explains to a pod why it waits for the attachment `blocker` of another node."""
    node = blocker.spec.nodeName
    others = [each.pod.metadata for each in observed.users if each.pod.spec.nodeName == node]
    # The names of other namespaces' pods are not disclosed.
    names = sorted(each.name for each in others if each.namespace == user.pod.metadata.namespace)
    parts = [f"pod(s) {', '.join(names)}"] if names else []
    if len(others) > len(names):
        parts.append(f"{len(others) - len(names)} pod(s) in different namespaces")
    if parts:
        text = f"Volume is already used by {' and '.join(parts)}"
    else:
        holder = observed.nodes[node]
        why = csi.why_still_attached(blocker, holder.node, is_node_down=holder.down_since_ns is not None)
        text = f"Volume is already exclusively attached to one node and can't be attached to another: {why}"
    return PodEvent(user.pod, "Warning", FAILED, _message("Multi-Attach error", user, text))
