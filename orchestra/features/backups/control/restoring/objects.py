"""Writes a backup's objects into a running cluster.

An object takes several writes: the object itself, its status, its owners once they exist, and last its field
managers, since every earlier write makes this command a manager. Each write leaves a mark by which a second
run finds what remains: the annotation RESTORING, or the command's entry in managedFields.
"""

import contextlib
import copy
from collections.abc import Mapping

from orchestra.base.errors import AlreadyExists, Conflict, Invalid, NotFound
from orchestra.client import Client
from orchestra.features.backups.control import namespace_plan as plan
from orchestra.features.backups.control.namespace_plan import AWAITS_OWNERS, PlannedObject
from orchestra.features.backups.control.restored_state import field_managers, lasting_status
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.stored_objects import SavedObject
from orchestra.features.load_balancers.plan import ingress_addresses, is_within
from orchestra.objects.codec import to_json
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE
from orchestra.objects.kinds import SERVICE, SERVICE_CIDR, Kind
from orchestra.objects.kinds.served import ParsedObject
from orchestra.objects.network.ranges import KUBERNETES, parse_pool, ranges_of
from orchestra.objects.own_names import RESTORER
from orchestra.objects.volumes import RESTORING
from orchestra.pb import batch, core

_UPDATE_ATTEMPTS = 5


async def restore_managers(
    client: Client,
    kind: Kind,
    saved: SavedObject,
    live: SavedObject,
    new_uids: Mapping[str, str] | None = None,
) -> None:
    """Gives the fields that this command has written back to their managers in the backup."""
    metadata = live.metadata
    if any(each.manager == RESTORER for each in metadata.managedFields):
        entries = field_managers(saved.metadata.managedFields, metadata.managedFields, new_uids or {})
        patch = {"metadata": {"managedFields": entries}}
        await client.patch(kind, metadata.namespace, metadata.name, patch, "merge")


class RestoredObjects:
    """The objects of one namespace during a restore. The methods raise OrchestraError."""

    def __init__(self, restore: Restore, namespace: str) -> None:
        self._restore = restore
        self._namespace = namespace
        # The objects that exist in the cluster, by their uid in the backup.
        self.live: dict[str, SavedObject] = {}

    async def get(self, planned: PlannedObject) -> SavedObject:
        """Reads an object from the cluster."""
        live: SavedObject = await self._restore.client.get(
            planned.kind, self._namespace, planned.obj.metadata.name
        )
        self.live[planned.old_uid] = live
        return live

    def is_unfinished(self, planned: PlannedObject) -> bool:
        """Whether this run or an earlier one has created the object, and has yet to `finish` it."""
        live = self.live.get(planned.old_uid)
        return live is not None and live.metadata.annotations.get(RESTORING) == AWAITS_OWNERS

    async def create(self, planned: PlannedObject) -> bool:
        """Creates an object. Returns False if it exists."""
        obj = _copy_of(planned.obj)
        status = await self._status_of(planned)
        if planned.owners or status:
            obj.metadata.annotations[RESTORING] = AWAITS_OWNERS
        if status and isinstance(obj, batch.Job):
            # Until it has its status, it would repeat its work.
            obj.spec.suspend = True
        try:
            await self._write(planned, obj)
        except AlreadyExists:
            return False
        return True

    async def overwrite(self, planned: PlannedObject) -> None:
        """Updates an existing object to its state in the backup."""
        obj = _copy_of(planned.obj)
        if isinstance(obj, core.Service):
            plan.clear_cluster_ips(obj)
        for attempts_left in reversed(range(_UPDATE_ATTEMPTS)):
            live = (await self.get(planned)).metadata
            obj.metadata.resourceVersion = live.resourceVersion
            obj.metadata.finalizers[:] = dict.fromkeys([*live.finalizers, *planned.obj.metadata.finalizers])
            del obj.metadata.ownerReferences[:]
            obj.metadata.ownerReferences.extend(live.ownerReferences)
            if not live.managedFields and not obj.metadata.managedFields:
                # An update of an object without field managers would record none, and so leave no mark.
                obj.metadata.managedFields.extend(planned.saved.metadata.managedFields)
            if live.annotations.get(EXPOSURE) == PRIVATE:
                obj.metadata.annotations[EXPOSURE] = PRIVATE
            if self.is_unfinished(planned):
                obj.metadata.annotations[RESTORING] = AWAITS_OWNERS
            try:
                await self._write(planned, obj)
            except Conflict:
                if not attempts_left:
                    raise
            else:
                return

    async def _write(self, planned: PlannedObject, obj: SavedObject) -> None:
        """Creates or updates an object. A Service gives up the addresses and ports that are refused."""
        client = self._restore.client
        write = client.update if obj.metadata.resourceVersion else client.create
        given_up = set()
        while True:
            try:
                self.live[planned.old_uid] = await write(obj)
                break
            except Invalid as error:
                paths = [each.path for each in error.violations]
                refused = plan.clear_refused(obj, paths) if isinstance(obj, core.Service) else ""
                if not refused:
                    raise
                given_up.add(refused)
        for what in sorted(given_up):
            self._restore.reporter.warn(
                f"Warning: {planned.title} gets other {what}, because its own are not available"
            )

    async def restore_status(self, planned: PlannedObject) -> None:
        """Gives an unfinished object its status, unless its operator has been quicker."""
        status = await self._status_of(planned) if self.is_unfinished(planned) else {}
        if not status:
            return
        metadata = (await self.get(planned)).metadata
        if planned.kind.is_built_in or all(each.subresource != "status" for each in metadata.managedFields):
            patch = [{"op": "add", "path": "/status", "value": status}]
            # A custom kind without the subresource has got its status with the object.
            with contextlib.suppress(NotFound):
                await self._restore.client.patch(
                    planned.kind, self._namespace, metadata.name, patch, "json", subresource="status"
                )

    async def _status_of(self, planned: PlannedObject) -> dict[str, object]:
        saved = planned.saved
        is_renamed = saved.metadata.namespace != self._namespace
        if isinstance(saved, core.Service) and not is_renamed and await self._is_free_in_pool(saved):
            return {"loadBalancer": to_json(saved.status.loadBalancer)}
        return lasting_status(saved, is_renamed=is_renamed)

    async def _is_free_in_pool(self, saved: core.Service) -> bool:
        """Whether a LoadBalancer can have its addresses again, to which routers and DNS records point."""
        wanted = set(ingress_addresses(saved))
        if not wanted or saved.spec.loadBalancerClass:
            return False
        client = self._restore.client
        pool = parse_pool(ranges_of(await client.get(SERVICE_CIDR, "", KUBERNETES)).pool)
        taken = {
            address for each in (await client.list(SERVICE)).items for address in ingress_addresses(each)
        }
        return wanted.isdisjoint(taken) and all(is_within(each, pool) for each in wanted)

    async def finish(self, planned: PlannedObject) -> None:
        """Sets an object's owners if they all exist, lets a Job go on, and restores the field managers."""
        if any(uid not in self.live for uid in (planned.old_uid, *(each.uid for each in planned.owners))):
            return
        new_uids = {each.uid: self.live[each.uid].metadata.uid for each in planned.owners}
        # A controller may have deleted it: a Job after its time to live, or a revision beyond the limit.
        with contextlib.suppress(NotFound):
            live = await self.get(planned)
            if self.is_unfinished(planned):
                metadata: dict[str, object] = {"annotations": {RESTORING: None}}
                if planned.owners:
                    owners = [to_json(each) | {"uid": new_uids[each.uid]} for each in planned.owners]
                    metadata["ownerReferences"] = owners
                patch = {"metadata": metadata}
                if isinstance(planned.obj, batch.Job):
                    patch["spec"] = {"suspend": planned.obj.spec.suspend}
                live = await self._restore.client.patch(
                    planned.kind, self._namespace, live.metadata.name, patch, "merge"
                )
            await restore_managers(self._restore.client, planned.kind, planned.saved, live, new_uids)


def _copy_of(obj: SavedObject) -> SavedObject:
    if isinstance(obj, ParsedObject):
        return ParsedObject(obj.custom_kind, copy.deepcopy(obj.metadata), obj.content)
    return copy.deepcopy(obj)
