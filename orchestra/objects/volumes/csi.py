"""Names and rules of CSI volumes and their VolumeAttachments.

The attach/detach controller creates and deletes VolumeAttachments, a driver's external-attacher carries them
out, and the agent then mounts the volume.

A volume is identified by its driver and its handle, not by its PersistentVolume: several PersistentVolumes
may name one volume. The *unique name* joins the two, as in Node.status.volumesInUse.

A VolumeAttachment is *fenced* if it has the annotation `orchestra.dev/at-most-one: "true"`. Only pods that
stop when their node's lease expires may use it, so the controller can detach the volume from an unreachable
node as soon as that lease is over. With the annotation LONG_LEASE instead, pods with either lease may use it.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from orchestra.objects.pods.fencing import (
    AT_MOST_ONE,
    LONG_LEASE,
    long_lease_of,
    needs_lease,
    needs_long_lease,
)
from orchestra.objects.volumes import is_provisioned
from orchestra.pb import core, storage

# The name of Kubernetes' volume plugin for CSI.
PLUGIN: Final = "kubernetes.io/csi"
# This annotation of a Node says that its agent mounts the volumes that the controller attaches.
CONTROLLER_MANAGED: Final = "volumes.kubernetes.io/controller-managed-attach-detach"
# This annotation of a VolumeAttachment has the volume's unique name, which thus outlives the
# PersistentVolume.
ATTACHED_VOLUME: Final = "orchestra.dev/attached-volume"


def is_csi(volume: storage.PersistentVolume) -> bool:
    """Whether a CSI driver provides the volume. A built-in volume at most has that form."""
    return volume.spec.persistentVolumeSource.HasField("csi") and not is_provisioned(volume)


def unique_name(driver: str, handle: str) -> str:
    """Returns a volume's name in a Node's status.volumesInUse and status.volumesAttached."""
    return f"{PLUGIN}/{driver}^{handle}"


def unique_name_of(volume: storage.PersistentVolume) -> str:
    """Returns the unique name of a PersistentVolume's CSI volume, or "" if it is of another type."""
    source = volume.spec.persistentVolumeSource.csi
    return unique_name(source.driver, source.volumeHandle) if is_csi(volume) else ""


def split_unique_name(name: str) -> tuple[str, str]:
    """Returns the driver and the handle in a unique name."""
    driver, _, handle = name.removeprefix(f"{PLUGIN}/").partition("^")
    return driver, handle


def allows_many_nodes(volume: storage.PersistentVolume) -> bool:
    """Whether a volume's access modes allow it to be attached to several nodes at once."""
    modes = volume.spec.accessModes
    return "ReadWriteMany" in modes or "ReadOnlyMany" in modes


def attachment_name(driver: str, handle: str, node: str) -> str:
    """Returns the name that Kubernetes gives to the VolumeAttachment of a volume and a node."""
    # Imported here, because it loads OpenSSL, which an idle agent does not need.
    import hashlib

    return "csi-" + hashlib.sha256(f"{handle}{driver}{node}".encode()).hexdigest()


def needs_attachment(driver: "storage.CSIDriver | None") -> bool:
    """Whether a driver's PersistentVolumes must be attached. They must if it has no CSIDriver object."""
    return driver is None or not driver.spec.HasField("attachRequired") or driver.spec.attachRequired


def is_fenced(attachment: "storage.VolumeAttachment") -> bool:
    """Whether only pods that need their node's lease may use the attachment."""
    return attachment.metadata.annotations.get(AT_MOST_ONE) == "true"


def fencing_of(attachment: "storage.VolumeAttachment") -> str:
    """Returns the annotation that limits an attachment to leased pods: AT_MOST_ONE, LONG_LEASE or ""."""
    if is_fenced(attachment):
        return AT_MOST_ONE
    return LONG_LEASE if LONG_LEASE in attachment.metadata.annotations else ""


def fencing_for(pods: Sequence[core.Pod], present: str = AT_MOST_ONE) -> str:
    """Returns the strictest such annotation that admits all the pods, and is no stricter than `present`."""
    if present == AT_MOST_ONE and all(map(needs_lease, pods)):
        return AT_MOST_ONE
    return LONG_LEASE if present and all(needs_lease(pod) or needs_long_lease(pod) for pod in pods) else ""


def why_not_mountable(attachment: "storage.VolumeAttachment | None", pod: core.Pod) -> str:
    """Returns why a pod cannot use a volume with this VolumeAttachment yet, or "" if it can."""
    if attachment is None:
        return "the volume is not attached to the node yet"
    if attachment.metadata.HasField("deletionTimestamp"):
        return "the volume is being detached from the node"
    if not attachment.status.attached:
        error = attachment.status.attachError.message
        return f"the volume could not be attached: {error}" if error else "the volume is being attached"
    fencing = fencing_of(attachment)
    if fencing_for([pod], fencing) != fencing:
        # The controller removes the annotation when it sees this pod.
        return f"the volume's attachment is still reserved for pods with the annotation {fencing}"
    return ""


def why_still_attached(
    attachment: "storage.VolumeAttachment", node_object: core.Node | None, *, is_node_down: bool
) -> str:
    """Explains what an attachment waits for, if no pod on its node wants the volume any more.

    `node_object` is None if the attachment's Node has been deleted.
    """
    node = attachment.spec.nodeName
    if attachment.metadata.HasField("deletionTimestamp"):
        if error := attachment.status.detachError.message:
            return f"the driver could not detach it from node {node}: {error}"
        return f"the driver is detaching it from node {node}"
    if not is_node_down:
        return f"node {node} has not unmounted it yet"
    if is_fenced(attachment) or (fencing_of(attachment) and long_lease_of(node_object)):
        return f"node {node} is down, and the volume moves when the node's lease has expired"
    if node_object is None:
        return f"node {node} was deleted without unmounting it, and the volume moves after 6 minutes"
    return (
        f"node {node} is down, and may still be writing to it. To move the volume, make sure that the "
        f"machine is switched off, and run `orchestra taint node {node} {OUT_OF_SERVICE_TAINT}:NoExecute`"
    )
