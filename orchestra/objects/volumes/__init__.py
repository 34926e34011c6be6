"""What masters and agents agree on about persistent volumes and their claims.

A volume that Orchestra has provisioned is a `local` volume with the annotation PROVISIONED_BY. Its node
affinity names one node, and may change. Its path is HOME/data, relative to the agent's data directory unless
its class has a `folder`. Everything else in HOME belongs to the volume too, and is erased with it.

An agent gets a volume as an order if its node is one of `holders()`, or if one of its pods uses the volume.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core, meta, storage

PROVISIONER: Final = "orchestra.dev/local"
LOCAL_CLASS: Final = "local"
# This parameter of a StorageClass names an absolute path on the nodes, to use in place of VOLUMES_FOLDER.
FOLDER_PARAMETER: Final = "folder"
VOLUMES_FOLDER: Final = "volumes"
DATA_FOLDER: Final = "data"

# This annotation marks a StorageClass as the default.
DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"
# This annotation of a StorageClass says how its claims are compared with a disk, by one of SPACE_RULES. It is
# no parameter, because those of the built-in classes cannot be changed.
SPACE: Final = "orchestra.dev/space"
# A claim has to fit into the free space, and its volume then counts with what it uses.
SPACE_MEASURED: Final = "measured"
# The sizes of all volumes on the disk have to fit too, and a volume keeps its size from later claims.
SPACE_RESERVED: Final = "reserved"
SPACE_UNCHECKED: Final = "unchecked"
SPACE_RULES: Final = (SPACE_MEASURED, SPACE_RESERVED, SPACE_UNCHECKED)
# These annotations of a claim ask a provisioner other than Orchestra's for a volume.
ASKED_PROVISIONER: Final = (
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
)
# A class with this provisioner has only the volumes that somebody has declared.
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
# With this annotation, old manifests of claims and volumes name their class.
CLASS_ANNOTATION: Final = "volume.beta.kubernetes.io/storage-class"
# This annotation of a claim names the node that the scheduler has chosen for its first pod.
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"

# The constants from here to ERASED_ON are annotations of a volume.
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
# The size that the volume's node has provided. Pods wait until it is set, and from then on no agent creates
# the folder again.
PROVIDED: Final = "orchestra.dev/provided"
# This is `enforced` if the node's file system limits the volume to that size, and otherwise `none`.
QUOTA: Final = "orchestra.dev/quota"
# While this is set, no pod is scheduled or started with the volume, but running pods stay. The value gives
# the reason, such as "it moves to n2".
HOLD: Final = "orchestra.dev/hold"
# The other nodes that have a copy in their HOME, separated by commas. They are sent the volume too, so that
# they can erase their copies.
COPY_NODES: Final = "orchestra.dev/copy-nodes"
# If this holds the volume's own uid, its holders erase it. A volume that is made from a saved manifest has
# another uid, and so is safe.
ERASE: Final = "orchestra.dev/erase"
# The holders that have erased the volume, separated by commas.
ERASED_ON: Final = "orchestra.dev/erased-on"

CLAIM_PROTECTION: Final = "kubernetes.io/pvc-protection"
VOLUME_PROTECTION: Final = "kubernetes.io/pv-protection"
ATTRIBUTES_PROTECTION: Final = "kubernetes.io/vac-protection"

_NODE_NAME: Final = "metadata.name"


def is_default(storage_class: storage.StorageClass) -> bool:
    """Whether claims without a class may get this one."""
    return storage_class.metadata.annotations.get(DEFAULT_CLASS) == "true"


def folder_of(storage_class: storage.StorageClass) -> str:
    """The folder in which a class's volumes are made."""
    return storage_class.parameters.get(FOLDER_PARAMETER, VOLUMES_FOLDER).rstrip("/")


def space_rule(storage_class: storage.StorageClass) -> str:
    """How a class's claims are compared with a disk: one of SPACE_RULES."""
    return storage_class.metadata.annotations.get(SPACE, SPACE_MEASURED)


def checked_folder(storage_class: storage.StorageClass) -> str | None:
    """The folder whose disk needs room for a class's claims; None if Orchestra checks none."""
    is_checked = storage_class.provisioner == PROVISIONER and space_rule(storage_class) != SPACE_UNCHECKED
    return folder_of(storage_class) if is_checked else None


def is_external(storage_class: storage.StorageClass) -> bool:
    """Whether a program other than Orchestra makes the volumes of a class."""
    return storage_class.provisioner not in (PROVISIONER, NO_PROVISIONER)


def class_of(obj: storage.PersistentVolumeClaim | storage.PersistentVolume) -> str:
    """The class of a claim or a volume, "" if it has none.

    The field counts before the annotation, because 0.4.0 has stored the default class beside the annotation.
    """
    return obj.spec.storageClassName or obj.metadata.annotations.get(CLASS_ANNOTATION, "")


def names_class(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim asks for a class, or with "" for a volume without one."""
    return claim.spec.HasField("storageClassName") or CLASS_ANNOTATION in claim.metadata.annotations


def is_provisioned(volume: storage.PersistentVolume) -> bool:
    """Whether Orchestra has made the volume. It erases no other."""
    path = volume.spec.persistentVolumeSource.local.path
    is_in_home = path.endswith(f"/{volume.metadata.name}/{DATA_FOLDER}")
    return is_in_home and volume.metadata.annotations.get(PROVISIONED_BY) == PROVISIONER


def home_of(volume: storage.PersistentVolume) -> str:
    """Returns the HOME of a provisioned volume. On a node it is `data_dir / home_of(volume)`."""
    return volume.spec.persistentVolumeSource.local.path.removesuffix(f"/{DATA_FOLDER}")


def node_of(volume: storage.PersistentVolume) -> str:
    """The node of a provisioned volume; "" for any other, and for an affinity that names no single node."""
    terms = volume.spec.nodeAffinity.required.nodeSelectorTerms
    if not is_provisioned(volume) or len(terms) != 1 or len(terms[0].matchFields) != 1:
        return ""
    field = terms[0].matchFields[0]
    return field.values[0] if (field.key, field.operator, len(field.values)) == (_NODE_NAME, "In", 1) else ""


def set_node(volume: storage.PersistentVolume, node: str) -> None:
    """Records that a provisioned volume's data is on a node. This alone copies or deletes nothing."""
    volume.spec.ClearField("nodeAffinity")
    term = volume.spec.nodeAffinity.required.nodeSelectorTerms.add()
    term.matchFields.add(key=_NODE_NAME, operator="In", values=[node])


def listed_nodes(volume: storage.PersistentVolume, annotation: str) -> set[str]:
    """The nodes in COPY_NODES or ERASED_ON."""
    return set(volume.metadata.annotations.get(annotation, "").split(",")) - {""}


def holders(volume: storage.PersistentVolume) -> list[str]:
    """The nodes that have a provisioned volume's data or a copy of it."""
    node = node_of(volume)
    return sorted({node} | listed_nodes(volume, COPY_NODES)) if node else []


def is_to_erase(volume: storage.PersistentVolume) -> bool:
    """Whether the volume is marked for erasing, which happens after a user has deleted it or its claim."""
    return (
        is_provisioned(volume)
        and volume.spec.persistentVolumeReclaimPolicy == "Delete"
        and volume.metadata.annotations.get(ERASE) == volume.metadata.uid
    )


def why_held(volume: storage.PersistentVolume) -> str:
    """Why no pod may start with the volume; "" if one may."""
    name = volume.metadata.name
    annotations = volume.metadata.annotations
    if is_to_erase(volume):
        return f'persistentvolume "{name}" is being erased'
    return f'persistentvolume "{name}" is on hold: {annotations[HOLD]}' if HOLD in annotations else ""


def are_bound(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume) -> bool:
    """Whether each of the two names the other."""
    return claim.spec.volumeName == volume.metadata.name and volume.spec.claimRef.uid == claim.metadata.uid


def claim_name(pod: core.Pod, volume: core.Volume) -> str:
    """The claim behind one of a pod's volumes; "" if there is none."""
    if volume.volumeSource.HasField("ephemeral"):
        return f"{pod.metadata.name}-{volume.name}"
    return volume.volumeSource.persistentVolumeClaim.claimName


def claim_names(pod: core.Pod) -> list[str]:
    """The claims that a pod uses, each once."""
    found = [name for volume in pod.spec.volumes[:] if (name := claim_name(pod, volume))]
    return list(dict.fromkeys(found)) if found else found


def storage_bytes(amounts: Mapping[str, meta.Quantity]) -> int:
    """The amount `storage` of a capacity or of requests; 0 if there is none, or it is no quantity."""
    try:
        return parse_quantity(amounts["storage"].string).value() if "storage" in amounts else 0
    except ValueError:
        return 0


def is_foreign(claim: storage.PersistentVolumeClaim, pod: core.Pod) -> bool:
    """Whether a claim has the name of one of the pod's ephemeral volumes, and belongs to something else."""
    return all(owner.uid != pod.metadata.uid for owner in claim.metadata.ownerReferences) and any(
        volume.volumeSource.HasField("ephemeral") and claim_name(pod, volume) == claim.metadata.name
        for volume in pod.spec.volumes
    )
