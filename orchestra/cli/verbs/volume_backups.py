"""Implements `orchestra snapshot restore-volumes`, which restores persistent volumes from a backup.

Orchestra's built-in provisioner stores each volume in a folder on one node. `orchestra snapshot save
--volumes` writes a backup file of the cluster, whose "annex" is the part with the volumes' data. This command
uploads a volume's data to a node as a temporary snapshot of that volume, and then restores that snapshot.

A "claim" is a PersistentVolumeClaim. A `ClaimedVolume` reads and changes the PersistentVolume that is bound
to a claim. That volume has a JSON annotation, called its "record" and parsed as `Copies`, which lists its
snapshots (each a `Copy`). The command writes a "task", the request for a restore, into the record, and a
controller carries it out. A `Session` is one run of the command, with its flags (`options`), its output
streams and its API client.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import closing
from pathlib import Path

from orchestra.base.errors import NotFound, OrchestraError
from orchestra.cli.session import Session
from orchestra.cli.verbs.volume_tasks import ClaimedVolume
from orchestra.control.controllers.storage.plans.copies.restore_placement import new_nodes
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.backups import VOLUMES_PREFIX, SavedVolume, parse_volume_item
from orchestra.objects.volumes.copies import Copies, Copy
from orchestra.pb import storage
from orchestra.store.persistence.backup_archive import Annex
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import check_backup


async def restore_volumes(session: Session, file: Path, claims: Sequence[str]) -> int:
    """Restores the volumes of these claims. If no claim is named, restores all volumes whose data is lost.

    One failure does not stop the others. Returns the exit code.
    """
    # Reads the whole file, and raises if it is damaged.
    await asyncio.to_thread(check_backup, file)
    failures = 0

    def report_failure(saved: SavedVolume, reason: object) -> None:
        nonlocal failures
        failures += 1
        session.warn(f"error: claim {saved.namespace}/{saved.claim}: {reason}")

    with closing(Annex(SystemDisk(), file)) as annex:
        wanted: dict[SavedVolume, storage.PersistentVolume] = {}
        for saved, problem in _volumes_in_backup(session, annex, claims).items():
            try:
                volume = await _volume_to_restore(session, saved, is_named=bool(claims))
                if volume is not None and problem:
                    report_failure(saved, f"the backup lacks its volume: {problem}")
                elif volume is not None:
                    wanted[saved] = volume
            except OrchestraError as error:
                report_failure(saved, error)
        nodes = (await session.client.list(NODE)).items
        all_pods = (await session.client.list(POD, namespace="")).items
        # A volume is restored on its old node (`volumes.node_of`) if that still exists. For a deleted node,
        # `new_nodes` picks another one that can run the volumes' pods, or "" if there is none.
        new_node_by_old = new_nodes(list(wanted.values()), nodes, all_pods)
        for saved, volume in wanted.items():
            try:
                # `options.to` is the node that the user has named with --to, if any.
                await _restore_volume(
                    session, annex, saved, session.options.to or new_node_by_old[volumes.node_of(volume)]
                )
            except OrchestraError as error:
                report_failure(saved, error)
    return 1 if failures else 0


def _volumes_in_backup(session: Session, annex: Annex, claims: Sequence[str]) -> dict[SavedVolume, str]:
    """Returns the backup's volumes of these claims, or all of its volumes if no claim is named.

    The names in `claims` refer to the command's namespace. Each volume maps to the reason why its data could
    not be saved, or to "" if the backup has the data.
    """
    found = {}
    for item in annex.items(VOLUMES_PREFIX):
        if saved := parse_volume_item(item.name):
            found[saved] = item.problem
    if not found:
        raise OrchestraError("this backup holds no volumes: `orchestra snapshot save --volumes` saves them")
    in_namespace = {saved.claim: saved for saved in found if saved.namespace == session.namespace}
    if unknown := [claim for claim in claims if claim not in in_namespace]:
        contents = ", ".join(f"{saved.namespace}/{saved.claim}" for saved in found)
        raise OrchestraError(f'this backup holds no claim "{session.namespace}/{unknown[0]}", but {contents}')
    if not claims:
        return found
    return {in_namespace[claim]: found[in_namespace[claim]] for claim in claims}


async def _volume_to_restore(
    session: Session, saved: SavedVolume, *, is_named: bool
) -> storage.PersistentVolume | None:
    """Returns the claim's current PersistentVolume if it should be restored. Otherwise it prints why not.

    A volume that still has its data is replaced only if the user has named its claim (`is_named`).
    """
    title = f"claim {saved.namespace}/{saved.claim}"
    try:
        volume = await ClaimedVolume(session, saved.namespace, saved.claim).fetch()
    except NotFound:
        if is_named:
            raise
        if saved.volume.startswith(snapshots.VOLUME_PREFIX):
            session.print_line(
                f"persistentvolume {saved.volume} is a VolumeSnapshot, and is left as it is: to get its "
                f"saved data, create the {title} with a pod, and name it here"
            )
        else:
            session.print_line(
                f"{title} no longer exists: to get its data, create it with its pod, and name it here"
            )
        return None
    # `has_volume` returns whether the volume's data still exists on its node.
    if is_named or not await session.client.has_volume(volume.metadata.name):
        return volume
    session.print_line(f"{title} keeps the data that it has on node {volumes.node_of(volume)}")
    return None


async def _restore_volume(session: Session, annex: Annex, saved: SavedVolume, node: str) -> None:
    """Uploads a volume's data to `node` as a snapshot, restores that snapshot, and deletes it again."""
    if not node:
        raise OrchestraError("no ready node can run its pods: name one with --to")
    # Fails if there is no such node.
    await session.client.get(NODE, "", node)
    claim = ClaimedVolume(session, saved.namespace, saved.claim)
    name = f"from-backup-{secrets.token_hex(4)}"

    def add_snapshot(copies: Copies) -> None:
        # This path is relative to the volume's own folder on the node.
        folder = f"{record.SNAPSHOTS_FOLDER}/{name}"
        copies.snapshots.append(Copy(name=name, node=node, folder=folder, time=int(time.time())))

    async def chunks() -> AsyncIterator[bytes]:
        # `saved.item` is the name under which the annex has the volume's data.
        reader = annex.chunks(saved.item)
        while chunk := await asyncio.to_thread(next, reader, b""):
            yield chunk

    volume_name, _ = await claim.update_record(add_snapshot)
    try:
        # The server looks up the snapshot's node and folder in the record.
        await session.client.put_volume(volume_name, name, chunks())
        volume_name, task = await claim.request_task(record.RESTORE, node, name)
        # `follow` waits until the task has ended. With `quietly`, it prints only problems, and no progress.
        ended = await claim.follow(volume_name, task, quietly=True)
        if ended.failed:
            raise OrchestraError(ended.message)
    finally:
        await claim.update_record(lambda copies: copies.drop_snapshot(name))
    session.print_line(f"claim {saved.namespace}/{saved.claim} is restored on node {node}")
