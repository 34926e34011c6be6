"""Finds new nodes for the data of lost nodes, and makes the workloads follow it there."""

import asyncio
import copy
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Self, cast

from orchestra.base.errors import NotFound, OrchestraError, PreconditionFailed
from orchestra.client import Client
from orchestra.client.waiting.missing_data import release_folders
from orchestra.control.controllers.storage.plans.data_placement import NodeData, is_public, new_nodes
from orchestra.features.backups.control import folder_plan
from orchestra.features.backups.control.folder_plan import FolderPlan, Move
from orchestra.features.backups.control.namespace_copy import pod_spec_of
from orchestra.features.backups.control.namespace_plan import without_assigned_fields
from orchestra.features.backups.control.restoring.objects import restore_managers
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.restoring.sources import SavedSources
from orchestra.features.backups.control.stored_objects import SavedObject, StoredObjects
from orchestra.features.backups.model.inventory import INVENTORY_KINDS, WORKLOAD_KINDS, data_sources
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    CONFIG_MAP,
    JOB,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    ApiObject,
    Kind,
    ObjectT,
    kind_of,
)
from orchestra.objects.pods.fencing import is_pinned
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.placement import named_nodes
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.objects.volumes.host_paths import is_within
from orchestra.objects.workloads.jobs import finished_condition
from orchestra.pb import batch, core, storage
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.store.replication.backups.backup import store_in_backup

_DELETION_ROUNDS = 10


async def _list(client: Client, kind: Kind[ObjectT]) -> Sequence[ObjectT]:
    return (await client.list(kind, "")).items


async def live_objects(client: Client) -> dict[str, Sequence[ApiObject]]:
    """Returns the objects that `data_sources` needs."""
    return {kind.resource: await _list(client, kind) for kind in INVENTORY_KINDS}


def readable(stored: StoredObjects, kind: Kind[ObjectT], namespace: str = "") -> list[ObjectT]:
    """Returns no objects if they are encrypted. They only improve the choice of a node."""
    try:
        return stored.of_kind(kind, namespace)
    except OrchestraError:
        return []


class Relocation:
    """The places of all data during one command. The methods raise OrchestraError."""

    def __init__(
        self, restore: Restore, sources: SavedSources, live: Mapping[str, Sequence[ApiObject]]
    ) -> None:
        self._restore = restore
        self._sources = sources
        self._live = live
        self.nodes = self._of_kind(NODE)
        self._existing = {each.metadata.name for each in self.nodes}
        self._folders = {each.saved: each.folder for each in data_sources(live) if each.folder}
        self._claims: dict[tuple[str, str], NodeData] = {}
        self._places: dict[NodeData, str] = {}
        self._pods: Sequence[core.Pod] = ()
        self._were_public: set[str] = set()
        self._in_backup: set[NodeData] = set()
        # The data that this command has restored, or has found intact.
        self._restored: set[NodeData] = set()
        self._plans: dict[SavedVolume, FolderPlan] = {}
        # By namespace: the places at which moved workloads begin without their data.
        self._unsaved: defaultdict[str, list[FolderRecord]] = defaultdict(list)

    @classmethod
    async def survey(cls, restore: Restore, sources: SavedSources, stored: StoredObjects, old: str) -> Self:
        """`old` is a namespace of the backup whose claims and workloads the cluster may lack, or ""."""
        relocation = cls(restore, sources, await live_objects(restore.client))
        bound = {each.spec.volumeName for each in relocation._of_kind(PERSISTENT_VOLUME_CLAIM)}
        for volume in relocation._of_kind(PERSISTENT_VOLUME):
            if volume.metadata.name in bound:
                relocation._add_claim(volume.spec.claimRef.namespace, volume)
        await relocation._add_saved_claims(stored, old)
        relocation._place(stored, old)
        return relocation

    def _of_kind(self, kind: Kind[ObjectT]) -> Sequence[ObjectT]:
        return cast("Sequence[ObjectT]", self._live[kind.resource])

    def namespace_for(self, old: str) -> str:
        return self._restore.request.to_namespace or old

    async def _add_saved_claims(self, stored: StoredObjects, old: str) -> None:
        """Adds the claims that have no volume now, each as the backup with its data has it."""
        wanted: dict[Path, dict[str, str]] = defaultdict(dict)
        for saved in self._sources.all:
            namespace = self.namespace_for(saved.namespace)
            if (
                saved.type == "volume"
                and old in ("", saved.namespace)
                and (namespace, saved.claim) not in self._claims
            ):
                wanted[self._sources.backup_of(saved).file][saved.volume] = namespace
        for file, namespaces in wanted.items():
            is_own = file == self._sources.backup.file
            objects = (
                stored if is_own else StoredObjects(await asyncio.to_thread(store_in_backup, file), Keyring())
            )
            for volume in readable(objects, PERSISTENT_VOLUME):
                if volume.metadata.name in namespaces:
                    self._add_claim(namespaces[volume.metadata.name], volume)

    def _place(self, stored: StoredObjects, old: str) -> None:
        kinds: tuple[Kind, ...] = (POD, *WORKLOAD_KINDS)
        objects = [each for kind in kinds for each in self._of_kind(kind) if not _has_ended(each)]
        pods = [folder_plan.pod_of(each) for each in objects]
        if old:
            namespace = self.namespace_for(old)
            known = {each.metadata.name for each in pods if each.metadata.namespace == namespace}
            for obj in (each for kind in kinds for each in readable(stored, kind, old)):
                if obj.metadata.name not in known and not _has_ended(obj):
                    obj.metadata.namespace = namespace
                    pods.append(folder_plan.pod_of(obj))
        self._pods = pods
        data = set(self._claims.values())
        data |= {self._of_folder(each.namespace, each) for each in self._folders.values() if each.nodes}
        for saved, content in self._sources.all.items():
            namespace = self.namespace_for(saved.namespace) if saved.namespace == old else saved.namespace
            if (
                content.folder
                and content.folder.nodes
                and (saved.namespace == old or self.live_folder(saved, content.folder))
            ):
                self._in_backup.add(self._of_saved_folder(saved, content.folder))
            elif claim := self._claims.get((namespace, saved.claim)):
                self._in_backup.add(claim)
        data |= self._in_backup
        data |= folder_plan.other_paths(pods, data, self._existing)
        self._were_public = {each.metadata.name for each in readable(stored, NODE) if is_public(each)}
        self._places = new_nodes(data, self.nodes, pods, self._were_public, self._restore.request.to_node)

    def _add_claim(self, namespace: str, volume: storage.PersistentVolume) -> None:
        name = volume.spec.claimRef.name
        if node := volumes.node_of(volume):
            data = NodeData(namespace, node, name, is_mirrored=volumes.is_mirrored(volume))
            self._claims.setdefault((namespace, name), data)

    def _of_folder(self, namespace: str, folder: HostFolder) -> NodeData:
        node = min(self._existing.intersection(folder.nodes) or folder.nodes)
        return folder_plan.data_of(namespace, folder, node)

    def _of_saved_folder(self, saved: SavedVolume, folder: HostFolder) -> NodeData:
        live = self.live_folder(saved, folder)
        return self._of_folder(self.namespace_for(saved.namespace), live if live and live.nodes else folder)

    def live_folder(self, saved: SavedVolume, folder: HostFolder) -> HostFolder | None:
        """Returns a saved folder as the cluster's objects have it now."""
        namespace = self.namespace_for(saved.namespace)
        current = self._folders.get(saved._replace(namespace=namespace))
        if current is not None or folder.nodes[0] in self._existing:
            return current
        # A path outside a Compose project has its node in its name.
        same = [
            each for each in self._folders.values() if (each.namespace, each.path) == (namespace, folder.path)
        ]
        return same[0] if len(same) == 1 else None

    def other_writer(self, folder: HostFolder) -> str:
        """Returns another namespace that writes to a folder outside of Compose projects, or ""."""
        if is_within(folder.title, "."):
            return ""
        others = (each for each in self._folders.values() if each.namespace != folder.namespace)
        inside = (
            each for each in others if folder.nodes[0] in each.nodes and is_within(each.path, folder.path)
        )
        return min((each.namespace for each in inside if not each.is_read_only), default="")

    def has_kept_volume(self, saved: SavedVolume) -> bool:
        """Whether the cluster has a saved claim's own volume for it, as after an uninstallation."""
        return any(
            each.metadata.name == saved.volume
            and volumes.node_of(each) in self._existing
            and each.status.phase in ("Available", "Bound")
            and (each.spec.claimRef.namespace, each.spec.claimRef.name) == (saved.namespace, saved.claim)
            for each in self._of_kind(PERSISTENT_VOLUME)
        )

    def is_in_use(self, folder: HostFolder) -> bool:
        """Whether any workload on a folder's node has data in it or around it."""
        return any(
            folder.nodes[0] in each.nodes
            and (is_within(each.path, folder.path) or is_within(folder.path, each.path))
            for each in self._folders.values()
        )

    def node_for_claim(self, saved: SavedVolume) -> str:
        """Returns "" if no node fits."""
        data = self._claims.get((self.namespace_for(saved.namespace), saved.claim))
        if data is None:
            # The backup has it from NFS or CSI storage, so it had no node.
            data = NodeData(self.namespace_for(saved.namespace), "", saved.claim)
            placed = [each._replace(node=node) for each, node in self._places.items()]
            return self._restore.request.to_node or new_nodes([data, *placed], self.nodes, self._pods)[data]
        return self._restore.request.to_node or self._places[data]

    async def node_for_volume(self, claim: ClaimedVolume, saved: SavedVolume) -> str:
        """Like `node_for_claim`, for a claim that has a volume by now. That stays on its node if it can."""
        node = volumes.node_of(await claim.fetch())
        return (
            node
            if node in self._existing and not self._restore.request.to_node
            else self.node_for_claim(saved)
        )

    def node_for_folder(self, saved: SavedVolume, folder: HostFolder) -> str:
        """Returns the node that takes the place of the one on which a folder was saved, or ""."""
        # Tenants can forge the loss of a folder's present node, but not of the one in the backup.
        is_lost = self._existing.isdisjoint(folder.nodes)
        chosen = self._places.get(self._of_saved_folder(saved, folder), "") if is_lost else ""
        return self._restore.request.to_node or chosen

    def add_claim(self, saved: SavedVolume) -> None:
        """Notes that a claim has its data."""
        if data := self._claims.get((self.namespace_for(saved.namespace), saved.claim)):
            self._add(data, self.node_for_claim(saved))

    def add_folder(self, saved: SavedVolume, folder: HostFolder, plan: FolderPlan) -> None:
        """Notes that a folder has its data."""
        self._plans[saved] = plan
        self._add(self._of_saved_folder(saved, folder), plan.target.nodes[0])

    def _add(self, data: NodeData, node: str) -> None:
        if data in self._restored:
            return
        self._restored.add(data)
        self._places[data] = node
        was_private = data.node not in self._existing and data.node not in self._were_public
        is_exposed = any(each.metadata.name == node and is_public(each) for each in self.nodes)
        if was_private and is_exposed and not self._restore.request.to_node:
            self._restore.reporter.warn(
                f"Warning: {data.claim or data.path} in namespace {data.namespace} was on a private node, "
                f"and is on the public node {node} now: no private node suits its pods"
            )

    def _move_of(self, obj: SavedObject) -> Move | None:
        return folder_plan.plan_move(
            folder_plan.pod_of(obj),
            self._places,
            self._existing,
            restored=self._restored,
            in_backup=self._in_backup,
            allows_empty=self._restore.request.allow_empty,
        )

    def relocate(self, objects: Sequence[SavedObject], *, only_restored: bool = False) -> None:
        """Changes objects in memory, so that they find their data, and reports the workloads that cannot."""
        plans = list(self._plans.values())
        for obj in objects:
            move = None if _has_ended(obj) else self._move_of(obj)
            if move is None or (only_restored and self._restored.isdisjoint(move.data)):
                continue
            if not obj.metadata.ownerReferences:
                self._report(obj, move)
            if move.is_possible:
                plans += folder_plan.move(obj, move.node, self._existing)
                self._unsaved[obj.metadata.namespace] += (FolderRecord(move.node, it) for it in move.unsaved)
        for obj in objects:
            for plan in plans:
                if plan.target.namespace == obj.metadata.namespace:
                    folder_plan.relocate(obj, plan)

    def _report(self, obj: SavedObject, move: Move) -> None:
        name = _title(obj)
        if move.is_possible:
            if move.unsaved:
                paths = ", ".join(move.unsaved)
                self._restore.reporter.warn(
                    f"Warning: the backup lacks {paths}: {name} gets what node {move.node} has there"
                )
            return
        uses_setting = self._restore.request.uses_setting
        command = "orchestra backup restore" if uses_setting else "orchestra snapshot restore-volumes BACKUP"
        if move.awaited:
            todo = f"it also needs {', '.join(move.awaited)}, which `{command}` restores"
        elif move.node:
            todo = (
                f"the backup lacks {', '.join(move.unsaved)}. Put that on node {move.node}, unless it may be "
                f"empty, and run `{command} --allow-empty`"
            )
        else:
            todo = f"no ready node can run its pods. Name one with `{command} --to NODE`"
        self._restore.reporter.warn(f"Warning: {name} still waits for a lost node: {todo}")

    async def move_workloads(self, *, only_restored: bool) -> None:
        """Moves the cluster's workloads from lost nodes to their restored data."""
        kinds: tuple[Kind, ...] = (*WORKLOAD_KINDS, CONFIG_MAP)
        # With --to-namespace, the objects there that mount the original path are left alone.
        self._plans = {saved: plan for saved, plan in self._plans.items() if plan.lost_nodes}
        old = [each for kind in kinds for each in await _list(self._restore.client, kind)]
        new = copy.deepcopy(old)
        self.relocate(new, only_restored=only_restored)
        changed = [after for before, after in zip(old, new, strict=True) if after != before]
        await self.release_unsaved()
        for obj in changed:
            await self._replace(obj)
            if nodes := named_nodes(pod_spec_of(obj)):
                self._restore.reporter.print_line(f"{_title(obj)} moves to node {min(nodes)}")
        await self._delete_stranded_pods({each.metadata.namespace for each in changed})

    async def release_unsaved(self) -> None:
        """Lets the workloads that `relocate` has moved start without the paths that the backup lacks."""
        for namespace, places in self._unsaved.items():
            await release_folders(self._restore.client, namespace, partial(_if_recorded, places))

    async def _replace(self, obj: ApiObject) -> None:
        client = self._restore.client
        metadata = obj.metadata
        if not isinstance(obj, batch.Job):
            # Controllers keep changing the status.
            metadata.ClearField("resourceVersion")
            await client.update(obj)
        elif not metadata.ownerReferences and not _has_ended(obj):
            # A Job's template is immutable.
            await client.delete(JOB, metadata.namespace, metadata.name, uid=metadata.uid)
            created = await client.create(without_assigned_fields(obj, metadata.namespace))
            await restore_managers(self._restore.client, JOB, obj, created)

    async def _delete_stranded_pods(self, changed_namespaces: set[str]) -> None:
        """Deletes the pods that would keep their successors from starting with the restored data."""
        client = self._restore.client
        namespaces = changed_namespaces | {each.namespace for each in self._restored}
        # A controller that has not seen its new template yet creates such a pod again.
        for _ in range(_DELETION_ROUNDS):
            pods = (await client.list(POD, "")).items
            stranded = [
                pod.metadata
                for pod in pods
                if pod.metadata.namespace in namespaces and self._is_in_the_way(pod, changed_namespaces)
            ]
            if not stranded:
                return
            for each in stranded:
                with suppress(NotFound, PreconditionFailed):
                    await client.delete(POD, each.namespace, each.name, uid=each.uid, grace_seconds=0)
            await asyncio.sleep(1)

    def _is_in_the_way(self, pod: core.Pod, changed_namespaces: set[str]) -> bool:
        if not pod.metadata.ownerReferences or (pod.spec.nodeName and pod.spec.nodeName in self._existing):
            return False
        move = self._move_of(pod)
        if move is None or move.awaited:
            return False
        has_moved = move.is_possible and pod.metadata.namespace in changed_namespaces
        if not pod.spec.nodeName:
            return has_moved
        # A pinned pod outlasts its Node, to protect data that is now a separate copy. Others expire.
        return is_pinned(pod) and (has_moved or not self._restored.isdisjoint(move.data))


def _if_recorded(places: list[FolderRecord], records: list[FolderRecord]) -> list[FolderRecord]:
    return places if records else []


def _title(obj: SavedObject) -> str:
    return f"{kind_of(obj).singular} {obj.metadata.namespace}/{obj.metadata.name}"


def _has_ended(obj: SavedObject) -> bool:
    if isinstance(obj, core.Pod):
        return obj.status.phase in FINISHED
    return isinstance(obj, batch.Job) and finished_condition(obj) is not None
