"""Explains what a PersistentVolumeClaim, or a pod that uses it, waits for from a storage driver.

These pure functions read the current objects and not Events, which expire. Each returns a step without `ref`
and `depth`, or None if nothing is awaited. A step is BUSY while the driver is probably at work, and BAD if
the user has to act.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.objects import volumes
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import csi, matching, snapshots
from orchestra.pb import core, meta, storage
from orchestra.pb import insight_v1_pb2 as pb

# A driver that has not answered for this long is reported as failing.
_PATIENCE_NS: Final = 30 * NS_PER_SECOND
_FIND_PODS: Final = "orchestra get pods --all-namespaces -o wide"
# The conditions by which a driver reports on a change of a bound claim, each with its state and its meaning.
_CHANGE_CONDITIONS: Final = {
    "ControllerResizeError": (pb.BAD, "Its driver could not expand the volume."),
    "NodeResizeError": (pb.BAD, "Its node could not expand the file system."),
    "ModifyVolumeError": (pb.BAD, "Its driver could not apply its VolumeAttributesClass."),
    "FileSystemResizePending": (
        pb.BUSY,
        "Its volume has grown, and its file system grows when a pod mounts it.",
    ),
    "Resizing": (pb.BUSY, "Its driver is expanding the volume."),
    "ModifyingVolume": (pb.BUSY, "Its driver is applying its VolumeAttributesClass."),
}


def _waiting_step(since: meta.Time, now_ns: int, text: str, sidecar: str, driver: str) -> pb.Step:
    step = pb.Step(state=pb.BUSY, text=text)
    if now_ns - ns_of(since) >= _PATIENCE_NS:
        step.state = pb.BAD
        advice = f"Check that the {sidecar} of {driver} is installed and running, and read its log."
        step.advice.add(text=advice, commands=[_FIND_PODS])
    return step


def provisioning_step(claim: storage.PersistentVolumeClaim, now_ns: int) -> pb.Step | None:
    """Explains an unbound claim for which an external provisioner has been asked."""
    annotations = claim.metadata.annotations
    provisioner = annotations.get(volumes.PROVISIONER_ANNOTATIONS[0])
    if not provisioner or claim.spec.volumeName:
        return None
    text = f"It waits for the provisioner {provisioner} to create its volume"
    if claim.spec.dataSourceRef.name:
        text += f" from the {claim.spec.dataSourceRef.kind} {claim.spec.dataSourceRef.name}"
    if node := annotations.get(volumes.SELECTED_NODE):
        text += f", for node {node}"
    return _waiting_step(claim.metadata.creationTimestamp, now_ns, f"{text}.", "provisioner", provisioner)


def populator_step(claim: storage.PersistentVolumeClaim, *, is_kind_served: bool) -> pb.Step:
    """Explains an unbound claim for which `matching.awaited_program` is not empty.

    `is_kind_served` says whether the cluster has the kind of the claim's dataSourceRef.
    """
    text = f"It waits for {matching.awaited_program(claim)}"
    node = claim.metadata.annotations.get(volumes.SELECTED_NODE)
    if matching.needs_populator(claim) and not is_kind_served:
        step = pb.Step(state=pb.BAD, text=f"{text}, but the cluster has no such kind.")
        step.advice.add(text="Install the populator, or create the claim again with another dataSourceRef.")
    elif node:
        step = pb.Step(state=pb.BUSY, text=f"{text} on node {node}.")
        advice = "If no volume appears, check that this program is running, and read its log."
        step.advice.add(text=advice, commands=[_FIND_PODS])
    else:
        step = pb.Step(state=pb.IDLE, text=f"{text}, which begins once a pod of the claim fits a node.")
    return step


def copy_step(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume | None) -> pb.Step:
    """Explains a claim that waits for the built-in provisioner's copy of its data source.

    `volume` is the volume that is being filled for the claim, if it exists yet.
    """
    source = " ".join(snapshots.data_source(claim))
    if volume is None:
        # The claim's Events, which are shown with this step, give the reason.
        return pb.Step(state=pb.BAD, text=f"It waits until the {source} can be copied.")
    text = f"The {source} is being copied into its volume on node {volumes.node_of(volume)}."
    if problem := volume.metadata.annotations.get(snapshots.COPY_PROBLEM):
        return pb.Step(state=pb.BAD, text=f"{text} {sentence(f'that keeps failing: {problem}')}")
    return pb.Step(state=pb.BUSY, text=text)


def change_step(claim: storage.PersistentVolumeClaim, driver: str) -> pb.Step | None:
    """Explains a bound claim of a CSI driver whose size or VolumeAttributesClass is being changed."""
    messages = {each.type: each.message for each in claim.status.conditions if each.status == "True"}
    modification = claim.status.modifyVolumeStatus
    if modification.status == "Infeasible" and "ModifyingVolume" in messages:
        # Some versions of the resizer report a final error in this condition instead of ModifyVolumeError.
        messages.setdefault("ModifyVolumeError", messages["ModifyingVolume"])
    for condition, (state, text) in _CHANGE_CONDITIONS.items():
        if condition in messages:
            detail = sentence(messages[condition]) if state == pb.BAD else ""
            return pb.Step(state=state, text=f"{text} {detail}".strip())
    if volumes.storage_bytes(claim.spec.resources.requests) > volumes.storage_bytes(claim.status.capacity):
        return pb.Step(state=pb.BUSY, text=f"It waits for the external-resizer of {driver} to expand it.")
    return None


def driver_step(driver: str, node: core.Node, csi_node: storage.CSINode | None) -> pb.Step | None:
    """Explains that a pod's node cannot mount the volumes of a driver."""
    name = node.metadata.name
    if csi_node is not None and any(each.name == driver for each in csi_node.spec.drivers):
        return None
    step = pb.Step(state=pb.BAD, text=f"The CSI driver {driver} is not registered on node {name}.")
    step.advice.add(
        text="Install the driver, or check why its pod does not run on that node.",
        commands=[f"{_FIND_PODS} --field-selector spec.nodeName={name}"],
    )
    return step


def attachment_step(
    pod: core.Pod,
    volume: storage.PersistentVolume,
    attachments: Sequence[storage.VolumeAttachment],
    now_ns: int,
    *,
    nodes_with_users: set[str],
    nodes: Mapping[str, core.Node | None],
) -> pb.Step | None:
    """Explains why a volume that needs attaching is not attached to a pod's node.

    `attachments` are all those of the volume, and `nodes` has their Nodes, with None for a deleted one.
    `nodes_with_users` have unfinished pods that use the volume.
    """
    node = pod.spec.nodeName
    driver = volume.spec.persistentVolumeSource.csi.driver
    own = next((each for each in attachments if each.spec.nodeName == node), None)
    if own is not None and not own.metadata.HasField("deletionTimestamp"):
        if own.status.attached:
            return None
        if error := own.status.attachError.message:
            return pb.Step(
                state=pb.BAD, text=f"Its driver could not attach it to node {node}. {sentence(error)}"
            )
        text = f"It waits for the driver {driver} to attach it to node {node}."
        return _waiting_step(own.metadata.creationTimestamp, now_ns, text, "external-attacher", driver)
    blocker = own if own is not None or csi.allows_many_nodes(volume) else next(iter(attachments), None)
    if blocker is None:
        return pb.Step(state=pb.BUSY, text=f"It is about to be attached to node {node}.")
    other = blocker.spec.nodeName
    is_detaching = blocker.metadata.HasField("deletionTimestamp")
    if other in nodes_with_users and not is_detaching:
        step = pb.Step(
            state=pb.BAD, text=f"It can be attached to only one node, and a pod on {other} uses it."
        )
        step.advice.add(text=f"Stop that pod, or run this one on {other} too.")
        return step
    other_node = nodes[other]
    is_down = other_node is None or not is_ready(other_node)
    why = csi.why_still_attached(blocker, other_node, is_node_down=is_down)
    text = f"It cannot be attached to node {node} yet: {why}."
    if is_detaching:
        return _waiting_step(blocker.metadata.deletionTimestamp, now_ns, text, "external-attacher", driver)
    return pb.Step(state=pb.BAD if is_down else pb.BUSY, text=text)
