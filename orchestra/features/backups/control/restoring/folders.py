"""Restores host folders."""

import asyncio
import copy
from collections import Counter
from collections.abc import Awaitable, Sequence

from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.features.backups.control import folder_plan
from orchestra.features.backups.control.restic.layout import VolumeInBackup
from orchestra.features.backups.control.restoring import folder_volumes
from orchestra.features.backups.control.restoring.files import check_restic, open_repository
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import SavedSources, full_copy, warn_of_flaws
from orchestra.features.backups.control.restoring.workloads import Relocation
from orchestra.objects.problems.missing_data import in_use_remedy
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.objects.volumes.host_paths import is_within
from orchestra.pb.backups_v1_pb2 import HasVolumeResponse, VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult, HostFolder


class FolderRestore:
    """The folders of one command. An error of one folder is printed and counted in `failures`."""

    def __init__(
        self, restore: Restore, sources: SavedSources, relocation: Relocation, *, only_in_use: bool = False
    ) -> None:
        self._only_in_use = only_in_use
        self._restore = restore
        self.sources = sources
        self.relocation = relocation
        self._plans: dict[SavedVolume, folder_plan.FolderPlan] = {}
        # For a folder that the backup lacks, this is from an earlier backup.
        self._data: dict[SavedVolume, VolumeInBackup] = {}
        # The folders that `check` has decided to leave unchanged.
        self._skipped: set[SavedVolume] = set()
        self.failures = 0

    async def plan(self, chosen: Sequence[SavedVolume]) -> None:
        """Decides where the folders among these sources go. Call it first."""
        folders = [each for each in chosen if each.type == "folder"]
        if not folders:
            return
        if any(self.sources.all[each].reference for each in folders):
            check_restic(self.sources.backup)
        for saved in folders:
            await self._attempt(saved, self._plan(saved))

    def _title(self, saved: SavedVolume) -> str:
        folder = self._data[saved].folder if saved in self._data else None
        return describe(saved._replace(namespace=self.relocation.namespace_for(saved.namespace)), folder)

    async def _attempt(self, saved: SavedVolume, step: Awaitable[None]) -> None:
        try:
            await step
        except OrchestraError as error:
            self.failures += 1
            self._restore.reporter.warn(f"error: {self._title(saved)}: {error}")

    async def _plan(self, saved: SavedVolume) -> None:
        data = self.sources.all[saved]
        earlier = await self.sources.earlier(saved) if data.problem else None
        if earlier:
            data = earlier.data
        if data.folder and data.folder.nfs_server:
            return
        self._data[saved] = data
        if data.folder is None:
            return
        has_node = any(each.metadata.name in data.folder.nodes for each in self.relocation.nodes)
        if not has_node and self._skips_per_node(saved, data.folder):
            return
        current = self.relocation.live_folder(saved, data.folder)
        if current is None and self._only_in_use:
            self._restore.reporter.print_line(
                f"{self._title(saved)} is no longer mounted: to get it back, name it here"
            )
            return
        namespace = self.relocation.namespace_for(saved.namespace)
        node = self.relocation.node_for_folder(saved, data.folder)
        self._plans[saved] = folder_plan.plan_folder(
            data.folder, current, namespace, self.relocation.nodes, node
        )

    def _skips_per_node(self, saved: SavedVolume, folder: HostFolder) -> bool:
        """Whether to skip a folder that its workload has on each node. If so, it tells the user."""
        if not folder.is_per_node or saved in self.sources.named_alone:
            return False
        self._restore.reporter.print_line(
            f"{self._title(saved)} of node {folder.nodes[0]} is not restored, because its pods have "
            f"a separate one on each node. To get it, name {saved.claim}"
        )
        return True

    async def check(self, *, allows_missing: bool = False) -> None:
        """Before a restore with `overwrite`, reports the folders for which it is known to fail."""
        # By node and mount point. The previous data stays, so the folders of one disk must fit together.
        needed: Counter[tuple[str, str]] = Counter()

        async def check_folder(saved: SavedVolume) -> None:
            if await self._inspect(saved, overwrite=True, allows_missing=allows_missing) is None:
                self._skipped.add(saved)
                return
            target = copy.deepcopy(self._plans[saved].target)
            target.size = self.sources.all[saved].size
            if target.mount_point and not target.inner_mounts:
                needed[target.nodes[0], target.mount_point] += target.size
                target.size = needed[target.nodes[0], target.mount_point]
            restore = self._restore
            await restore.client.has_folder(target, checks_restore=True, force=restore.request.force)

        for saved in self._pending():
            await self._attempt(saved, check_folder(saved))

    async def restore(self, *, overwrite: bool, allows_missing: bool = False) -> None:
        """Restores the folders whose data is lost, or with `overwrite` all."""
        for saved in self._pending():
            await self._attempt(saved, self._restore_folder(saved, overwrite, allows_missing))

    def _pending(self) -> list[SavedVolume]:
        planned = (saved for saved, data in self._data.items() if saved in self._plans or data.folder is None)
        return [each for each in planned if each not in self._skipped]

    def _is_forced(self, saved: SavedVolume) -> bool:
        return self._restore.request.force and saved in self.sources.named_alone

    def _refusal_of_bare_mount_point(self, saved: SavedVolume, mount_point: str) -> OrchestraError:
        return OrchestraError(
            f"its disk is not mounted at {mount_point}: mount it. To restore the folder to the disk beneath "
            f"that mount point instead, run:\n  {self.sources.command_for(saved)} --force"
        )

    def _check_place(self, saved: SavedVolume, found: HasVolumeResponse, *, overwrite: bool) -> None:
        """Raises OrchestraError if a folder's data is not lost, but out of its path's reach."""
        command = self.sources.command_for(saved)
        may_be_elsewhere = (not found.has_data or found.is_empty) and not self._is_forced(saved)
        if may_be_elsewhere and found.absent_mount:
            raise self._refusal_of_bare_mount_point(saved, found.absent_mount)
        if may_be_elsewhere and found.moved_to:
            raise OrchestraError(
                f"it has moved to {found.moved_to} since this backup, and is still there: deploy its "
                "workload with that path, as with `orchestra compose up` in the moved project. To restore "
                f"it at its former path instead, run:\n  {command} --force"
            )
        if found.displaced and not overwrite:
            advice = in_use_remedy(found.displaced)
            raise OrchestraError(f"{found.displaced}: {advice}. To go back to the backup, run:\n  {command}")

    async def _keeps_shared(self, saved: SavedVolume, target: HostFolder, found: HasVolumeResponse) -> bool:
        """Whether a folder stays as it is, because others may use it and the user has not named it."""
        if saved in self.sources.named_alone:
            return False
        is_copy = target.namespace != saved.namespace and found.is_empty
        is_remote = found.is_remote and not is_copy
        if found.is_empty or found.is_missing:
            if is_remote:
                raise OrchestraError(
                    "it lacks its data, and is on a network mount that another cluster may use too. To "
                    f"restore it there, run:\n  {self.sources.command_for(saved)}"
                )
            return False
        if is_remote:
            self.sources.keep_shared(saved, self._title(saved))
        elif other := self.relocation.other_writer(target):
            self.sources.keep_shared(saved, self._title(saved), f"namespace {other} uses")
        return saved in self.sources.kept_shared

    async def _inspect(
        self, saved: SavedVolume, *, overwrite: bool, allows_missing: bool
    ) -> HasVolumeResponse | None:
        """Returns what is at a folder's place, or None after reporting that it stays."""
        restore = self._restore
        data = self.sources.all[saved]
        plan = self._plans.get(saved)
        found = HasVolumeResponse()
        if plan and not (overwrite and data.problem):
            found = await restore.client.has_folder(plan.target)
            self._check_place(saved, found, overwrite=overwrite)
        if plan and not overwrite:
            if found.has_data and (plan.target.was_empty or not found.is_empty) and await self._is_own(plan):
                place = f"{plan.target.path} on node {plan.target.nodes[0]}"
                restore.reporter.print_line(f"{self._title(saved)} keeps the data that it has at {place}")
                self._note_restored(saved)
                return None
            if not (found.has_data or found.is_empty or found.is_missing or data.problem):
                if data.folder and self._skips_per_node(saved, data.folder):
                    return None
                raise OrchestraError(self.sources.refusal_to_overwrite(saved))
        if plan is None or data.problem:
            lack = f"the backup lacks it: {data.problem}. {await self.sources.advice(saved)}"
            # Without a plan, no backup has the folder, and it may well be intact.
            if not allows_missing and not (plan is None and self._only_in_use):
                raise OrchestraError(lack)
            restore.reporter.warn(f"Warning: {self._title(saved)}: {lack}")
            return None
        if await self._keeps_shared(saved, plan.target, found):
            self._note_restored(saved)
            return None
        if found.absent_inner_mount and not self._is_forced(saved):
            raise self._refusal_of_bare_mount_point(saved, found.absent_inner_mount)
        return found

    async def _restore_folder(self, saved: SavedVolume, overwrite: bool, allows_missing: bool) -> None:
        found = await self._inspect(saved, overwrite=overwrite, allows_missing=allows_missing)
        if found is None:
            return
        restore = self._restore
        data = self.sources.all[saved]
        plan = self._plans[saved]
        if found.displaced:
            restore.reporter.warn(f"Warning: {found.displaced}. What was written since stays there")
        warn_of_flaws(restore, saved, data)
        try:
            async with asyncio.timeout(restore.request.timeout_seconds or None):
                result = await self._send(saved, data, plan.target)
        except TimeoutError:
            raise OrchestraError("its restore took longer than --timeout, and was stopped") from None
        if result.unreadable:
            restore.reporter.warn(f"Warning: {self._title(saved)}: {result.unreadable}")
        place = f"{result.host_folder.path} on node {result.host_folder.nodes[0]}"
        kept = f"; its previous data is {result.set_aside}" if result.set_aside else ""
        restore.reporter.print_line(f"{self._title(saved)} is restored at {place}{kept}")
        self._note_restored(saved)
        is_moved = data.folder and data.folder.is_volume and (plan.lost_nodes or plan.old_paths)
        if (
            data.folder
            and is_moved
            and not await folder_volumes.follow(restore, data.folder.title, plan.target)
        ):
            restore.reporter.warn(f"Warning: claim {data.folder.title} needs a PersistentVolume for {place}")

    async def _is_own(self, plan: folder_plan.FolderPlan) -> bool:
        """Whether the files at a folder's place count as its data. Raises: OrchestraError.

        A new node may have another copy of the project, such as a clone with only `data/.gitkeep`.
        """
        target = plan.target
        if (
            not plan.lost_nodes
            or self._restore.request.to_node
            or target.is_read_only
            or not is_within(target.title, ".")
        ):
            return True
        try:
            # Without approval, a node accepts only a folder that was restored there, or mounted.
            await self._restore.client.has_folder(
                HostFolder(namespace=target.namespace, path=target.path, nodes=target.nodes)
            )
        except BadRequest:
            if self.relocation.is_in_use(target):
                raise OrchestraError(
                    f"others use its path on node {target.nodes[0]}: choose a node with --to"
                ) from None
            return False
        return True

    async def _send(self, saved: SavedVolume, data: VolumeInBackup, folder: HostFolder) -> CopyResult:
        restore = self._restore
        backup = self.sources.backup_of(saved)
        target = VolumeInput(host_folder=folder, restores_folder=True, force=restore.request.force)
        target.host_folder.size = data.size
        restore.progress.begin(f"restoring {self._title(saved)}", data.size if data.reference else 0)
        if data.reference is None:
            return await restore.client.put_folder(target, full_copy(backup, saved))
        async with open_repository(backup, data.reference.repository) as repository:
            repository.traffic = restore.progress.traffic
            return await repository.restore_on_node(restore.client, target, data.reference)

    def expect_all(self) -> None:
        """Tells the relocation of all planned folders, before they are restored."""
        for saved in self._plans:
            self._note_restored(saved)

    def _note_restored(self, saved: SavedVolume) -> None:
        folder = self._data[saved].folder
        assert folder is not None
        self.relocation.add_folder(saved, folder, self._plans[saved])

    def copy_of_claim(self, name: str) -> HostFolder | None:
        """Returns where the copy of a claim's folder goes, if it is restored into another namespace."""
        for saved, plan in self._plans.items():
            folder = self._data[saved].folder
            if (
                folder
                and folder.is_volume
                and folder.title == name
                and plan.target.namespace != saved.namespace
            ):
                return plan.target
        return None

    def old_paths(self) -> list[str]:
        """Returns the paths that the relocation replaces."""
        return [path for each in self._plans.values() for path in each.old_paths]
