"""Restores one namespace into a running cluster.

It creates the objects that start no pods, then the claims with their data, and then the workloads. It deletes
nothing, and changes existing objects only with --overwrite. After a failure, the same command continues.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Collection, Iterable, Sequence
from typing import NamedTuple

from orchestra.base.errors import ApiError, NotFound, OrchestraError
from orchestra.base.versions import release_of
from orchestra.features.backups.control import namespace_plan as plan
from orchestra.features.backups.control.namespace_plan import AWAITS_OWNERS, PlannedObject
from orchestra.features.backups.control.restoring import claims as restored_claims
from orchestra.features.backups.control.restoring import folder_volumes, project_files
from orchestra.features.backups.control.restoring.files import check_restic
from orchestra.features.backups.control.restoring.folders import FolderRestore
from orchestra.features.backups.control.restoring.objects import RestoredObjects, restore_managers
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import NOTHING_REPLACED, SavedSources
from orchestra.features.backups.control.restoring.storage import StorageRestore
from orchestra.features.backups.control.restoring.volumes import stored_objects
from orchestra.features.backups.control.restoring.workloads import Relocation, readable
from orchestra.features.backups.control.stored_objects import SavedObject, StoredObjects
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, data_sources
from orchestra.objects import volumes
from orchestra.objects.exposure.nodes import place_of
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.exposure.scopes import scope_of_cluster
from orchestra.objects.kinds import (
    CLUSTER_ROLE_BINDING,
    CUSTOM_RESOURCE_DEFINITION,
    NAMESPACE,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    SERVICE_ACCOUNT,
    SERVICE_CIDR,
    Kind,
)
from orchestra.objects.kinds.served import CustomKind
from orchestra.objects.network.ranges import KUBERNETES, service_networks
from orchestra.objects.problems.missing_data import start_empty_advice
from orchestra.objects.volumes import AWAITS_DATA, RESTORING
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb import core, storage
from orchestra.store.replication.backups.backup import check_store


class Part(NamedTuple):
    """A part of a namespace to restore. It replaces existing data, but no existing object."""

    uids: Collection[str]
    sources: Sequence[SavedVolume]
    # Further claims, from the backups that have their data.
    earlier_claims: Collection[SavedObject]


async def restore_namespace(
    restore: Restore, sources: SavedSources, old_name: str, part: Part | None = None
) -> int:
    """Restores the backup's namespace `old_name`, and returns the exit code. Raises: OrchestraError."""
    backup = sources.backup
    await asyncio.to_thread(check_store, backup.file)
    stored = await stored_objects(backup, with_secrets=True)
    if stored.get(NAMESPACE, "", old_name) is None:
        names = ", ".join(each.metadata.name for each in stored.of_kind(NAMESPACE))
        raise OrchestraError(f'this backup holds no namespace "{old_name}", but {names}')
    name = restore.request.to_namespace or old_name
    own_sources = part.sources if part else [each for each in sources.all if each.namespace == old_name]
    relocation = await Relocation.survey(restore, sources, stored, old_name)
    await _check_exposure_is_kept(restore, relocation.nodes)
    folders = FolderRestore(restore, sources, relocation)
    await folders.plan(own_sources)
    if folders.failures:
        return 1
    sources.mention_dumps(own_sources)
    target = plan.Target(
        name,
        is_beside_original=name != old_name and await _exists(restore, NAMESPACE, old_name),
        nodes={each.metadata.name for each in relocation.nodes},
        service_networks=service_networks((await restore.client.list(SERVICE_CIDR)).items),
        copied_paths=folders.old_paths(),
        default_scope=_default_scope(stored),
    )
    return await _NamespaceRestore(restore, folders, stored, old_name, target, part).run()


async def _check_exposure_is_kept(restore: Restore, nodes: Iterable[core.Node]) -> None:
    """Raises OrchestraError if the master would give the restored objects the scope of new ones."""
    if any(place_of(node, is_alone=False).is_public for node in nodes):
        version = (await restore.client.version()).version
        if release_of(version) < (0, 8):
            raise OrchestraError(
                f"the master has version {version}, and would publish what it restores on the public nodes: "
                "run `orchestra fleet upgrade` first"
            )


def _default_scope(stored: StoredObjects) -> str:
    """Returns the backup's default scope of exposure, or without a policy the one that an upgrade gives."""
    policy = stored_policy(stored.get(SERVICE_CIDR, "", KUBERNETES))
    if policy is not None:
        return policy.default_scope
    return scope_of_cluster([place_of(node, is_alone=False) for node in stored.of_kind(NODE)])


async def _exists(restore: Restore, kind: Kind, name: str) -> bool:
    try:
        await restore.client.get(kind, "", name)
    except NotFound:
        return False
    return True


class _NamespaceRestore:
    """One run of the command."""

    def __init__(
        self,
        restore: Restore,
        folders: FolderRestore,
        stored: StoredObjects,
        old_name: str,
        target: plan.Target,
        part: Part | None,
    ) -> None:
        self._restore = restore
        self._folders = folders
        self._sources = folders.sources
        self._backup = folders.sources.backup
        self._stored = stored
        self._old_name = old_name
        self._name = target.namespace
        objects = [
            each for each in stored.in_namespace(old_name) if not part or each[1].metadata.uid in part.uids
        ]
        if part:
            objects += [(PERSISTENT_VOLUME_CLAIM, each) for each in part.earlier_claims]
        self._planned, self._warnings = plan.plan_namespace(objects, target)
        self._replaces_data = restore.request.overwrite or part is not None
        self._relocation = folders.relocation
        self._volumes = self._sources.all
        self._inventory = data_sources({kind.resource: readable(stored, kind) for kind in INVENTORY_KINDS})
        self._storage = StorageRestore(restore, self._sources, stored)
        self._objects = RestoredObjects(restore, self._name)
        self._is_new_namespace = False
        self._failures = 0
        self._failed_uids: set[str] = set()
        # The number of objects that existed, and were left as they are.
        self._kept = 0

    async def run(self) -> int:
        restore = self._restore
        claims = [each for each in self._planned if isinstance(each.obj, storage.PersistentVolumeClaim)]
        with_data = await self._claims_with_data(claims)
        folders = self._folders
        if self._replaces_data:
            await folders.check(allows_missing=restore.request.allow_empty)
            for each in (it for it in claims if it.old_uid in with_data):
                claim = restore.claim(self._name, each.obj.metadata.name)
                await self._attempt(each, restored_claims.check_replaceable(restore, claim))
            if self._failures or folders.failures:
                restore.reporter.warn(NOTHING_REPLACED)
                return 1
        folders.expect_all()
        for each_saved in with_data.values():
            self._relocation.add_claim(each_saved)
        self._relocation.relocate([each.obj for each in self._planned])
        others = [each for each in self._planned if each.old_uid not in with_data]
        self._is_new_namespace = await restored_claims.create_namespace(
            restore, self._stored, self._old_name, self._name
        )
        await self._create_definitions()
        for each in self._planned:
            await self._attempt(each, self._look_up(each))
        live = self._objects.live
        others = [each for each in others if not self._has_own_history(each)]
        # An existing workload is updated before its data. Its newer version might otherwise migrate the data.
        early = [each for each in others if not each.waits_for_data or each.old_uid in live]
        late = [each for each in others if each.waits_for_data and each.old_uid not in live]
        for each in early:
            await self._attempt(each, self._restore_object(each))
        failures_before = self._failures
        for each in claims:
            if saved := with_data.get(each.old_uid):
                await self._attempt(each, self._restore_claim(each, saved))
        await folders.restore(overwrite=self._replaces_data, allows_missing=restore.request.allow_empty)
        if self._failures > failures_before or folders.failures:
            restore.reporter.warn(
                "error: no workload is created while data is missing: fix this, and run it again"
            )
            return 1
        await self._relocation.release_unsaved()
        for each in late:
            await self._attempt(each, self._restore_object(each))
        for each in self._planned:
            if each.old_uid not in self._failed_uids:
                await self._attempt(each, self._objects.finish(each))
        for warning in (
            *self._warnings,
            *await self._missing_cluster_objects(),
            *await self._unsaved_folders(),
        ):
            restore.reporter.warn(f"Warning: {warning}")
        if self._kept and not self._replaces_data:
            restore.reporter.print_line(
                "Objects and claims that exist are kept as they are. --overwrite replaces them."
            )
        return 1 if self._failures else await project_files.put_back(restore, self._old_name)

    async def _attempt(self, planned: PlannedObject, step: Awaitable[None]) -> None:
        try:
            await step
        except OrchestraError as error:
            self._failures += 1
            self._failed_uids.add(planned.old_uid)
            self._restore.reporter.warn(f"error: {planned.title}: {error}")

    async def _claims_with_data(self, claims: Sequence[PlannedObject]) -> dict[str, SavedVolume]:
        """Returns the volumes of the claims whose data the backup has, by the claims' uids in the backup.

        It prepares the other claims for creation. Raises: OrchestraError if data is missing.
        """
        request = self._restore.request
        left_out = {each.saved: each.left_out for each in self._inventory}
        found = {}
        for each in claims:
            claim = each.obj
            assert isinstance(claim, storage.PersistentVolumeClaim)
            saved = self._sources.of_claim(self._old_name, claim.metadata.name, claim.spec.volumeName)
            data = self._volumes.get(saved)
            volume = self._stored.get(PERSISTENT_VOLUME, "", saved.volume) if saved.volume else None
            copy = self._folders.copy_of_claim(saved.claim)
            if data is not None and await self._storage.keeps_storage(saved):
                self._storage.report_kept(saved, replaces_data=self._replaces_data)
            elif volume is not None and copy is not None:
                claim.spec.volumeName = await folder_volumes.create_copy(self._restore, volume, copy)
            elif data is not None and not data.problem:
                found[each.old_uid] = saved
                if data.reference:
                    check_restic(self._backup)
            elif self._name == self._old_name and self._relocation.has_kept_volume(saved):
                plan.unbind(claim, "")
            elif volume is not None and volumes.is_provisioned(volume):
                why = left_out.get(saved)
                if data is None and why:
                    self._restore.reporter.warn(f'Warning: claim "{saved.claim}" gets no data, because {why}')
                elif not request.allow_empty:
                    why = data.problem if data else "it was taken without volumes"
                    raise OrchestraError(
                        f'the backup lacks the data of claim "{saved.claim}": {why}. Choose another backup '
                        f"with --at, or set --allow-empty. {await self._sources.advice(saved)}"
                    )
                plan.unbind(claim, request.storage_class)
                if volume.spec.persistentVolumeReclaimPolicy == "Retain":
                    self._warnings.append(
                        f'the empty volume of claim "{saved.claim}" gets the reclaim policy of its class. '
                        f'Its former volume "{saved.volume}" had Retain, and may still have the data'
                    )
        return found

    async def _create_definitions(self) -> None:
        """Creates the CustomResourceDefinitions that the namespace's objects need, unless they exist."""
        for name in sorted({each.kind.resource for each in self._planned if not each.kind.is_built_in}):
            # The kinds that Orchestra bundles, such as those of the Gateway API, have no stored definition.
            definition = self._stored.get(CUSTOM_RESOURCE_DEFINITION, "", name)
            served = {
                CustomKind(each).resource for each in await self._restore.client.kinds(only_custom=True)
            }
            if definition is not None and name not in served:
                created = await self._restore.client.create(plan.without_assigned_fields(definition, ""))
                await restore_managers(self._restore.client, CUSTOM_RESOURCE_DEFINITION, definition, created)
                self._restore.reporter.print_line(
                    f"customresourcedefinition.apiextensions.k8s.io/{name} created"
                )

    async def _missing_cluster_objects(self) -> list[str]:
        """Returns a warning for each cluster-scoped object that the namespace had, and now lacks."""
        current = (each.obj for each in self._planned if not each.is_history)
        used = {reference for obj in current for reference in plan.cluster_objects_used(obj)}
        for binding in self._stored.of_kind(CLUSTER_ROLE_BINDING):
            if any(each.namespace == self._old_name for each in binding.subjects):
                used.add((CLUSTER_ROLE_BINDING, binding.metadata.name))
        missing = [
            plan.title_of(kind, name)
            for kind, name in used
            if self._stored.get(kind, "", name) is not None and not await _exists(self._restore, kind, name)
        ]
        return [f"the namespace uses {each}, which this cluster lacks: create it" for each in sorted(missing)]

    async def _unsaved_folders(self) -> list[str]:
        """Returns a warning for each folder that pods will wait for, because the backup leaves it out."""
        warnings = []
        for each in self._inventory:
            if (
                each.folder
                and each.node
                and each.left_out
                and each.saved.namespace == self._name == self._old_name
            ):
                # No pod waits for a folder that its node does not know, and an absent node is reported.
                with contextlib.suppress(ApiError):
                    if (await self._restore.client.has_folder(each.folder)).is_missing:
                        warnings.append(
                            f"pods wait for {each.description}, which is lost and is not in the backup, "
                            f"because {each.left_out}. {start_empty_advice(self._name, each.folder.path)}"
                        )
        return warnings

    async def _look_up(self, planned: PlannedObject) -> None:
        if not self._is_new_namespace:
            with contextlib.suppress(NotFound):
                await self._objects.get(planned)

    def _has_own_history(self, planned: PlannedObject) -> bool:
        """Whether the object is history of a workload that exists. An old ReplicaSet would start old pods."""
        has_owner = any(each.uid in self._objects.live for each in planned.owners)
        return planned.is_history and has_owner and not self._objects.is_unfinished(planned)

    async def _restore_object(self, planned: PlannedObject) -> None:
        """Creates an object, or with --overwrite updates the one that exists."""
        restore = self._restore
        is_missing = planned.old_uid not in self._objects.live
        if (
            is_missing
            and isinstance(planned.obj, storage.PersistentVolumeClaim)
            and planned.obj.spec.volumeName
        ):
            await restored_claims.offer_volume(restore, self._stored, planned.obj)
        # A controller gives each new namespace the ServiceAccount `default`, which has none of the settings.
        is_placeholder = self._is_new_namespace and planned.kind is SERVICE_ACCOUNT
        if is_missing and await self._objects.create(planned):
            restore.reporter.print_line(f"{planned.title} created")
        elif planned.can_be_overwritten and (restore.request.overwrite or is_placeholder):
            await self._objects.overwrite(planned)
            restore.reporter.print_line(f"{planned.title} {'created' if is_placeholder else 'replaced'}")
        else:
            await self._objects.get(planned)
            self._keep(planned)
        await self._objects.restore_status(planned)

    def _keep(self, planned: PlannedObject) -> None:
        self._kept += 1
        self._restore.reporter.print_line(f"{planned.title} exists, and is kept")

    async def _restore_claim(self, planned: PlannedObject, saved: SavedVolume) -> None:
        restore = self._restore
        claim = restore.claim(self._name, saved.claim)
        assert isinstance(planned.obj, storage.PersistentVolumeClaim)
        next_state = AWAITS_OWNERS if planned.owners else None
        if await self._storage.handles(saved):
            await self._storage.restore(saved, is_wanted=True, next_state=next_state)
            await self._objects.get(planned)
            return
        is_new = False
        if planned.old_uid not in self._objects.live:
            is_new = await restored_claims.create_claim(restore, self._stored, planned.obj)
        # Read the claim again: the claims before this one may have taken hours.
        live = await self._objects.get(planned)
        is_unfinished = live.metadata.annotations.get(RESTORING) == AWAITS_DATA
        if not is_unfinished and not self._replaces_data:
            self._keep(planned)
            return
        stored = self._stored
        if stored.get(PERSISTENT_VOLUME, "", saved.volume) is None:
            # The data is from a backup in which the claim had another volume.
            stored = await stored_objects(self._sources.backup_of(saved), with_secrets=False)
        await restored_claims.prepare_volume(claim, stored, saved, self._relocation.node_for_claim(saved))
        node = await self._relocation.node_for_volume(claim, saved)
        await restored_claims.restore_data(
            restore, claim, self._sources, saved, node, is_new=is_new, next_state=next_state
        )
