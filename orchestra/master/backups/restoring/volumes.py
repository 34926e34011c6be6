"""Restores volumes and folders: those that are named, or else those whose data is lost."""

import asyncio
from collections.abc import Sequence

from orchestra.base.errors import NotFound, OrchestraError, UsageError
from orchestra.client.waiting.claim_filling import provision
from orchestra.client.waiting.volume_tasks import ClaimedVolume
from orchestra.master.backups.namespace_plan import without_assigned_fields
from orchestra.master.backups.restic.layout import VolumeInBackup
from orchestra.master.backups.restoring import claims as restored_claims
from orchestra.master.backups.restoring.files import LocalBackup, check_restic, key_file_of, open_repository
from orchestra.master.backups.restoring.folders import FolderRestore
from orchestra.master.backups.restoring.request import Restore
from orchestra.master.backups.restoring.sources import NO_VOLUMES, SavedSources
from orchestra.master.backups.restoring.workloads import Relocation
from orchestra.master.backups.stored_objects import StoredObjects
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb import storage
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.security.access.backup_keys import read_trust, restored_keys
from orchestra.store.replication.backups.backup import check_backup, store_in_backup


async def restore_volumes(restore: Restore, backup: LocalBackup, names: Sequence[str]) -> int:
    """Restores these claims and folders. If none is named, restores all whose data is lost.

    One failure does not stop the others. Returns the exit code.
    """
    if restore.request.to_namespace and not names:
        raise UsageError("--to-namespace needs the names of the claims or folders")
    # Reads the whole file, and raises if it is damaged.
    await asyncio.to_thread(check_backup, backup.file)
    sources = SavedSources(restore, backup)
    in_backup = sources.all
    chosen = await _named_sources(restore, sources, names) if names else list(in_backup)
    if not chosen:
        raise OrchestraError(NO_VOLUMES)
    if any(in_backup[each].reference for each in chosen):
        check_restic(backup)
    stored = StoredObjects(await asyncio.to_thread(store_in_backup, backup.file), Keyring())
    relocation = await Relocation.survey(restore, sources, stored, restore.request.namespace if names else "")
    folders = FolderRestore(restore, sources, relocation, only_in_use=not names)
    await folders.plan(chosen)
    await folders.restore(overwrite=bool(names))
    failures = folders.failures

    def claim_of(saved: SavedVolume) -> ClaimedVolume:
        return restore.claim(restore.request.to_namespace or saved.namespace, saved.claim)

    def report_failure(saved: SavedVolume, reason: object) -> None:
        nonlocal failures
        failures += 1
        restore.reporter.warn(f"error: claim {claim_of(saved).namespace}/{saved.claim}: {reason}")

    wanted = []
    created = set()
    for saved in (each for each in chosen if each.type == "volume"):
        try:
            if not names and not await _is_lost(restore, saved):
                continue
            if in_backup[saved].problem:
                advice = await sources.advice(saved)
                raise OrchestraError(f"the backup lacks its volume: {in_backup[saved].problem}. {advice}")
            node = relocation.node_for_claim(saved)
            if names and await _provide_volume(
                restore, claim_of(saved), backup, saved, in_backup[saved], node
            ):
                created.add(saved)
            wanted.append(saved)
        except OrchestraError as error:
            report_failure(saved, error)
    for saved in wanted:
        try:
            node = await relocation.node_for_volume(claim_of(saved), saved)
            await restored_claims.restore_data(
                restore, claim_of(saved), backup, saved, in_backup[saved], node, is_new=saved in created
            )
            relocation.add_claim(saved)
        except OrchestraError as error:
            report_failure(saved, error)
    await relocation.move_workloads(only_restored=bool(names))
    sources.mention_dumps(chosen)
    return 1 if failures else 0


async def stored_objects(backup: LocalBackup, *, with_secrets: bool) -> StoredObjects:
    """Loads a backup's objects, and the keys for those that are encrypted and needed."""
    store = await asyncio.to_thread(store_in_backup, backup.file)
    trust = read_trust(store)
    has_secret = backup.secrets.key_file or backup.secrets.password
    if trust is None or not (with_secrets or (trust.encrypted and has_secret)):
        return StoredObjects(store, Keyring())
    async with key_file_of(backup) as key_file:
        keys = restored_keys(store, key_file)
    return StoredObjects(store, keys.keyring if keys else Keyring())


async def _named_sources(restore: Restore, sources: SavedSources, names: Sequence[str]) -> list[SavedVolume]:
    """Returns the backup's volumes of these claims, and its folders with these paths."""
    chosen = []
    for name in dict.fromkeys(names):
        found = await sources.named(name)
        if len(found) > 1:
            # The retained volume of a deleted claim still has that claim's name. Prefer the bound volume.
            stored = await stored_objects(sources.backup, with_secrets=False)
            claim = stored.get(PERSISTENT_VOLUME_CLAIM, restore.request.namespace, name)
            found = [each for each in found if claim and each.volume == claim.spec.volumeName] or found
        chosen.append(found[-1])
    return chosen


async def _provide_volume(
    restore: Restore,
    claim: ClaimedVolume,
    backup: LocalBackup,
    saved: SavedVolume,
    data: VolumeInBackup,
    node: str,
) -> bool:
    """Gives a claim that the user has named a volume if necessary. Returns whether the claim is new."""
    try:
        existing = await restore.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
    except NotFound:
        existing = None
    if existing is not None and existing.spec.volumeName:
        if existing.spec.volumeName != saved.volume:
            stored = await stored_objects(backup, with_secrets=False)
            await restored_claims.restore_settings(claim, stored, saved)
        # This raises unless Orchestra has provisioned the volume.
        await claim.fetch()
        return False
    if data.reference:
        # Fail for a wrong password before anything is created.
        async with open_repository(backup, data.reference.repository) as repository:
            await repository.master_key()
    stored = await stored_objects(backup, with_secrets=False)
    is_new = False
    if existing is None:
        old = stored.get(PERSISTENT_VOLUME_CLAIM, saved.namespace, saved.claim)
        if old is None:
            raise OrchestraError("the backup has its data, but not the claim: create it, and run this again")
        await restored_claims.create_namespace(restore, stored, saved.namespace, claim.namespace)
        new = without_assigned_fields(old, claim.namespace)
        assert isinstance(new, storage.PersistentVolumeClaim)
        is_new = await restored_claims.create_claim(restore, stored, new)
    await provision(claim, node)
    await restored_claims.restore_settings(claim, stored, saved)
    return is_new


async def _is_lost(restore: Restore, saved: SavedVolume) -> bool:
    """Whether a claim's data is lost. Otherwise it prints why it is skipped."""
    title = f"claim {saved.namespace}/{saved.claim}"
    try:
        volume = await restore.claim(saved.namespace, saved.claim).fetch()
    except NotFound:
        if saved.volume.startswith(snapshots.VOLUME_PREFIX):
            restore.reporter.print_line(
                f"persistentvolume {saved.volume} is a VolumeSnapshot, and is left as it is: to get its "
                f"saved data, create the {title}, and name it here"
            )
        else:
            restore.reporter.print_line(
                f"{title} no longer exists: to get it back with its data, name it here"
            )
        return False
    if not await restore.client.has_volume(volume.metadata.name):
        return True
    place = "in its mirror" if volumes.is_mirrored(volume) else f"on node {volumes.node_of(volume)}"
    restore.reporter.print_line(f"{title} keeps the data that it has {place}")
    return False
