"""`orchestra snapshot restore-volumes` brings the data of volumes back from a backup.

The data becomes a snapshot on the volume's node, which is then restored as any other.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import closing
from pathlib import Path

from orchestra.base.errors import NotFound, OrchestraError
from orchestra.cli.session import Session
from orchestra.cli.verbs.volume_tasks import Claim
from orchestra.control.controllers.storage.plans.copies.restore_placement import new_nodes
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.backups import VOLUMES, SavedVolume, saved_volume
from orchestra.objects.volumes.copies import Copies, Copy
from orchestra.pb import storage
from orchestra.store.persistence.backup_archive import Annex
from orchestra.store.persistence.disk import SystemDisk
from orchestra.store.replication.backups.backup import check_backup


async def restore_volumes(session: Session, file: Path, claims: Sequence[str]) -> int:
    """Restores the volumes of these claims, or all that are lost. One failure does not stop the others."""
    await asyncio.to_thread(check_backup, file)
    failures = 0

    def fail(saved: SavedVolume, why: object) -> None:
        nonlocal failures
        failures += 1
        session.warn(f"error: claim {saved.namespace}/{saved.claim}: {why}")

    with closing(Annex(SystemDisk(), file)) as annex:
        wanted: dict[SavedVolume, storage.PersistentVolume] = {}
        for saved, problem in _saved(session, annex, claims).items():
            try:
                volume = await _volume(session, saved, is_named=bool(claims))
                if volume is not None and problem:
                    fail(saved, f"the backup lacks its volume: {problem}")
                elif volume is not None:
                    wanted[saved] = volume
            except OrchestraError as error:
                fail(saved, error)
        nodes = (await session.client.list(NODE, "")).items
        pods = (await session.client.list(POD, "")).items
        places = new_nodes(list(wanted.values()), nodes, pods)
        for saved, volume in wanted.items():
            try:
                await _restore(session, annex, saved, session.options.to or places[volumes.node_of(volume)])
            except OrchestraError as error:
                fail(saved, error)
    return int(failures > 0)


def _saved(session: Session, annex: Annex, claims: Sequence[str]) -> dict[SavedVolume, str]:
    """Returns the backup's volumes of these claims, or all, each with the reason why it is missing or ""."""
    found = {saved: item.problem for item in annex.items(VOLUMES) if (saved := saved_volume(item.name))}
    if not found:
        raise OrchestraError("this backup holds no volumes: `orchestra snapshot save --volumes` saves them")
    own = {saved.claim: saved for saved in found if saved.namespace == session.namespace}
    if unknown := [claim for claim in claims if claim not in own]:
        held = ", ".join(f"{saved.namespace}/{saved.claim}" for saved in found)
        raise OrchestraError(f'this backup holds no claim "{session.namespace}/{unknown[0]}", but {held}')
    return {own[claim]: found[own[claim]] for claim in claims} or found


async def _volume(session: Session, saved: SavedVolume, *, is_named: bool) -> storage.PersistentVolume | None:
    """Returns the claim's present volume if it is to be restored. Otherwise it says why not."""
    title = f"claim {saved.namespace}/{saved.claim}"
    try:
        volume = await Claim(session, saved.namespace, saved.claim).volume()
    except NotFound:
        if is_named:
            raise
        session.say(f"{title} no longer exists: to get its data, create it with its pod, and name it here")
        return None
    if is_named or not await session.client.has_volume(volume.metadata.name):
        return volume
    session.say(f"{title} keeps the data that it has on node {volumes.node_of(volume)}")
    return None


async def _restore(session: Session, annex: Annex, saved: SavedVolume, node: str) -> None:
    if not node:
        raise OrchestraError("no ready node can run its pods: name one with --to")
    await session.client.get(NODE, "", node)
    claim = Claim(session, saved.namespace, saved.claim)
    name = f"from-backup-{secrets.token_hex(4)}"

    def add_snapshot(copies: Copies) -> None:
        copies.snapshots.append(Copy(name, node, f"{record.SNAPSHOTS_FOLDER}/{name}", int(time.time())))

    async def chunks() -> AsyncIterator[bytes]:
        reader = annex.chunks(saved.item)
        while chunk := await asyncio.to_thread(next, reader, b""):
            yield chunk

    volume, _ = await claim.change(add_snapshot)
    try:
        await session.client.put_volume(volume, name, chunks())
        ended = await claim.follow(*await claim.ask(record.RESTORE, node, name), quietly=True)
        if ended.failed:
            raise OrchestraError(ended.message)
    finally:
        await claim.change(lambda copies: copies.drop_snapshot(name))
    session.say(f"claim {saved.namespace}/{saved.claim} is restored on node {node}")
