"""Implements `orchestra snapshot restore-namespace`, which restores one namespace into a running cluster.

`namespace_plan.py` of the backups' package decides which objects are created. The command first creates the
objects that start no pods, then the PersistentVolumeClaims ("claims") with their data, then the workloads,
and at last sets the ownerReferences. It deletes nothing, and changes existing objects only with --overwrite.
After a failure, the same command continues the restore.

A `Session` is one run of the command, with its flags (`options`), its output streams and its API client.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Sequence

from orchestra.base.errors import AlreadyExists, Conflict, Invalid, NotFound, OrchestraError
from orchestra.cli.session import Session
from orchestra.cli.verbs import restored_claims
from orchestra.cli.verbs.restic_backups import check_restic
from orchestra.cli.verbs.stored_backups import LocalBackup, volumes_of
from orchestra.cli.verbs.volume_backups import stored_objects
from orchestra.cli.verbs.volume_tasks import ClaimedVolume
from orchestra.master.backups import namespace_plan as plan
from orchestra.master.backups.namespace_plan import AWAITS_OWNERS, PlannedObject
from orchestra.master.backups.stored_objects import SavedObject, StoredObjects
from orchestra.objects import volumes
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, NAMESPACE, PERSISTENT_VOLUME, SERVICE_ACCOUNT
from orchestra.objects.volumes import AWAITS_DATA, RESTORING
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb import core, storage
from orchestra.store.replication.backups.backup import check_backup

_UPDATE_ATTEMPTS = 5


async def restore_namespace(session: Session, backup: LocalBackup, old_name: str) -> int:
    """Restores the backup's namespace `old_name`, and returns the exit code. Raises: OrchestraError."""
    # Reads the whole file, and raises if it is damaged.
    await asyncio.to_thread(check_backup, backup.file)
    stored = await stored_objects(session, backup, with_secrets=True)
    if stored.get(NAMESPACE, "", old_name) is None:
        names = ", ".join(each.metadata.name for each in stored.of_kind(NAMESPACE))
        raise OrchestraError(f'this backup holds no namespace "{old_name}", but {names}')
    return await _NamespaceRestore(session, backup, stored, old_name).run()


class _NamespaceRestore:
    """One run of the command."""

    def __init__(self, session: Session, backup: LocalBackup, stored: StoredObjects, old_name: str) -> None:
        self._session = session
        self._backup = backup
        self._stored = stored
        self._old_name = old_name
        self._name: str = session.options.to_namespace or old_name
        self._planned = plan.plan_namespace(stored.in_namespace(old_name), self._name)
        self._volumes = volumes_of(backup.file)
        # The objects that exist in the cluster, by their uid in the backup.
        self._live: dict[str, SavedObject] = {}
        self._is_new_namespace = False
        self._failures = 0
        # The number of objects that existed, and were left as they are.
        self._kept = 0

    async def run(self) -> int:
        session = self._session
        claims = [each for each in self._planned if isinstance(each.obj, storage.PersistentVolumeClaim)]
        with_data = self._claims_with_data(claims)
        others = [each for each in self._planned if each.old_uid not in with_data]
        self._is_new_namespace = await restored_claims.create_namespace(
            session, self._stored, self._old_name, self._name
        )
        await self._create_definitions()
        for each in self._planned:
            await self._attempt(each, self._look_up(each))
        # An existing workload is updated before its data. Its newer version might otherwise migrate the data.
        early = [each for each in others if not each.waits_for_data or each.old_uid in self._live]
        late = [each for each in others if each.waits_for_data and each.old_uid not in self._live]
        for each in early:
            await self._attempt(each, self._restore_object(each))
        nodes = await restored_claims.nodes_for(session, self._stored, list(with_data.values()))
        failures_before = self._failures
        for each in claims:
            if saved := with_data.get(each.old_uid):
                await self._attempt(each, self._restore_claim(each, saved, nodes[saved]))
        if self._failures > failures_before:
            session.warn("error: no workload is created while data is missing: fix this, and run it again")
            return 1
        for each in late:
            await self._attempt(each, self._restore_object(each))
        for each in self._planned:
            await self._attempt(each, self._set_owners(each))
        if self._kept and not session.options.overwrite:
            session.print_line(
                "Objects and claims that exist are kept as they are. --overwrite replaces them."
            )
        return 1 if self._failures else 0

    async def _attempt(self, planned: PlannedObject, step: Awaitable[None]) -> None:
        try:
            await step
        except OrchestraError as error:
            self._failures += 1
            self._session.warn(f"error: {planned.title}: {error}")

    def _claims_with_data(self, claims: Sequence[PlannedObject]) -> dict[str, SavedVolume]:
        """Returns the volumes of the claims whose data the backup has, by the claims' uids in the backup.

        It prepares the other claims for creation. Raises: OrchestraError if data is missing.
        """
        options = self._session.options
        found = {}
        for each in claims:
            claim = each.obj
            assert isinstance(claim, storage.PersistentVolumeClaim)
            saved = SavedVolume(self._old_name, claim.metadata.name, claim.spec.volumeName)
            data = self._volumes.get(saved)
            volume = self._stored.get(PERSISTENT_VOLUME, "", saved.volume) if saved.volume else None
            if data is not None and not data.problem:
                found[each.old_uid] = saved
                if data.reference:
                    check_restic(self._session)
            elif volume is not None and volumes.is_provisioned(volume):
                if not options.allow_empty:
                    why = data.problem if data else "it was taken without --backup-volumes or --volumes"
                    raise OrchestraError(
                        f'the backup lacks the data of claim "{saved.claim}": {why}. Choose another backup '
                        "with --at, or set --allow-empty"
                    )
                plan.unbind(claim, options.storage_class)
            elif saved.volume:
                self._session.warn(
                    f'Warning: backups have no data of claim "{saved.claim}". It will wait for its '
                    f'persistentvolume "{saved.volume}", which Orchestra has not provisioned.'
                )
        return found

    async def _create_definitions(self) -> None:
        """Creates the CustomResourceDefinitions that the namespace's objects need, unless they exist."""
        for name in sorted({each.kind.resource for each in self._planned if not each.kind.is_built_in}):
            # The kinds that Orchestra bundles, such as those of the Gateway API, have no stored definition.
            definition = self._stored.get(CUSTOM_RESOURCE_DEFINITION, "", name)
            served = {each.resource for each in await self._session.custom_kinds()}
            if definition is not None and name not in served:
                await self._session.client.create(plan.without_assigned_fields(definition, ""))
                self._session.print_line(f"customresourcedefinition.apiextensions.k8s.io/{name} created")

    async def _get(self, planned: PlannedObject) -> SavedObject:
        live: SavedObject = await self._session.client.get(
            planned.kind, self._name, planned.obj.metadata.name
        )
        self._live[planned.old_uid] = live
        return live

    async def _look_up(self, planned: PlannedObject) -> None:
        if not self._is_new_namespace:
            with contextlib.suppress(NotFound):
                await self._get(planned)

    async def _restore_object(self, planned: PlannedObject) -> None:
        """Creates an object, or with --overwrite updates the one that exists."""
        session = self._session
        if planned.old_uid not in self._live:
            with contextlib.suppress(AlreadyExists):
                self._live[planned.old_uid] = await self._create(planned)
                session.print_line(f"{planned.title} created")
                return
        # A controller gives each new namespace the ServiceAccount `default`, which has none of the settings.
        is_placeholder = self._is_new_namespace and planned.kind is SERVICE_ACCOUNT
        if planned.can_be_overwritten and (session.options.overwrite or is_placeholder):
            await self._overwrite(planned)
            session.print_line(f"{planned.title} {'created' if is_placeholder else 'replaced'}")
        else:
            await self._get(planned)
            self._keep(planned)

    def _keep(self, planned: PlannedObject) -> None:
        self._kept += 1
        self._session.print_line(f"{planned.title} exists, and is kept")

    async def _create(self, planned: PlannedObject) -> SavedObject:
        obj = planned.obj
        if planned.owners:
            obj.metadata.annotations[RESTORING] = AWAITS_OWNERS
        try:
            return await self._session.client.create(obj)
        except Invalid as error:
            # The node ports may be in use, or outside this cluster's range.
            if "nodeport" not in str(error).lower() or not (
                isinstance(obj, core.Service) and plan.clear_node_ports(obj)
            ):
                raise
        self._session.warn(
            f"Warning: {planned.title} gets other node ports, because its own are not available"
        )
        return await self._session.client.create(obj)

    async def _overwrite(self, planned: PlannedObject) -> None:
        obj = planned.obj
        for attempts_left in reversed(range(_UPDATE_ATTEMPTS)):
            live = (await self._get(planned)).metadata
            obj.metadata.resourceVersion = live.resourceVersion
            obj.metadata.finalizers[:] = live.finalizers
            del obj.metadata.ownerReferences[:]
            obj.metadata.ownerReferences.extend(live.ownerReferences)
            try:
                await self._session.client.update(obj)
            except Conflict:
                if not attempts_left:
                    raise
            else:
                return

    async def _restore_claim(self, planned: PlannedObject, saved: SavedVolume, node: str) -> None:
        session = self._session
        claim = ClaimedVolume(session, self._name, saved.claim)
        assert isinstance(planned.obj, storage.PersistentVolumeClaim)
        is_new = False
        if planned.old_uid not in self._live:
            is_new = await restored_claims.create_claim(session, self._stored, planned.obj)
        # Read the claim again: the claims before this one may have taken hours.
        live = await self._get(planned)
        is_unfinished = live.metadata.annotations.get(RESTORING) == AWAITS_DATA
        if not is_unfinished and not session.options.overwrite:
            self._keep(planned)
            return
        volume = await restored_claims.provision(claim, node)
        node = session.options.to or volumes.node_of(volume)
        data = self._volumes[saved]
        next_state = AWAITS_OWNERS if planned.owners else None
        await restored_claims.restore_data(
            claim, self._backup, saved, data, node, is_new=is_new, next_state=next_state
        )
        await self._get(planned)

    async def _set_owners(self, planned: PlannedObject) -> None:
        """Gives a restored object its ownerReferences, with the owners' new uids, once all owners exist."""
        live = self._live.get(planned.old_uid)
        is_waiting = live is not None and live.metadata.annotations.get(RESTORING) == AWAITS_OWNERS
        if is_waiting and all(each.uid in self._live for each in planned.owners):
            owners = [to_json(each) | {"uid": self._live[each.uid].metadata.uid} for each in planned.owners]
            await self._patch_metadata(planned, annotations={RESTORING: None}, ownerReferences=owners)

    async def _patch_metadata(self, planned: PlannedObject, **fields: object) -> None:
        self._live[planned.old_uid] = await self._session.client.patch(
            planned.kind, self._name, planned.obj.metadata.name, {"metadata": fields}, "merge"
        )
