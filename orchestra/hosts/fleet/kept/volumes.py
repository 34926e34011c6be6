"""Keeps a host's persistent volumes usable from one installation of Orchestra to the next.

Uninstalling deletes the cluster's store, and with it the PersistentVolume objects, but keeps the volumes'
folders. So `record_kept_volumes` writes a manifest of these objects next to the folders. When the host
becomes a node again, `adopt_kept_volumes` creates them in the cluster. Each is reserved for its former claim,
so a new claim with the same namespace and name gets the data. The manifest also has the "data objects" of the
Compose projects that use the volumes (see `features/compose/hosts.py`).

A "provisioned" volume is one whose folder Orchestra has created.
"""

import json
import posixpath
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.cluster_client import SshClusterClient
from orchestra.hosts.fleet.kept.data_objects import DataObject, DataOwner, data_objects_for
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import CommandFailed
from orchestra.hosts.services.layout import AGENT, DATA_DIRS
from orchestra.objects import volumes
from orchestra.objects.codec.manifest import from_manifest, to_manifest
from orchestra.objects.kinds import PERSISTENT_VOLUME, ApiObject
from orchestra.objects.own_names.problems import drop_ineffective
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable
from orchestra.objects.syntax.yaml_writer import yaml_text
from orchestra.objects.volumes.copies import COPIES
from orchestra.objects.volumes.drbd import MIRROR_FOLDER, Mirror, write_mirror
from orchestra.objects.volumes.drbd_readiness import has_only_current_copy, record_of
from orchestra.objects.volumes.matching import CONFIRMING_PATCH, SUPERSEDED, UNCONFIRMED
from orchestra.objects.volumes.snapshots import is_snapshot_volume
from orchestra.objects.volumes.versions import VERSION
from orchestra.pb import PARSE_ERRORS, core, meta, storage

MANIFEST_NAME: Final = "kept-volumes.yaml"
_MANIFEST_HEAD: Final = (
    "# The volumes that were kept when Orchestra was uninstalled. `orchestra install` and `orchestra fleet`\n"
    "# create them in the next cluster, and delete this file.\n"
)
# The agent saves each of its PersistentVolumes as a protobuf file in the folder `held` of its data directory,
# $1. This prints each file as a line of hexadecimal digits, the most recently changed one last.
_READ_RECORDS: Final = r"""[ -d "$1/held" ] || exit 0
cd "$1/held" || exit
for file in $(ls -tr); do
    case $file in *.volume) od -An -v -tx1 "$file" | tr -d ' \n'; echo ;; esac
done"""
_WRITE_RECORD: Final = 'umask 077; mkdir -p "$1/held" && cat >"$1/held/$2.volume"'
_DELETE_RECORDS: Final = 'folder=$1; shift; for name; do rm -f "$folder/held/$name.volume"; done'
_READ_IF_PRESENT: Final = '[ ! -e "$1" ] || cat "$1"'
# After a failover that one host has missed, two hosts list a mirrored volume. The next cluster gets the first
# one's data, and may delete the image on the other. A second hard link to the image in the folder $1 keeps
# that data until `adopt_kept_volumes` has made this host the primary.
_KEPT_IMAGE: Final = "kept-image"
_LINK_IMAGE: Final = f'[ ! -e "$1/image" ] || [ -e "$1/{_KEPT_IMAGE}" ] || ln "$1/image" "$1/{_KEPT_IMAGE}"'
# Prints those of its arguments that are folders, each followed by a NUL.
_LIST_FOLDERS: Final = r"""for path; do [ ! -d "$path" ] || printf '%s\0' "$path"; done"""


class KeptVolume(NamedTuple):
    """A volume that stays on a host, for messages."""

    # "claim NAMESPACE/NAME", or "VolumeSnapshotContent with the snapshotHandle NAME".
    owner: str
    # The folder with its data.
    path: str


def reusable_volume(record: storage.PersistentVolume, node: str) -> storage.PersistentVolume:
    """Returns the object by which another cluster can use a provisioned volume, whose data is on `node`."""
    volume = storage.PersistentVolume()
    volume.metadata.name = record.metadata.name
    volume.spec.CopyFrom(record.spec)
    # Without a uid, the reference reserves the volume for any claim of that name.
    volume.spec.ClearField("claimRef")
    volume.spec.claimRef.namespace = record.spec.claimRef.namespace
    volume.spec.claimRef.name = record.spec.claimRef.name
    if record.spec.claimRef.uid == SUPERSEDED:
        volume.spec.claimRef.uid = SUPERSEDED
    volumes.set_node(volume, node)
    names = [volumes.PROVISIONED_BY, volumes.PROVIDED, volumes.QUOTA, volumes.UNLIMITED_SIZE, VERSION]
    names.append(volumes.RESTORED_FROM)
    # COPIES lists the volume's snapshots with their nodes. It is valid only if all of them are on this node.
    if volumes.holders(record) == [node]:
        names.append(COPIES)
    annotations = record.metadata.annotations
    volume.metadata.annotations.update({name: annotations[name] for name in names if name in annotations})
    if _has_image(record):
        # The next cluster may lack the peer. A new link number makes the volume start alone, and find a peer.
        old = record_of(record)
        write_mirror(volume, Mirror(serial=old.serial + 1, link=old.link + 1, is_formatted=old.is_formatted))
    return volume


def _has_image(volume: storage.PersistentVolume) -> bool:
    """Whether a volume's data is in the image of a mirrored volume, and not in a plain folder."""
    return volumes.is_mirrored(volume) and not record_of(volume).is_converting


def in_creation_order(records: Iterable[storage.PersistentVolume]) -> list[storage.PersistentVolume]:
    """Sorts an agent's records, oldest volume first. Volumes of the same second keep their order."""
    return sorted(records, key=lambda record: record.metadata.creationTimestamp.seconds)


def mark_superseded(oldest_first: Sequence[storage.PersistentVolume]) -> None:
    """Of several volumes that name the same claim, leaves only the newest one reserved for that claim.

    With the reclaim policy Retain, a volume outlives its claim, and a later claim may have the same name.
    """
    seen = set()
    for volume in reversed(oldest_first):
        claim = volume.spec.claimRef
        if claim.uid != SUPERSEDED and claim.name:
            if (claim.namespace, claim.name) in seen:
                claim.uid = SUPERSEDED
            seen.add((claim.namespace, claim.name))


def _data_dir(remote: RemoteHost) -> str:
    settings = remote.installed.settings.get(AGENT) or remote.desired_settings(AGENT)
    return str(settings.get("data-dir", DATA_DIRS[AGENT]))


def manifest_path(remote: RemoteHost) -> str:
    """Returns the path of the manifest of a host's kept volumes."""
    return f"{_data_dir(remote)}/{volumes.VOLUMES_FOLDER}/{MANIFEST_NAME}"


def _describe(remote: RemoteHost, volume: storage.PersistentVolume) -> KeptVolume:
    claim = volume.spec.claimRef
    # The volume's path is relative to the agent's data directory, unless its class names another folder.
    path = posixpath.join(_data_dir(remote), volumes.data_path(volume))
    if _has_image(volume):
        path = posixpath.join(posixpath.dirname(path), MIRROR_FOLDER)
    if is_snapshot_volume(volume):
        return KeptVolume(f"VolumeSnapshotContent with the snapshotHandle {volume.metadata.name}", path)
    return KeptVolume(f"claim {claim.namespace}/{claim.name}", path)


def _list_manifest(found: Iterable[ApiObject]) -> dict[str, object]:
    return {"apiVersion": "v1", "kind": "List", "items": [to_manifest(each) for each in found]}


async def _with_data(
    remote: RemoteHost, candidates: Iterable[storage.PersistentVolume]
) -> list[storage.PersistentVolume]:
    """Returns those of the volumes whose folder exists. Of two with the same folder, the later one counts."""
    by_path = {_describe(remote, each).path: each for each in candidates}
    existing = (await remote.shell.run(_LIST_FOLDERS, *by_path)).out.split("\0") if by_path else []
    return [volume for path, volume in by_path.items() if path in existing]


async def read_manifest(remote: RemoteHost) -> tuple[list[storage.PersistentVolume], list[DataObject]]:
    """Returns the volumes and the data objects in a host's manifest, if any. Raises: OrchestraError."""
    path = manifest_path(remote)
    text = (await remote.shell.run(_READ_IF_PRESENT, path)).out
    if not text:
        return [], []
    try:
        content = read_value(text.encode())
    except Unreadable as problem:
        raise OrchestraError(f"{path}:{problem.line}: {problem.message}: fix or delete this file") from None
    items = content.get("items") if isinstance(content, dict) else None
    decoded = [from_manifest(each)[0] for each in items] if isinstance(items, list) else [None]
    if not all(isinstance(each, storage.PersistentVolume | core.Namespace | DataObject) for each in decoded):
        raise OrchestraError(f"{path} is not a List of volumes and their claims: fix or delete this file")
    return (
        [each for each in decoded if isinstance(each, storage.PersistentVolume)],
        [each for each in decoded if isinstance(each, DataObject)],
    )


def _with_namespaces(data_objects: Sequence[DataObject]) -> list[ApiObject]:
    """Returns the objects, preceded by their Namespaces."""
    names = sorted({each.metadata.namespace for each in data_objects})
    return [*(core.Namespace(metadata=meta.ObjectMeta(name=name)) for name in names), *data_objects]


async def record_kept_volumes(remote: RemoteHost, data_objects: Sequence[DataObject]) -> list[KeptVolume]:
    """Writes the manifest of the volumes on a host whose agent has stopped. Raises: OrchestraError."""
    # An earlier installation's volumes may not have been adopted yet.
    candidates, earlier_objects = await read_manifest(remote)
    records = []
    plain_names = []
    for line in (await remote.shell.run(_READ_RECORDS, _data_dir(remote))).out.split():
        try:
            record = storage.PersistentVolume.FromString(bytes.fromhex(line))
        except PARSE_ERRORS:
            remote.show_note("warning: the record of a volume is damaged, so only its folder is kept")
            continue
        if not volumes.is_mirrored(record):
            plain_names.append(record.metadata.name)
        # The agent also has records of volumes that have moved away, and of those that a user has deleted.
        if volumes.node_of(record) == remote.name and not volumes.is_marked_for_erasure(record):
            records.append(record)
            if has_only_current_copy(record, remote.name):
                remote.show_note(
                    f"warning: it has the only up-to-date copy of the {_describe(remote, record).owner}"
                )
    candidates += [reusable_volume(record, remote.name) for record in in_creation_order(records)]
    kept = await _with_data(remote, candidates)
    mark_superseded(kept)
    for volume in filter(_has_image, kept):
        await remote.shell.run(_LINK_IMAGE, _describe(remote, volume).path)
    if kept:
        objects: list[ApiObject] = [
            *kept,
            *_with_namespaces(data_objects_for(kept, (*earlier_objects, *data_objects))),
        ]
        await remote.write_file(manifest_path(remote), _MANIFEST_HEAD + yaml_text(_list_manifest(objects)))
    else:
        await remote.shell.run('rm -f "$1"', manifest_path(remote))
    # The manifest takes the place of these records. The agent's reset still needs those of mirrored volumes.
    await remote.shell.run(_DELETE_RECORDS, _data_dir(remote), *plain_names)
    return [_describe(remote, each) for each in kept]


async def announce_kept_volumes(remote: RemoteHost) -> None:
    """Gives an agent that is about to join the records of the host's kept volumes. Raises: OrchestraError.

    A host without a master may not create volumes. Its agent reports them, so that their claims wait.
    """
    listed, _ = await read_manifest(remote)
    for each in await _with_data(remote, listed):
        if each.spec.claimRef.uid != SUPERSEDED and not volumes.is_mirrored(each):
            record = reusable_volume(each, remote.name).SerializeToString()
            await remote.shell.run(_WRITE_RECORD, _data_dir(remote), each.metadata.name, stdin=record)


async def adopt_kept_volumes(
    cluster: SshClusterClient, remote: RemoteHost, data_owner: DataOwner | None
) -> None:
    """Creates the objects of a host's manifest that the cluster lacks. Raises: OrchestraError."""
    listed, data_objects = await read_manifest(remote)
    if not listed:
        return
    known = {each.metadata.name: each for each in await cluster.get_objects(PERSISTENT_VOLUME)}
    # The host may have another name than it had when the manifest was written.
    if data_owner:
        data_owner.follow_renamed_node(data_objects, listed[0], remote.name)
    kept = [reusable_volume(each, remote.name) for each in await _with_data(remote, listed)]
    for each in (*kept, *data_objects):
        drop_ineffective(each)
    missing = [each for each in kept if each.metadata.name not in known]
    if missing:
        await cluster.run("create", "-f", "-", stdin=json.dumps(_list_manifest(missing)).encode())
    for name in (each.metadata.name for each in kept if each.metadata.name in known):
        if known[name].spec.claimRef.uid == UNCONFIRMED:
            await cluster.run("patch", "pv", name, "-p", CONFIRMING_PATCH)
    await _create_if_absent(cluster, _with_namespaces(data_objects_for(kept, data_objects)))
    for volume in missing:
        owner, path = _describe(remote, volume)
        if volume.spec.claimRef.uid != SUPERSEDED:
            remote.show_note(f"a new {owner} gets the data that was kept in {path}")
    for volume in filter(_has_image, kept):
        owner, path = _describe(remote, volume)
        primary = volumes.node_of(known.get(volume.metadata.name, volume))
        if primary == remote.name:
            await remote.shell.run('rm -f "$1"', f"{path}/{_KEPT_IMAGE}")
        else:
            remote.show_note(
                f"warning: the {owner} uses the data of node {primary}. This host's copy may be newer, and "
                f"stays in {path}/{_KEPT_IMAGE}, an ext4 image"
            )
    await remote.shell.run('rm -f "$1"', manifest_path(remote))


async def _create_if_absent(cluster: SshClusterClient, objects: Sequence[ApiObject]) -> None:
    """Creates objects one by one. Another host may be creating the same Namespace or ConfigMap meanwhile."""
    for each in objects:
        try:
            await cluster.run("create", "-f", "-", stdin=json.dumps(to_manifest(each)).encode())
        except CommandFailed as error:
            if "(AlreadyExists)" not in str(error):
                raise
