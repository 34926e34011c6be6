"""Restores the named volumes and folders, or without names all whose data is lost."""

import asyncio
from collections.abc import Sequence

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.features.backups.control.backup_keys import read_trust, restored_keys
from orchestra.features.backups.control.namespace_plan import without_assigned_fields
from orchestra.features.backups.control.restoring import claims as restored_claims
from orchestra.features.backups.control.restoring import project_files
from orchestra.features.backups.control.restoring.files import (
    LocalBackup,
    check_restic,
    key_file_of,
    open_repository,
)
from orchestra.features.backups.control.restoring.folders import FolderRestore
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import NO_VOLUMES, NOTHING_REPLACED, SavedSources
from orchestra.features.backups.control.restoring.storage import StorageRestore
from orchestra.features.backups.control.restoring.workloads import Relocation
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.pb import storage
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.store.replication.backups.backup import check_store, store_in_backup


async def restore_volumes(restore: Restore, sources: SavedSources, named: Sequence[SavedVolume]) -> int:
    """Restores these sources of one namespace. If none is named, restores all whose data is lost.

    Named sources are all checked first. A later failure does not stop the others. Returns the exit code.
    """
    request = restore.request
    if request.to_namespace and not named:
        raise UsageError("--to-namespace needs the names of the claims or folders")
    await asyncio.to_thread(check_store, sources.backup.file)
    if not sources.all:
        raise OrchestraError(NO_VOLUMES)
    chosen = named or [each for each in sources.all if request.namespace in ("", each.namespace)]
    if not chosen:
        raise OrchestraError(f"this backup holds no volumes of namespace {request.namespace}")
    if any(sources.all[each].reference for each in chosen):
        check_restic(sources.backup)
    stored = StoredObjects(await asyncio.to_thread(store_in_backup, sources.backup.file), Keyring())
    relocation = await Relocation.survey(restore, sources, stored, named[0].namespace if named else "")
    folders = FolderRestore(restore, sources, relocation, only_in_use=not named)
    await folders.plan(chosen)
    failures = 0

    def claim_of(saved: SavedVolume) -> ClaimedVolume:
        return restore.claim(request.to_namespace or saved.namespace, saved.claim)

    def report_failure(saved: SavedVolume, reason: object) -> None:
        nonlocal failures
        failures += 1
        folder = sources.all[saved].folder
        title = describe(saved, folder) if folder else f"claim {claim_of(saved).namespace}/{saved.claim}"
        restore.reporter.warn(f"error: {title}: {reason}")

    mounted = StorageRestore(restore, sources, stored)
    on_storage = [each for each in chosen if await mounted.handles(each)]
    if named:
        await folders.check()
    for saved in (each for each in named if each.type == "volume"):
        try:
            if saved not in on_storage or saved in sources.named_alone:
                await _require_data(sources, saved)
                await restored_claims.check_replaceable(restore, claim_of(saved))
        except OrchestraError as error:
            report_failure(saved, error)
    # Whether this command has created the claim, for each one that gets data.
    wanted: dict[SavedVolume, bool] = {}
    for saved in (each for each in chosen if each.type == "volume" and each not in on_storage):
        if named and (failures or folders.failures):
            break
        try:
            if not named and not await _is_lost(restore, sources, saved):
                continue
            await _require_data(sources, saved)
            node = relocation.node_for_claim(saved)
            wanted[saved] = await _provide_volume(restore, claim_of(saved), sources, saved, node)
        except OrchestraError as error:
            report_failure(saved, error)
    if named and (failures or folders.failures):
        if len(named) > 1:
            restore.reporter.warn(NOTHING_REPLACED)
        return 1
    await folders.restore(overwrite=bool(named))
    for saved, is_new in wanted.items():
        try:
            node = await relocation.node_for_volume(claim_of(saved), saved)
            await restored_claims.restore_data(restore, claim_of(saved), sources, saved, node, is_new=is_new)
            relocation.add_claim(saved)
        except OrchestraError as error:
            report_failure(saved, error)
    for saved in on_storage:
        try:
            await mounted.restore(saved, is_wanted=bool(named))
        except OrchestraError as error:
            report_failure(saved, error)
    await relocation.move_workloads(only_restored=bool(named))
    sources.mention_dumps(chosen)
    if named and all(each in sources.kept_shared or each.type == "dump" for each in named):
        raise OrchestraError("nothing was restored")
    if failures or folders.failures:
        return 1
    # Files in a project's folder would make it look restored, so they come last.
    return await project_files.put_back(restore, named[0].namespace if named else request.namespace)


async def _require_data(sources: SavedSources, saved: SavedVolume) -> None:
    if problem := sources.all[saved].problem:
        raise OrchestraError(f"the backup lacks its volume: {problem}. {await sources.advice(saved)}")


async def stored_objects(backup: LocalBackup, *, with_secrets: bool) -> StoredObjects:
    """Loads a backup's objects, and its keys if a needed object is encrypted."""
    store = await asyncio.to_thread(store_in_backup, backup.file)
    trust = read_trust(store)
    has_secret = backup.secrets.key_file or backup.secrets.password
    if trust is None or not (with_secrets or (trust.encrypted and has_secret)):
        return StoredObjects(store, Keyring())
    async with key_file_of(backup) as key_file:
        keys = restored_keys(store, key_file)
    return StoredObjects(store, keys.keyring if keys else Keyring())


async def named_sources(sources: SavedSources, names: Sequence[str]) -> list[SavedVolume]:
    """Returns the backup's volumes of these claims, and its folders with these paths."""
    chosen = []
    for name in dict.fromkeys(names):
        found = await sources.named(name)
        if len(found) > 1:
            # The retained volume of a deleted claim still has that claim's name. Prefer the bound volume.
            stored = await stored_objects(sources.backup, with_secrets=False)
            claim = stored.get(PERSISTENT_VOLUME_CLAIM, found[0].namespace, name)
            found = [each for each in found if claim and each.volume == claim.spec.volumeName] or found
        chosen.append(found[-1])
    sources.named_alone.update(chosen)
    return chosen


async def _provide_volume(
    restore: Restore, claim: ClaimedVolume, sources: SavedSources, saved: SavedVolume, node: str
) -> bool:
    """Gives a claim a volume if necessary. Returns whether the claim is new.

    Unless that is the saved volume, no pod runs with it until it has the data.
    """
    backup = sources.backup_of(saved)
    existing = await restored_claims.find_claim(claim)
    is_doomed = existing is not None and existing.metadata.HasField("deletionTimestamp")
    has_volume = existing is not None and existing.spec.volumeName and not is_doomed
    # `fetch` raises unless Orchestra has provisioned the volume.
    if has_volume and not restored_claims.is_recreated(await claim.fetch(), saved):
        return False
    if reference := sources.all[saved].reference:
        # Fail for a wrong password before anything is changed.
        async with open_repository(backup, reference.repository) as repository:
            await repository.master_key()
    stored = await stored_objects(backup, with_secrets=False)
    is_new = False
    if existing is None or is_doomed:
        old = stored.get(PERSISTENT_VOLUME_CLAIM, saved.namespace, saved.claim) or existing
        if old is None:
            raise OrchestraError("the backup has its data, but not the claim: create it, and run this again")
        await restored_claims.create_namespace(restore, stored, saved.namespace, claim.namespace)
        new = without_assigned_fields(old, claim.namespace)
        assert isinstance(new, storage.PersistentVolumeClaim)
        if existing is not None:
            await restored_claims.finish_deletion(claim, existing)
        is_new = await restored_claims.create_claim(restore, stored, new)
    await restored_claims.prepare_volume(claim, stored, saved, node)
    return is_new


async def _is_lost(restore: Restore, sources: SavedSources, saved: SavedVolume) -> bool:
    """Whether a claim's data is lost, and a restore would overwrite nothing. Otherwise it says why not."""
    title = f"claim {saved.namespace}/{saved.claim}"
    claimed = restore.claim(saved.namespace, saved.claim)
    claim = await restored_claims.find_claim(claimed)
    if claim is None:
        if saved.volume.startswith(snapshots.VOLUME_PREFIX):
            restore.reporter.print_line(
                f"persistentvolume {saved.volume} is a VolumeSnapshot, and is left as it is: to get its "
                f"saved data, create the {title}, and name it here"
            )
            return False
        if await restored_claims.pods_with(claimed):
            return True
        restore.reporter.print_line(f"{title} no longer exists: `{sources.command_for(saved)}` gets it back")
        return False
    live = saved._replace(volume=claim.spec.volumeName)
    if live != saved and live in sources.all:
        # `saved` is the retained volume of an earlier claim.
        return False
    if not claim.spec.volumeName or volumes.why_awaits_data(claim):
        return True
    volume = await claimed.fetch()
    if not await restore.client.has_volume(volume.metadata.name):
        return True
    if restored_claims.is_recreated(volume, saved):
        raise OrchestraError(sources.refusal_to_overwrite(saved))
    place = "in its mirror" if volumes.is_mirrored(volume) else f"on node {volumes.node_of(volume)}"
    restore.reporter.print_line(f"{title} keeps the data that it has {place}")
    return False
