"""Decides what to believe when a node holds a newer account of a volume than the store. Pure.

Nothing is deleted on a node's word: data that loses its place is kept as a snapshot. A node can take a volume
from another one, or bring one back, only after a restore.
"""

from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects import volumes
from orchestra.objects.times import ns_of
from orchestra.objects.volumes.copies import (
    COPIES,
    REPLICA,
    SET_ASIDE,
    SNAPSHOTS_FOLDER,
    Chore,
    Copies,
    Copy,
    read_copies,
    write_copies,
)
from orchestra.objects.volumes.failover_readiness import STANDING
from orchestra.objects.volumes.versions import FAILURE, FOUND, VERSION, advance, version_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import storage

# After this time the pods have worked on the other data for too long, and a node's own is only kept aside.
TAKEOVER_NS: Final = 24 * 3600 * NS_PER_SECOND
# The annotations that a node's account replaces.
_ACCOUNT: Final = (
    COPIES,
    STANDING,
    VERSION,
    volumes.COPY_NODES,
    volumes.HOLD,
    volumes.PROVIDED,
    volumes.QUOTA,
)
_OLDER: Final = "The store was older than the disks, as after restoring a backup"


def _take_account(volume: storage.PersistentVolume, held: storage.PersistentVolume) -> None:
    for name in _ACCOUNT:
        volume.metadata.annotations.pop(name, None)
        if name in held.metadata.annotations:
            volume.metadata.annotations[name] = held.metadata.annotations[name]
    volumes.set_node(volume, volumes.node_of(held))
    if version_of(held).size > version_of(volume).size:
        volume.spec.capacity["storage"].CopyFrom(held.spec.capacity["storage"])


def _predates(held: storage.PersistentVolume, restored_ns: int | None) -> bool:
    """Whether a volume was made before the store was restored."""
    return restored_ns is not None and ns_of(held.metadata.creationTimestamp) <= restored_ns


def brought_back(
    node: str, report: agent.VolumeReport, restored_ns: int | None
) -> storage.PersistentVolume | None:
    """Builds the volume that a restored store lacks, or returns None if a user has deleted it.

    The volume is reserved for a claim of the name that it had. Raises: BadRequest for a damaged record.
    """
    held = report.held
    is_deleted = held.metadata.HasField("deletionTimestamp") or volumes.is_to_erase(held)
    if is_deleted or not report.has_data or volumes.node_of(held) != node or not _predates(held, restored_ns):
        return None
    volume = storage.PersistentVolume()
    spec = held.spec
    volume.metadata.name = held.metadata.name
    volume.metadata.finalizers.append(volumes.VOLUME_PROTECTION)
    volume.spec.persistentVolumeSource.local.path = spec.persistentVolumeSource.local.path
    volume.spec.accessModes.extend(spec.accessModes)
    volume.spec.storageClassName = spec.storageClassName
    volume.spec.persistentVolumeReclaimPolicy = spec.persistentVolumeReclaimPolicy
    volume.spec.claimRef.namespace = spec.claimRef.namespace
    volume.spec.claimRef.name = spec.claimRef.name
    _take_account(volume, held)
    read_copies(volume)
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volume.metadata.annotations[FOUND] = (
        f"{_OLDER}: it lacked this volume, whose data is on node {node}. A new claim of the same name gets it"
    )
    return volume


def believe(
    node: str,
    report: agent.VolumeReport,
    restored_ns: int | None,
    now_ns: int,
    volume: storage.PersistentVolume,
) -> bool:
    """Brings a stored volume up to a node's account, in place, and says so in its annotation FOUND.

    Returns whether it has changed the volume. Raises: BadRequest for a damaged record.
    """
    held = report.held
    before = volumes.node_of(volume)
    after = volumes.node_of(held)
    is_same = held.metadata.uid == volume.metadata.uid
    if not before or not after:
        return False
    # A claim that had no volume in the backup may have got a second, empty one of the same name.
    is_twin = (
        restored_ns is not None
        and not is_same
        and report.has_data
        and before != after == node
        and _predates(held, restored_ns)
        and ns_of(volume.metadata.creationTimestamp) + NS_PER_SECOND > restored_ns
    )
    if version_of(held) <= version_of(volume) and not is_twin:
        return False
    if node != before and not (restored_ns and (is_same or is_twin)):
        return False
    old = read_copies(volume)
    old_version = version_of(volume)
    if node != before and restored_ns and now_ns > restored_ns + TAKEOVER_NS:
        advance(volume, beyond=version_of(held))
        if report.has_data:
            name = _set_aside(volume, old, node, now_ns)
            what = (
                f"node {node} has come back late with data that the store did not know: it is snapshot {name}"
            )
            volume.metadata.annotations[FOUND] = f"{_OLDER}: {what}"
        return True
    _take_account(volume, held)
    copies = read_copies(volume)
    waiting = [each for each in old.chores if each.keep and each.keep.name.startswith(SET_ASIDE)]
    copies.chores[:0] = [each for each in waiting if each.node != after and each not in copies.chores]
    write_copies(volume, copies)
    if is_twin:
        advance(volume, new_data=True, beyond=old_version)
    what = f"its snapshots, replica and size are now as node {node} knows them"
    if after != before:
        if not any(each.node == before and each.keep and each.keep.name != REPLICA for each in copies.chores):
            _set_aside(volume, copies, before, now_ns)
        volume.metadata.annotations.pop(FAILURE, None)
        what = f"the volume's data is on node {after}, not on {before}. Its pods go there"
    if after != before or FOUND not in volume.metadata.annotations:
        volume.metadata.annotations[FOUND] = f"{_OLDER}: {what}"
    return True


def _set_aside(volume: storage.PersistentVolume, copies: Copies, node: str, now_ns: int) -> str:
    """Has a node keep whatever data it has as a snapshot, before any other chore. Returns the name."""
    version = version_of(volume)
    name = f"{SET_ASIDE}{version.generation}-{version.serial}"
    kept = Copy(name, node, f"{SNAPSHOTS_FOLDER}/{name}", now_ns // NS_PER_SECOND)
    copies.chores.insert(0, Chore(node, "its own data of the volume", keep=kept))
    write_copies(volume, copies)
    return name
