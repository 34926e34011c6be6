"""Restores host folders, for `orchestra snapshot restore-volumes` and `restore-namespace`."""

import asyncio
import copy
from collections.abc import Awaitable, Sequence
from contextlib import suppress

from orchestra.base.errors import NotFound, OrchestraError, PreconditionFailed
from orchestra.cli.session import Session
from orchestra.cli.verbs.restic_backups import check_restic, open_repository
from orchestra.cli.verbs.restored_objects import restore_managers
from orchestra.cli.verbs.saved_sources import SavedSources, full_copy, warn_of_flaws
from orchestra.master.backups import folder_plan
from orchestra.master.backups.namespace_plan import without_assigned_fields
from orchestra.master.backups.restic.layout import VolumeInBackup
from orchestra.master.backups.stored_objects import SavedObject
from orchestra.objects.kinds import CONFIG_MAP, JOB, NODE, POD, ApiObject, Kind
from orchestra.objects.volumes.backups import DataSource, SavedVolume, describe
from orchestra.objects.volumes.inventory import (
    INVENTORY_KINDS,
    INVENTORY_LABELS,
    WORKLOAD_KINDS,
    data_sources,
)
from orchestra.objects.workloads.jobs import COMPLETE, FAILED
from orchestra.pb import batch, core
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult, HostFolder

_DELETION_ROUNDS = 10
_MOVED_KINDS: tuple[Kind, ...] = (*WORKLOAD_KINDS, CONFIG_MAP)


class FolderRestore:
    """The folders of one command. An error of one folder is printed and counted in `failures`."""

    def __init__(self, session: Session, sources: SavedSources, *, only_in_use: bool = False) -> None:
        self._only_in_use = only_in_use
        self._session = session
        self.sources = sources
        self._plans: dict[SavedVolume, folder_plan.FolderPlan] = {}
        # For a folder that the backup lacks, this is from an earlier backup.
        self._data: dict[SavedVolume, VolumeInBackup] = {}
        self._failed_namespaces: set[str] = set()
        self.failures = 0

    async def plan(self, chosen: Sequence[SavedVolume]) -> None:
        """Decides where the folders among these sources go. Call it first."""
        folders = [each for each in chosen if each.type == "folder"]
        if not folders:
            return
        if any(self.sources.all[each].reference for each in folders):
            check_restic(self._session)
        live = data_sources({kind.resource: await self._list(kind) for kind in INVENTORY_KINDS})
        nodes = (await self._session.client.list(NODE)).items
        for saved in folders:
            await self._attempt(saved, self._plan(saved, live, nodes))

    async def _list(self, kind: Kind, namespace: str = "") -> Sequence[ApiObject]:
        labels = INVENTORY_LABELS.get(kind.resource, "")
        return (await self._session.client.list(kind, namespace, labels=labels)).items

    def _namespace_for(self, saved: SavedVolume) -> str:
        return self._session.options.to_namespace or saved.namespace

    def _title(self, saved: SavedVolume) -> str:
        folder = self._data[saved].folder if saved in self._data else None
        return describe(saved._replace(namespace=self._namespace_for(saved)), folder)

    async def _attempt(self, saved: SavedVolume, step: Awaitable[None]) -> None:
        try:
            await step
        except OrchestraError as error:
            self.failures += 1
            self._failed_namespaces.add(self._namespace_for(saved))
            self._session.warn(f"error: {self._title(saved)}: {error}")

    async def _plan(self, saved: SavedVolume, live: Sequence[DataSource], nodes: Sequence[core.Node]) -> None:
        data = self.sources.all[saved]
        earlier = await self.sources.earlier(saved) if data.problem else None
        if earlier:
            data = earlier.data
        self._data[saved] = data
        if data.folder is None:
            return
        namespace = self._namespace_for(saved)
        candidates = {
            each.saved.claim: each.folder
            for each in live
            if each.folder and each.saved.namespace == namespace
        }
        current = candidates.get(saved.claim)
        if current is None and all(node.metadata.name != data.folder.nodes[0] for node in nodes):
            # A path outside a Compose project has its node in its name.
            same_path = [each for each in candidates.values() if each.path == data.folder.path]
            current = same_path[0] if len(same_path) == 1 else None
        if current is None and self._only_in_use:
            self._session.print_line(
                f"{self._title(saved)} is no longer mounted: to get it back, name it here"
            )
            return
        self._plans[saved] = folder_plan.plan_folder(
            data.folder, current, namespace, nodes, self._session.options.to
        )

    async def restore(self, *, overwrite: bool, allows_missing: bool = False) -> None:
        """Restores the folders whose data is lost, or with `overwrite` all."""
        for saved, data in self._data.items():
            if saved in self._plans or data.folder is None:
                await self._attempt(saved, self._restore(saved, overwrite, allows_missing))

    async def _restore(self, saved: SavedVolume, overwrite: bool, allows_missing: bool) -> None:
        session = self._session
        data = self.sources.all[saved]
        plan = self._plans.get(saved)
        if plan and not overwrite:
            found = await session.client.has_folder(plan.target)
            if found.has_data and (plan.target.was_empty or not found.is_empty):
                place = f"{plan.target.path} on node {plan.target.nodes[0]}"
                session.print_line(f"{self._title(saved)} keeps the data that it has at {place}")
                return
        if plan is None or data.problem:
            lack = f"the backup lacks it: {data.problem}. {await self.sources.advice(saved)}"
            # Without a plan, no backup has the folder, and it may well be intact.
            if not allows_missing and not (plan is None and self._only_in_use):
                raise OrchestraError(lack)
            session.warn(f"Warning: {self._title(saved)}: {lack}")
            return
        warn_of_flaws(session, saved, data)
        try:
            async with asyncio.timeout(session.options.timeout or None):
                result = await self._send(saved, data, plan.target)
        except TimeoutError:
            raise OrchestraError("its restore took longer than --timeout, and was stopped") from None
        place = f"{result.host_folder.path} on node {result.host_folder.nodes[0]}"
        kept = f"; its previous data is {result.set_aside}" if result.set_aside else ""
        session.print_line(f"{self._title(saved)} is restored at {place}{kept}")
        if data.folder and data.folder.is_volume and (plan.lost_nodes or plan.old_paths):
            session.warn(f"Warning: claim {data.folder.title} needs a PersistentVolume for {place}")

    async def _send(self, saved: SavedVolume, data: VolumeInBackup, folder: HostFolder) -> CopyResult:
        session = self._session
        backup = self.sources.backup
        target = VolumeInput(host_folder=folder, restores_folder=True, force=session.options.force)
        target.host_folder.size = data.size
        if data.reference is None:
            return await session.client.put_folder(target, full_copy(backup, saved))
        async with open_repository(session, backup, data.reference.repository) as repository:
            return await repository.restore_on_node(session.client, target, data.reference)

    def relocate(self, obj: SavedObject) -> None:
        """Changes an object in memory, so that it finds the folders where they are restored."""
        for plan in self._plans.values():
            if plan.target.namespace == obj.metadata.namespace:
                folder_plan.relocate(obj, plan)

    def old_paths(self) -> list[str]:
        """Returns the paths that `relocate` replaces."""
        return [path for each in self._plans.values() for path in each.old_paths]

    def new_node(self) -> str:
        """Returns the node that replaces the folders' lost nodes, or ""."""
        return next((each.target.nodes[0] for each in self._plans.values() if each.lost_nodes), "")

    async def move_workloads(self) -> None:
        """Moves the cluster's workloads from lost nodes to their restored folders. Raises: OrchestraError."""
        moved = {each.target.namespace for each in self._plans.values() if each.lost_nodes}
        for namespace in sorted(moved - self._failed_namespaces):
            for kind in _MOVED_KINDS:
                for old in await self._list(kind, namespace):
                    if (new := self._relocated(old)) != old:
                        await self._replace(kind, new)
            await self._delete_stranded_pods(namespace)

    def _relocated(self, obj: ApiObject) -> ApiObject:
        new = copy.deepcopy(obj)
        self.relocate(new)
        return new

    async def _delete_stranded_pods(self, namespace: str) -> None:
        """Deletes the pods that wait for a lost node. They would keep their volumes from the new one."""
        client = self._session.client
        # A controller that has not seen its new template yet creates such a pod again.
        for _ in range(_DELETION_ROUNDS):
            stranded = [
                pod.metadata
                for pod in (await client.list(POD, namespace)).items
                if pod.metadata.ownerReferences and not pod.spec.nodeName and self._relocated(pod) != pod
            ]
            if not stranded:
                return
            for metadata in stranded:
                with suppress(NotFound, PreconditionFailed):
                    await client.delete(POD, namespace, metadata.name, uid=metadata.uid)
            await asyncio.sleep(1)

    async def _replace(self, kind: Kind, obj: ApiObject) -> None:
        client = self._session.client
        metadata = obj.metadata
        if not isinstance(obj, batch.Job):
            # Controllers keep changing the status.
            metadata.ClearField("resourceVersion")
            await client.update(obj)
        elif metadata.ownerReferences or any(
            each.type in (COMPLETE, FAILED) for each in obj.status.conditions
        ):
            return
        else:
            # A Job's template is immutable.
            await client.delete(JOB, metadata.namespace, metadata.name, uid=metadata.uid)
            created = await client.create(without_assigned_fields(obj, metadata.namespace))
            await restore_managers(self._session, JOB, obj, created)
        if kind is not CONFIG_MAP:
            self._session.print_line(
                f"{kind.singular} {metadata.namespace}/{metadata.name} moves to node {self.new_node()}"
            )
