"""Repairs PersistentVolumes from the nodes' records, after the store was restored from an older backup.

Each node keeps on its disk the last PersistentVolume object that it has seen for each of its volumes: its
*record*. If the leader sends an older version or lacks the volume, the agent sends a `VolumeReport`, with the
record in the field `held`. The functions here do no I/O. A volume's version, unlike a resourceVersion, can be
compared across a restore.

No data is deleted because of a node's report: data that is superseded is *set aside* as a snapshot whose name
begins with SET_ASIDE. Only after a restore can a node take a volume over from another node, or recreate a
volume that a claim gets unasked.
"""

from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects import volumes
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.copies import (
    COPIES,
    REPLICA,
    SET_ASIDE,
    SNAPSHOTS_FOLDER,
    Cleanup,
    Copies,
    Copy,
    read_copies,
    write_copies,
)
from orchestra.objects.volumes.failover_readiness import REPLICA_STATE
from orchestra.objects.volumes.matching import UNCONFIRMED
from orchestra.objects.volumes.versions import FAILURE, FOUND, VERSION, advance, version_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import storage

# If the restored PersistentVolume names node A, but node B reports a newer record, B can take the volume over
# for this long after the restore. A later takeover would undo too much of what pods have written on A since
# the restore, so B's data is set aside instead.
TAKEOVER_NS: Final = 24 * 3600 * NS_PER_SECOND
# The annotations that are copied from a node's record. They describe the volume's copies and its
# provisioning.
_RECORD_ANNOTATIONS: Final = (
    COPIES,
    REPLICA_STATE,  # The state of the volume's replica.
    VERSION,
    volumes.COPY_NODES,  # The other nodes that have a copy.
    volumes.HOLD,  # If present, no pod may start with the volume. The value is the reason, such as a move.
    volumes.MIRROR,  # The record of a synchronously replicated volume.
    volumes.MIRROR_NODES,
    volumes.PROVIDED,  # The volume's size, set once the node has created its folder.
    volumes.QUOTA,  # Whether the file system enforces that size.
    volumes.UNLIMITED_SIZE,  # If present, the volume gets no quota.
)
_NOTICE_PREFIX: Final = "The store was older than the disks, as after restoring a backup"


def _copy_record(volume: storage.PersistentVolume, record: storage.PersistentVolume) -> None:
    """Copies the annotations, the node, and a newer size from a node's record into the volume."""
    for name in _RECORD_ANNOTATIONS:
        volume.metadata.annotations.pop(name, None)
        if name in record.metadata.annotations:
            volume.metadata.annotations[name] = record.metadata.annotations[name]
    # The source of a copy is never taken from a record: a node could ask for any other volume's data.
    stored_source = snapshots.source_of(volume)
    if stored_source and snapshots.source_of(record):
        snapshots.set_source(volume, stored_source)
    elif stored_source or snapshots.source_of(record):
        snapshots.clear_source(volume)
    volumes.set_node(volume, volumes.node_of(record))
    # A volume never shrinks, so the larger size is the newer.
    if version_of(record).size > version_of(volume).size:
        volume.spec.capacity["storage"].CopyFrom(record.spec.capacity["storage"])


def _predates(record: storage.PersistentVolume, restored_ns: int | None) -> bool:
    """Whether the volume in a node's record was created before the restore. False if there was no restore."""
    return restored_ns is not None and ns_of(record.metadata.creationTimestamp) <= restored_ns


def recreated_volume(
    node: str, report: agent.VolumeReport, restored_ns: int | None
) -> storage.PersistentVolume | None:
    """Builds the volume that a restored store lacks, from a node's record.

    Returns None if the volume must not be recreated, for example because a user has deleted it. The new
    volume is reserved for a claim with the name of its former claim. Raises: BadRequest for a damaged record.
    """
    record = report.held
    # After a user has deleted a volume or its claim, an annotation marks the volume's data for erasure.
    is_deleted = record.metadata.HasField("deletionTimestamp") or volumes.is_marked_for_erasure(record)
    if (
        is_deleted
        or not report.has_data
        or volumes.node_of(record) != node
        or not _predates(record, restored_ns)
    ):
        return None
    volume = storage.PersistentVolume()
    spec = record.spec
    volume.metadata.name = record.metadata.name
    volume.metadata.finalizers.append(volumes.VOLUME_PROTECTION)
    # Only the path is taken from the record: a node must not make a volume refer to a Secret.
    folder = volumes.home_of(record).rpartition("/")[0]
    volumes.set_home(volume, folder, as_csi=spec.persistentVolumeSource.HasField("csi"))
    volume.spec.accessModes.extend(spec.accessModes)
    volume.spec.storageClassName = spec.storageClassName
    volume.spec.persistentVolumeReclaimPolicy = spec.persistentVolumeReclaimPolicy
    volume.spec.claimRef.namespace = spec.claimRef.namespace
    volume.spec.claimRef.name = spec.claimRef.name
    _copy_record(volume, record)
    # This call only validates the annotation COPIES.
    read_copies(volume)
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    # Backups would otherwise take it for a volume that began empty.
    if origin := record.metadata.annotations.get(volumes.RESTORED_FROM):
        volume.metadata.annotations[volumes.RESTORED_FROM] = origin
    if snapshots.is_snapshot_volume(volume):
        use = "A VolumeSnapshotContent with its name as the snapshotHandle gets it"
    else:
        use = "A new claim of the same name gets it"
    notice = f"{_NOTICE_PREFIX}: it lacked this volume, whose data is on node {node}. {use}"
    volume.metadata.annotations[FOUND] = notice
    return volume


def unconfirmed_volume(
    node: str, report: agent.VolumeReport, founded_ns: int
) -> storage.PersistentVolume | None:
    """Like `recreated_volume`, for a volume that is older than the cluster, which was founded at this time.

    Its claim waits until an administrator confirms the volume.
    """
    # A creationTimestamp is rounded down to a whole second.
    volume = recreated_volume(node, report, founded_ns - NS_PER_SECOND)
    if volume is None or snapshots.is_snapshot_volume(volume):
        return None
    volume.spec.claimRef.uid = UNCONFIRMED
    del volume.metadata.annotations[FOUND]
    return volume


def adopt_node_record(
    node: str,
    report: agent.VolumeReport,
    restored_ns: int | None,
    now_ns: int,
    volume: storage.PersistentVolume,
) -> bool:
    """Updates a stored volume in place from a node's newer record, and notes that in the annotation FOUND.

    `restored_ns` is the wall time of the last restore, or None. Returns whether the volume has changed.
    Raises: BadRequest for a damaged record.
    """
    record = report.held
    stored_node = volumes.node_of(volume)
    recorded_node = volumes.node_of(record)
    is_same = record.metadata.uid == volume.metadata.uid
    if not stored_node or not recorded_node:
        return False
    # If a PersistentVolumeClaim was still unbound in the backup, the provisioner creates its volume again
    # after the restore. That duplicate has the same name but another uid, and this node has the original.
    is_duplicate = (
        restored_ns is not None
        and not is_same
        and report.has_data
        and recorded_node == node
        and stored_node != node
        and _predates(record, restored_ns)
        # A creationTimestamp is rounded down to a whole second.
        and ns_of(volume.metadata.creationTimestamp) + NS_PER_SECOND > restored_ns
    )
    if version_of(record) <= version_of(volume) and not is_duplicate:
        return False
    if node != stored_node and not (restored_ns and (is_same or is_duplicate)):
        return False
    old = read_copies(volume)
    old_version = version_of(volume)
    is_late = restored_ns and now_ns > restored_ns + TAKEOVER_NS
    if node != stored_node and is_late and not _is_awaited(volume, node, restored_ns):
        # It is too late for a takeover. The stored volume gets a version above the record's, so that it wins.
        advance(volume, beyond=version_of(record))
        if report.has_data:
            name = _set_aside(volume, old, node, now_ns)
            details = (
                f"node {node} has come back late with data that the store did not know: it is snapshot {name}"
            )
            volume.metadata.annotations[FOUND] = f"{_NOTICE_PREFIX}: {details}"
        return True
    _copy_record(volume, record)
    if is_same and version_of(record).generation > old_version.generation:
        # The volume may have moved to another class since the backup.
        volumes.move_home(volume, volumes.home_of(record).rpartition("/")[0])
        volumes.change_class(volume, record.spec.storageClassName)
    copies = read_copies(volume)
    # Pending chores that set data aside must survive, except on the node that now has the volume.
    pending = [each for each in old.chores if each.keep and each.keep.name.startswith(SET_ASIDE)]
    copies.chores[:0] = [each for each in pending if each.node != recorded_node and each not in copies.chores]
    write_copies(volume, copies)
    if is_duplicate:
        advance(volume, new_data=True, beyond=old_version)
    details = f"its snapshots, replica and size are now as node {node} knows them"
    if recorded_node != stored_node:
        # Set the data on `stored_node` aside, unless a queued chore will turn it into a snapshot anyway.
        if not any(
            each.node == stored_node and each.keep and each.keep.name != REPLICA for each in copies.chores
        ):
            _set_aside(volume, copies, stored_node, now_ns)
        # This annotation has the reason why the former node could not provide the volume.
        volume.metadata.annotations.pop(FAILURE, None)
        details = f"the volume's data is on node {recorded_node}, not on {stored_node}. Its pods go there"
    if recorded_node != stored_node or FOUND not in volume.metadata.annotations:
        volume.metadata.annotations[FOUND] = f"{_NOTICE_PREFIX}: {details}"
    return True


def _is_awaited(volume: storage.PersistentVolume, node: str, restored_ns: int | None) -> bool:
    """Whether a mirrored volume has been waiting for its peer since the restore, however long ago."""
    if not volumes.is_mirrored(volume):
        return False
    from orchestra.objects.volumes.drbd import read_mirror

    mirror = read_mirror(volume)
    return node == mirror.peer and mirror.confirmed_restore_ns != restored_ns


def _set_aside(volume: storage.PersistentVolume, copies: Copies, node: str, now_ns: int) -> str:
    """Queues a chore, ahead of all others, that keeps a node's data as a snapshot.

    Returns the snapshot's name.
    """
    version = version_of(volume)
    name = f"{SET_ASIDE}{version.generation}-{version.serial}"
    kept = Copy(name, node, f"{SNAPSHOTS_FOLDER}/{name}", now_ns // NS_PER_SECOND)
    copies.chores.insert(0, Cleanup(node, what="its own data of the volume", keep=kept))
    write_copies(volume, copies)
    return name
