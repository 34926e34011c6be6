"""Restores NFS exports, CSI volumes and devices.

A drill in a second cluster reaches the same storage as the original. So storage is written only if the user
has named it, or if it is new and empty.
"""

import asyncio
from contextlib import suppress

from orchestra.base.errors import AlreadyExists, NotFound, OrchestraError
from orchestra.features.backups.control import namespace_plan
from orchestra.features.backups.control.restoring import claims
from orchestra.features.backups.control.restoring.files import open_repository
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import SavedSources, full_copy, warn_of_flaws
from orchestra.features.backups.control.restoring.workloads import readable
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.features.backups.model.claim_sources import is_mounted_storage
from orchestra.features.volume_copies.tasks.claim_filling import annotate
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS
from orchestra.objects.problems.deleted_claims import ends_with_claim
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.pb import storage
from orchestra.pb.backups_v1_pb2 import VolumeInput


class StorageRestore:
    """The mounted storage of one command. The methods raise OrchestraError."""

    def __init__(self, restore: Restore, sources: SavedSources, stored: StoredObjects) -> None:
        self._restore = restore
        self._sources = sources
        self._stored = stored
        self._volumes = {each.metadata.name: each for each in readable(stored, PERSISTENT_VOLUME)}

    def _claim(self, saved: SavedVolume) -> ClaimedVolume:
        return self._restore.claim(self._restore.request.to_namespace or saved.namespace, saved.claim)

    async def _class(self, name: str) -> storage.StorageClass | None:
        try:
            return await self._restore.client.get(STORAGE_CLASS, "", name) if name else None
        except NotFound:
            return None

    def _old_volume(self, saved: SavedVolume) -> storage.PersistentVolume | None:
        """Returns the backup's volume if it was mounted storage."""
        old = self._volumes.get(saved.volume)
        return old if old is not None and is_mounted_storage(old) else None

    def _can_rebind(self, saved: SavedVolume) -> bool:
        old = self._old_volume(saved)
        is_in_place = self._claim(saved).namespace == saved.namespace
        return old is not None and is_in_place and not ends_with_claim(old)

    async def _new_class(self, saved: SavedVolume) -> storage.StorageClass | None:
        old = self._old_volume(saved)
        name = volumes.storage_class_name_of(old) if old else ""
        found = await self._class(self._restore.request.storage_class or name)
        return None if found is None or found.provisioner == volumes.NO_PROVISIONER else found

    async def handles(self, saved: SavedVolume) -> bool:
        """Whether a source is restored to mounted storage, and not to a provisioned volume or a folder."""
        if saved.type != "volume":
            folder = self._sources.all[saved].folder
            return folder is not None and bool(folder.nfs_server)
        live = await claims.find_claim(self._claim(saved))
        if live is not None and live.spec.volumeName:
            with suppress(NotFound):
                return is_mounted_storage(
                    await self._restore.client.get(PERSISTENT_VOLUME, "", live.spec.volumeName)
                )
            return self._old_volume(saved) is not None
        if live is not None:
            found = await self._class(volumes.storage_class_name_of(live))
            return found is not None and volumes.is_external(found)
        found = await self._new_class(saved)
        return self._old_volume(saved) is not None and (found is None or volumes.is_external(found))

    async def keeps_storage(self, saved: SavedVolume) -> bool:
        """Whether a namespace's restore only binds a claim to its former storage, or lets it wait."""
        if self._old_volume(saved) is None or saved in self._sources.named_alone:
            return False
        live = await claims.find_claim(self._claim(saved))
        if live is not None:
            return not volumes.why_awaits_data(live) and await self.handles(saved)
        return self._can_rebind(saved) or await self._new_class(saved) is None

    def report_kept(self, saved: SavedVolume, *, replaces_data: bool) -> None:
        """Tells the user about a claim that `keeps_storage`."""
        if self._claim(saved).namespace != saved.namespace:
            text = f'claim "{saved.claim}" gets no data, unless --storage-class gives it a new volume'
            self._restore.reporter.warn(f"Warning: {text}")
        elif replaces_data:
            self._sources.keep_shared(saved, describe(saved))

    async def restore(self, saved: SavedVolume, *, is_wanted: bool, next_state: str | None = None) -> None:
        """Without `is_wanted`, a deleted claim returns only if pods wait. `fill` describes `next_state`."""
        restore = self._restore
        data = self._sources.all[saved]
        claim = self._claim(saved)
        title = describe(saved._replace(namespace=claim.namespace), data.folder)
        is_named = saved in self._sources.named_alone
        live = None if data.folder else await claims.find_claim(claim)
        if data.folder and claim.namespace != saved.namespace:
            raise OrchestraError("it has no claim, so no other namespace can get a copy of it")
        if is_named and data.problem:
            raise OrchestraError(f"the backup lacks it: {data.problem}. {await self._sources.advice(saved)}")
        if live is None and not data.folder:
            if not is_wanted and not await claims.pods_with(claim):
                restore.reporter.print_line(
                    f"{title} no longer exists: `{self._sources.command_for(saved)}` gets it back"
                )
                return
            live = await self._create_claim(saved)
        is_recreated = live is not None and await self._is_recreated(live, saved)
        is_new = live is not None and is_recreated and bool(volumes.why_awaits_data(live))
        if not is_named and not is_new:
            if is_recreated:
                raise OrchestraError(self._sources.refusal_to_overwrite(saved))
            self._sources.keep_shared(saved, title)
            return
        if data.problem:
            raise OrchestraError(f"the backup lacks it: {data.problem}. {await self._sources.advice(saved)}")
        aside = await self._send(saved, claim, spares_files=not is_named)
        if live is not None:
            await self._finish(claim, saved, next_state)
        kept = f"; its previous data is in its folder {aside.rpartition('/')[2]}" if aside else ""
        restore.reporter.print_line(f"{title} is restored{kept}")

    async def _is_recreated(self, live: storage.PersistentVolumeClaim, saved: SavedVolume) -> bool:
        if not live.spec.volumeName:
            return True
        with suppress(NotFound):
            volume = await self._restore.client.get(PERSISTENT_VOLUME, "", live.spec.volumeName)
            return claims.is_recreated(volume, saved)
        return False

    async def _create_claim(self, saved: SavedVolume) -> storage.PersistentVolumeClaim:
        """Creates a claim for its former storage if that is free, and otherwise one that awaits its data."""
        restore = self._restore
        claim = self._claim(saved)
        old = self._stored.get(PERSISTENT_VOLUME_CLAIM, saved.namespace, saved.claim)
        if old is None:
            raise OrchestraError("the backup has its data, but not the claim: create it, and run this again")
        new = namespace_plan.without_assigned_fields(old, claim.namespace)
        assert isinstance(new, storage.PersistentVolumeClaim)
        rebinds = self._can_rebind(saved) and not restore.request.storage_class
        if not rebinds and await self._new_class(saved) is None:
            raise OrchestraError("it needs a new volume: set --storage-class to a class that provisions one")
        await claims.create_namespace(restore, self._stored, saved.namespace, claim.namespace)
        if rebinds:
            await claims.offer_volume(restore, self._stored, new)
        else:
            namespace_plan.unbind(new, restore.request.storage_class)
        if not rebinds or saved in self._sources.named_alone:
            new.metadata.annotations[volumes.RESTORING] = volumes.AWAITS_DATA
        try:
            return await restore.client.create(new)
        except AlreadyExists:
            raise OrchestraError("it was created meanwhile: run this again") from None

    async def _send(self, saved: SavedVolume, claim: ClaimedVolume, *, spares_files: bool) -> str:
        """Returns the path of the previous data, or ""."""
        client = self._restore.client
        backup = self._sources.backup_of(saved)
        data = self._sources.all[saved]
        target = VolumeInput(host_folder=data.folder, restores_folder=True, force=claim.force)
        target.spares_files = spares_files
        if data.folder is None:
            target.claim = f"{claim.namespace}/{claim.name}"
        warn_of_flaws(self._restore, saved, data)
        progress = self._restore.progress
        progress.begin(f"restoring {describe(saved, data.folder)}", data.size if data.reference else 0)
        try:
            async with asyncio.timeout(self._restore.request.timeout_seconds or None):
                if data.reference is None:
                    return (await client.put_folder(target, full_copy(backup, saved))).set_aside
                async with open_repository(backup, data.reference.repository) as repository:
                    repository.traffic = progress.traffic
                    return (await repository.restore_on_node(client, target, data.reference)).set_aside
        except TimeoutError:
            raise OrchestraError("its restore took longer than --timeout, and was stopped") from None

    async def _finish(self, claim: ClaimedVolume, saved: SavedVolume, next_state: str | None) -> None:
        live = await claim.client.get(PERSISTENT_VOLUME_CLAIM, claim.namespace, claim.name)
        if live.spec.volumeName != saved.volume:
            patch = {"metadata": {"annotations": {volumes.RESTORED_FROM: saved.volume}}}
            await claim.client.patch(PERSISTENT_VOLUME, "", live.spec.volumeName, patch, "merge")
        if volumes.why_awaits_data(live):
            await annotate(claim, {volumes.RESTORING: next_state})
