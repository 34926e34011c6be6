"""Annotations and rules of PersistentVolumes and their claims.

Orchestra has a built-in provisioner, which stores each volume in a folder on one node. A volume that it has
created (a *provisioned* volume) is a `local` PersistentVolume with the annotation PROVISIONED_BY. Its node
affinity names that node. Unlike Kubernetes, Orchestra can move the data to another node, and then changes the
affinity.

A provisioned volume has a *home folder*, and its `data_path` is the subfolder `data` of that. The path is
relative to the agent's data directory, unless the StorageClass has the parameter `folder`. The rest of the
home folder, such as snapshots, belongs to the volume too, and is erased with it.

The *holders* of a volume are the nodes that have its data or a copy. The control plane sends a
PersistentVolume object to the agents of its holders, and of the nodes whose pods use it.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core, meta, storage

PROVISIONER: Final = "orchestra.dev/local"
# The built-in StorageClass whose volumes have only one copy.
LOCAL_CLASS: Final = "local"
# The built-in StorageClass whose volumes are replicated synchronously, and the parameter that makes them so.
MIRRORED_CLASS: Final = "mirrored"
REPLICATION_PARAMETER: Final = "replication"
SYNCHRONOUS: Final = "synchronous"
# This Node condition says whether the node can hold copies of such volumes, and otherwise what it lacks.
MIRRORS_SUPPORTED: Final = "MirrorsSupported"
# This parameter of a StorageClass names an absolute path on the nodes, to use in place of VOLUMES_FOLDER.
FOLDER_PARAMETER: Final = "folder"
# With the value "csi", this parameter of a StorageClass makes its PersistentVolumes look like those of a CSI
# driver named CSI_DRIVER, because Velero takes snapshots of no others. No such driver runs. For mirrored
# classes, "csi" is the default.
SOURCE_PARAMETER: Final = "volumeSource"
SOURCE_TYPES: Final = ("local", "csi")
CSI_DRIVER: Final = "local.orchestra.dev"
# The default parent of the home folders, in the agent's data directory.
VOLUMES_FOLDER: Final = "volumes"
DATA_FOLDER: Final = "data"

DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"
# This annotation of a StorageClass selects how a claim's size is checked against a node's disk, by one of
# SPACE_RULES. It is an annotation so that users can change it: a StorageClass's parameters are immutable.
SPACE_ANNOTATION: Final = "orchestra.dev/space"
# A claim must fit into the disk's free space. Existing volumes count only with the bytes that they really
# use.
SPACE_MEASURED: Final = "measured"
# In addition, the requested sizes of all volumes must fit on the disk: each volume reserves its full size.
SPACE_RESERVED: Final = "reserved"
SPACE_UNCHECKED: Final = "unchecked"
SPACE_RULES: Final = (SPACE_MEASURED, SPACE_RESERVED, SPACE_UNCHECKED)
# These annotations of a claim ask an external provisioner to create its volume.
PROVISIONER_ANNOTATIONS: Final = (
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
)
# A class with this provisioner has only statically created volumes.
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
# The deprecated annotation by which old manifests of claims and volumes name their StorageClass.
CLASS_ANNOTATION: Final = "volume.beta.kubernetes.io/storage-class"
# This annotation of a claim names the node that the scheduler has chosen for its first pod.
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
# With this annotation set to "true", a claim's size is only a guess, and its volume gets no quota. The volume
# inherits the annotation when it is provisioned.
UNLIMITED_SIZE: Final = "orchestra.dev/unlimited-size"
# This annotation marks an object whose restore from a backup is unfinished. While a claim has it with the
# value AWAITS_DATA, its volume is still empty, and no pod is scheduled or started with it.
RESTORING: Final = "orchestra.dev/restoring"
AWAITS_DATA: Final = "data"
# Beside that value: the data is to come from Docker or a folder, so the claim may be replaced for a new copy.
FIRST_COPY: Final = "orchestra.dev/compose-first-copy"
# On a claim: the name of the volume that it has taken over from a deleted claim (see `links`).
INHERITED: Final = "orchestra.dev/inherited"
# The names of links begin with this.
LINK_PREFIX: Final = "compose-link-"
# The label of a *mount pod*, whose container never starts. It mounts storage for a backup or a restore.
MOUNT_POD: Final = "orchestra.dev/backup-mount"

# The constants from here to ERASED_ON are annotations of a volume.
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
# The volume in a backup whose data this one has received.
RESTORED_FROM: Final = "orchestra.dev/restored-from"
# For a volume that Orchestra has not provisioned: ONLY_READ, until a pod may write to it, and then WRITTEN.
ACCESS: Final = "orchestra.dev/access"
ONLY_READ: Final = "read"
WRITTEN: Final = "written"
# Marks that the volume's node has reported creating the home folder. The value is the size, such as "1Gi".
# Pods wait for this annotation. Once it is set, an agent does not replace a missing folder with an empty one.
PROVIDED: Final = "orchestra.dev/provided"
# This is `enforced` if the node's file system limits the volume to the size in PROVIDED, or else `none`.
QUOTA: Final = "orchestra.dev/quota"
# While this is set, the volume is *on hold*: no pod is scheduled or started with it, but running pods stay.
# The value gives the reason, for example that the volume is being moved to another node.
HOLD: Final = "orchestra.dev/hold"
# The nodes that have a copy of the volume, besides the one in its node affinity, separated by commas. They
# are sent the PersistentVolume object too, so that they can erase their copies.
COPY_NODES: Final = "orchestra.dev/copy-nodes"
# A mirrored volume's record (see `mirrors`), and the nodes that it names, in the same form as COPY_NODES.
MIRROR: Final = "orchestra.dev/mirror"
MIRROR_NODES: Final = "orchestra.dev/mirror-nodes"
# On a link (see `links`): the name of its source.
LINK_TO: Final = "orchestra.dev/link-to"
# If the value is the volume's own uid, the holders erase the volume. A volume that is recreated from a saved
# manifest has another uid, and so is not erased.
ERASE: Final = "orchestra.dev/erase"
# The class to which the volume has moved, until its claim has that class too. The claim has the
# annotation during that change, since its class is otherwise immutable.
MOVED_TO_CLASS: Final = "orchestra.dev/moved-to-class"
# The holders that have erased the volume, separated by commas.
ERASED_ON: Final = "orchestra.dev/erased-on"

# Finalizers of PersistentVolumeClaims, PersistentVolumes and VolumeAttributesClasses.
CLAIM_PROTECTION: Final = "kubernetes.io/pvc-protection"
VOLUME_PROTECTION: Final = "kubernetes.io/pv-protection"
ATTRIBUTES_PROTECTION: Final = "kubernetes.io/vac-protection"

_NODE_NAME: Final = "metadata.name"
# The key of the path in spec.csi.volumeAttributes.
_PATH: Final = "path"


def is_default(storage_class: "storage.StorageClass") -> bool:
    return storage_class.metadata.annotations.get(DEFAULT_CLASS) == "true"


def folder_of(storage_class: "storage.StorageClass") -> str:
    """Returns the folder on the nodes that contains the home folders of a class's volumes."""
    return storage_class.parameters.get(FOLDER_PARAMETER, VOLUMES_FOLDER).rstrip("/")


def space_rule(storage_class: "storage.StorageClass") -> str:
    """Returns how the size of a class's claims is checked against a disk: one of SPACE_RULES."""
    return storage_class.metadata.annotations.get(SPACE_ANNOTATION, SPACE_MEASURED)


def checked_folder(storage_class: "storage.StorageClass") -> str | None:
    """Returns the folder whose disk must have room for a class's claims, or None if space is not checked."""
    is_checked = storage_class.provisioner == PROVISIONER and space_rule(storage_class) != SPACE_UNCHECKED
    # The copies of a mirrored volume take their full size at once, so they always have to fit.
    return folder_of(storage_class) if is_checked or is_mirrored_class(storage_class) else None


def is_mirrored_class(storage_class: "storage.StorageClass") -> bool:
    is_synchronous = storage_class.parameters.get(REPLICATION_PARAMETER) == SYNCHRONOUS
    return is_synchronous and storage_class.provisioner == PROVISIONER


def is_external(storage_class: "storage.StorageClass") -> bool:
    """Whether an external provisioner creates the volumes of a class."""
    return storage_class.provisioner not in (PROVISIONER, NO_PROVISIONER)


def storage_class_name_of(obj: storage.PersistentVolumeClaim | storage.PersistentVolume) -> str:
    """Returns the name of the StorageClass of a claim or a volume, or "" if it has none.

    Unlike in Kubernetes, the field takes precedence over the annotation. A stored claim whose classes differ
    has a volume of the field's class.
    """
    return obj.spec.storageClassName or obj.metadata.annotations.get(CLASS_ANNOTATION, "")


def attributes_classes_of(obj: storage.PersistentVolumeClaim | storage.PersistentVolume) -> set[str]:
    """Returns the VolumeAttributesClasses of a volume or a claim.

    A claim whose class is being changed has up to three: the requested one, the current one, and the one that
    its driver is applying.
    """
    names = {obj.spec.volumeAttributesClassName}
    if isinstance(obj, storage.PersistentVolumeClaim):
        names.add(obj.status.currentVolumeAttributesClassName)
        names.add(obj.status.modifyVolumeStatus.targetVolumeAttributesClassName)
    return names - {""}


def names_class(claim: storage.PersistentVolumeClaim) -> bool:
    """Whether a claim specifies its StorageClass. The name "" counts: it asks for a volume of no class."""
    return claim.spec.HasField("storageClassName") or CLASS_ANNOTATION in claim.metadata.annotations


def name_for(claim: storage.PersistentVolumeClaim) -> str:
    """Returns the name of the volume that the built-in provisioner creates for a claim."""
    return f"pvc-{claim.metadata.uid}"


def data_path(volume: storage.PersistentVolume) -> str:
    """Returns the path of a `local` volume, or of a provisioned volume in the form of a CSI volume, or ""."""
    source = volume.spec.persistentVolumeSource
    return (
        source.csi.volumeAttributes.get(_PATH, "") if source.csi.driver == CSI_DRIVER else source.local.path
    )


def set_home(volume: storage.PersistentVolume, folder: str, *, as_csi: bool = False) -> None:
    """Gives a new provisioned volume a home in `folder`. For `as_csi`, see SOURCE_PARAMETER."""
    name = volume.metadata.name
    path = f"{folder}/{name}/{DATA_FOLDER}"
    source = volume.spec.persistentVolumeSource
    if as_csi:
        source.csi.driver = CSI_DRIVER
        source.csi.volumeHandle = name
        source.csi.volumeAttributes[_PATH] = path
    else:
        source.local.path = path


def move_home(volume: storage.PersistentVolume, folder: str) -> None:
    """Records that a provisioned volume's home is in another folder. This alone copies nothing."""
    set_home(volume, folder, as_csi=volume.spec.persistentVolumeSource.HasField("csi"))


def change_class(volume: storage.PersistentVolume, name: str) -> None:
    if name != volume.spec.storageClassName:
        volume.spec.storageClassName = name
        volume.metadata.annotations[MOVED_TO_CLASS] = name


def is_provisioned(volume: storage.PersistentVolume) -> bool:
    """Whether the built-in provisioner created the volume. Orchestra never erases any other volume."""
    is_in_home = data_path(volume).endswith(f"/{volume.metadata.name}/{DATA_FOLDER}")
    return is_in_home and volume.metadata.annotations.get(PROVISIONED_BY) == PROVISIONER


def link_source(volume: storage.PersistentVolume) -> str:
    """Returns the name of a link's source, or "" if the volume is no link."""
    return "" if is_provisioned(volume) else volume.metadata.annotations.get(LINK_TO, "")


def is_mirrored(volume: storage.PersistentVolume) -> bool:
    """Whether a volume is replicated synchronously, or is being converted to that."""
    return MIRROR in volume.metadata.annotations and is_provisioned(volume)


def home_of(volume: storage.PersistentVolume) -> str:
    """Returns the home folder of a provisioned volume. On a node it is `data_dir / home_of(volume)`."""
    return data_path(volume).removesuffix(f"/{DATA_FOLDER}")


def node_of(volume: storage.PersistentVolume) -> str:
    """Returns the node of a provisioned volume, or "" for other volumes or if no single node is named."""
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
    """Returns the node names in an annotation of the volume, such as COPY_NODES or ERASED_ON."""
    return set(volume.metadata.annotations.get(annotation, "").split(",")) - {""}


def holders(volume: storage.PersistentVolume) -> list[str]:
    """Returns the sorted names of the nodes that have a provisioned volume's data or a copy of it."""
    node = node_of(volume)
    others = listed_nodes(volume, COPY_NODES) | listed_nodes(volume, MIRROR_NODES)
    return sorted({node} | others) if node else []


def is_marked_for_erasure(volume: storage.PersistentVolume) -> bool:
    """Whether the volume is marked for erasing, which happens after a user has deleted it or its claim."""
    return (
        is_provisioned(volume)
        and volume.spec.persistentVolumeReclaimPolicy == "Delete"
        and volume.metadata.annotations.get(ERASE) == volume.metadata.uid
    )


def why_held(volume: storage.PersistentVolume) -> str:
    """Returns why no pod may start with the volume, or "" if pods may."""
    name = volume.metadata.name
    annotations = volume.metadata.annotations
    if is_marked_for_erasure(volume):
        return f'persistentvolume "{name}" is being erased'
    return f'persistentvolume "{name}" is on hold: {annotations[HOLD]}' if HOLD in annotations else ""


def why_awaits_data(claim: storage.PersistentVolumeClaim, pod: core.Pod | None = None) -> str:
    """Returns why a pod may not start with a claim that is being restored, as in "waits for ...", or ""."""
    is_for_restore = pod is not None and MOUNT_POD in pod.metadata.labels
    if claim.metadata.annotations.get(RESTORING) != AWAITS_DATA or is_for_restore:
        return ""
    return (
        "waits for its data from a backup: if the restore has failed, run it again, or remove the claim's "
        f"annotation {RESTORING} to use the empty volume"
    )


def are_bound(claim: storage.PersistentVolumeClaim, volume: storage.PersistentVolume) -> bool:
    """Whether the claim and the volume refer to each other."""
    return claim.spec.volumeName == volume.metadata.name and volume.spec.claimRef.uid == claim.metadata.uid


def claim_name(pod: core.Pod, volume: core.Volume) -> str:
    """Returns the name of the claim behind one of a pod's volumes, or "" if that volume has no claim."""
    if volume.volumeSource.HasField("ephemeral"):
        return f"{pod.metadata.name}-{volume.name}"
    return volume.volumeSource.persistentVolumeClaim.claimName


def claim_names(pod: core.Pod) -> list[str]:
    """Returns the names of the claims that a pod uses, without duplicates."""
    # A slice is faster to iterate than the repeated protobuf field itself.
    found = [name for volume in pod.spec.volumes[:] if (name := claim_name(pod, volume))]
    return list(dict.fromkeys(found)) if found else found


def storage_bytes(amounts: Mapping[str, meta.Quantity]) -> int:
    """Returns the entry `storage` of a capacity or of requests in bytes, or 0 if it is missing or invalid."""
    try:
        return parse_quantity(amounts["storage"].string).value() if "storage" in amounts else 0
    except ValueError:
        return 0


def has_unlimited_size(obj: storage.PersistentVolumeClaim | storage.PersistentVolume) -> bool:
    return obj.metadata.annotations.get(UNLIMITED_SIZE) == "true"


def is_foreign_ephemeral_claim(claim: storage.PersistentVolumeClaim, pod: core.Pod) -> bool:
    """Whether a claim has the name for one of the pod's ephemeral volumes, but is not owned by the pod."""
    return all(owner.uid != pod.metadata.uid for owner in claim.metadata.ownerReferences) and any(
        volume.volumeSource.HasField("ephemeral") and claim_name(pod, volume) == claim.metadata.name
        for volume in pod.spec.volumes
    )
