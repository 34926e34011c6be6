"""Tells claims and host folders that lack their data how to get it back, and ends the wait when it may end.

Nodes find out that data is missing, and keep its pods from starting. A key with a name is that of a claim,
and one without stands for the folders of a namespace, whose records it also keeps whole and few.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    WhyUnplaced,
    key_of,
)
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import has_running_container, is_active, is_finished
from orchestra.control.controllers.storage.plans import missing_data as plans
from orchestra.control.controllers.storage.plans.data_placement import NodeData, new_nodes
from orchestra.informers import BY_NODE, Informer, latest
from orchestra.informers.folder_caches import FolderCaches, change_records
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import (
    CRON_JOB,
    NAMESPACE,
    NODE,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    STATEFUL_SET,
    Kind,
)
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.missing_data import DATA_MISSING, START_EMPTY, GoodBackups
from orchestra.objects.volumes import folder_records, matching
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord
from orchestra.objects.volumes.folder_uses import CLAIM_PREFIX, CRON_JOB_PREFIX, FolderUse
from orchestra.objects.volumes.host_paths import host_path_of
from orchestra.objects.volumes.project_paths import title_in_project
from orchestra.pb import core, storage

# While data is missing, no event tells of a change of the backups, or of room on the node that has the data.
_AGAIN: Final = ReconcileResult(requeue_after_ns=10 * NS_PER_SECOND)
# These may have no pod for a long time. ReplicaSets stand for a Deployment and its earlier revisions.
_WORKLOADS: Final[tuple[Kind, ...]] = (REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET, CRON_JOB)


class MissingDataReconciler:
    def __init__(self, context: ControllerContext, backups: GoodBackups, why_unplaced: WhyUnplaced) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._recorder = context.recorder("missing-data")
        self._backups = backups
        self._why_unplaced = why_unplaced
        # The records whose pod was deleted since its former node has become fit. A successor that comes here
        # all the same stays.
        self._sent_back: set[Key] = set()
        # By namespace: the entries of a deleted ConfigMap, until they are back. A standby has them too.
        self._deleted: dict[str, dict[str, str]] = {}
        self._caches = caches = FolderCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self._namespaces = context.informers.of(NAMESPACE)
        self._workloads = [context.informers.of(kind) for kind in _WORKLOADS]
        self.informers: tuple[Informer, ...] = (
            *caches.informers,
            caches.config_maps,
            self._nodes,
            self._namespaces,
            *self._workloads,
        )
        self._namespaces.subscribe(self._namespace_changed)
        caches.claims.subscribe(lambda old, new: self.queue.add(key_of(latest(old, new))))
        caches.volumes.subscribe(lambda old, new: self._enqueue_claim_of(latest(old, new)))
        caches.config_maps.subscribe(self._config_map_changed)
        self._nodes.subscribe(self._node_changed)

    def all_keys(self) -> list[Key]:
        return [*map(key_of, self._caches.claims.list()), *self._folder_keys()]

    def _folder_keys(self) -> list[Key]:
        return [(namespace, "") for namespace in self._caches.namespaces_with_records()]

    def _enqueue_claim_of(self, volume: storage.PersistentVolume) -> None:
        if volume.spec.claimRef.name:
            self.queue.add((volume.spec.claimRef.namespace, volume.spec.claimRef.name))

    def _config_map_changed(self, old: core.ConfigMap | None, new: core.ConfigMap | None) -> None:
        config_map = latest(old, new)
        if config_map.metadata.name != RECORDS:
            return
        namespace = config_map.metadata.namespace
        if new is None and _is_live(self._namespaces.get("", namespace)):
            self._deleted[namespace] = {**self._deleted.get(namespace, {}), **config_map.data}
        elif all(key in config_map.data for key in self._deleted.get(namespace, ())):
            self._deleted.pop(namespace, None)
        self.queue.add((namespace, ""))

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        if not _is_live(new):
            self._deleted.pop(latest(old, new).metadata.name, None)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None:
            for key in self._folder_keys():
                self.queue.add(key)
            for volume in self._caches.volumes.list():
                if volumes.node_of(volume) == latest(old, new).metadata.name:
                    self._enqueue_claim_of(volume)

    async def reconcile(self, key: Key) -> ReconcileResult:
        namespace, name = key
        if not name:
            return await self._reconcile_folders(namespace)
        claim = self._caches.claims.get(*key)
        return DONE if claim is None else await self._reconcile_claim(claim)

    # -- claims ----------------------------------------------------------------------------------------

    async def _reconcile_claim(self, claim: storage.PersistentVolumeClaim) -> ReconcileResult:
        volume = self._caches.volume_of(claim)
        has_node = volume is not None and self._nodes.get("", volumes.node_of(volume)) is not None
        lost = volume if volume is not None and plans.lacks_data(volume, has_node=has_node) else None
        kept = matching.unused_kept_volume(claim, self._caches.volumes_for(matching.claim_key(claim)))
        annotations = claim.metadata.annotations
        text = ""
        if plans.has_deleted_volume(claim) and self._caches.volumes.get("", claim.spec.volumeName) is None:
            text = plans.deleted_volume_text(claim, await self._backups(claim.metadata.namespace))
        elif annotations.get(START_EMPTY) == claim.metadata.uid:
            if not await self._start_empty(claim, lost, kept):
                return _AGAIN
        elif lost is not None:
            backups = await self._backups(claim.metadata.namespace)
            text = plans.lost_volume_text(lost, backups, lambda node: self._nodes.get("", node) is not None)
        elif kept is not None:
            text = plans.kept_volume_text(claim, kept)
        if annotations.get(DATA_MISSING, "") != text or START_EMPTY in annotations:
            await self._annotate(claim, text)
        return _AGAIN if text else DONE

    async def _annotate(self, claim: storage.PersistentVolumeClaim, text: str) -> None:
        def change(stored: storage.PersistentVolumeClaim) -> None:
            annotations = stored.metadata.annotations
            if annotations.get(START_EMPTY) == claim.metadata.annotations.get(START_EMPTY):
                annotations.pop(START_EMPTY, None)
            annotations.pop(DATA_MISSING, None)
            if text:
                annotations[DATA_MISSING] = text

        changed = await self._objects.mutate(
            PERSISTENT_VOLUME_CLAIM, *key_of(claim), change, uid=claim.metadata.uid
        )
        await self._caches.claims.wait_revision(int(changed.metadata.resourceVersion))
        if problem := missing_data.of_claim(changed):
            self._recorder.record(changed, "Warning", "DataMissing", str(problem))
            for pod in filter(is_active, self._caches.pods_using(matching.claim_key(claim))):
                self._recorder.record(pod, "Warning", "DataMissing", str(problem))

    async def _start_empty(
        self,
        claim: storage.PersistentVolumeClaim,
        lost: storage.PersistentVolume | None,
        kept: storage.PersistentVolume | None,
    ) -> bool:
        """Erases nothing. Returns False if the request has to wait."""
        if kept is not None:
            await self._change_volume(kept, matching.supersede)
        if lost is None:
            return True
        if read_copies(lost).task is not None:
            self._recorder.record(
                claim, "Normal", "DataMissing", "starting empty waits for the volume's task"
            )
            return False
        former = volumes.node_of(lost)
        if missing_data.lacks_class_folder(claim) and self._nodes.get("", former) is not None:
            # The request is dropped, so that it does not take effect when the folder appears.
            self._recorder.record(claim, "Warning", "DataMissing", "starting empty needs the class's folder")
            await self._annotate(claim, claim.metadata.annotations[DATA_MISSING])
            return False
        pods = self._caches.pods_using(matching.claim_key(claim))
        namespace = claim.metadata.namespace
        # The pods' other claims decide where this one may be.
        others = (self._caches.claims.get(namespace, it) for pod in pods for it in volumes.claim_names(pod))
        bound = (self._caches.volume_of(each) for each in others if each is not None)
        data = {
            NodeData(namespace, volumes.node_of(each), each.spec.claimRef.name)
            for each in (lost, *bound)
            if each is not None and volumes.node_of(each)
        }
        node = new_nodes(data, self._nodes.list(), pods)[NodeData(namespace, former, claim.metadata.name)]
        if not node:
            self._recorder.record(claim, "Warning", "DataMissing", "no ready node can run the claim's pods")
            return False
        # These would keep the lost folder. They go first, because no later pass would know of them.
        running = [each for each in pods if each.spec.nodeName == node and has_running_container(each)]
        if why := self._caches.why_pods_must_stay(running):
            self._recorder.record(claim, "Warning", "DataMissing", f"starting empty waits: {why}")
            return False
        for pod in running:
            await unless_gone(self._objects.delete(POD, *key_of(pod), delete_options(pod)))
        await self._change_volume(lost, partial(plans.provide_again, node=node))
        # A pinned pod outlasts its Node, to protect data that the claim has now left.
        for pod in (each for each in pods if each.spec.nodeName == former != node):
            options = delete_options(pod)
            options.gracePeriodSeconds = 0
            await unless_gone(self._objects.delete(POD, *key_of(pod), options))
        return True

    async def _change_volume(
        self, volume: storage.PersistentVolume, change: Callable[[storage.PersistentVolume], None]
    ) -> None:
        # This fails if the cached volume is outdated, as when a restore has just given it data or a new node.
        changed = copy_of(volume)
        change(changed)
        changed = await self._objects.update(changed)
        await self._caches.volumes.wait_revision(int(changed.metadata.resourceVersion))

    # -- host folders ----------------------------------------------------------------------------------

    async def _reconcile_folders(self, namespace: str) -> ReconcileResult:
        if deleted := self._deleted.get(namespace):
            # Only the ConfigMap knows the folders of stopped workloads. Nodes may have reported others since.
            await change_records(self._objects, namespace, lambda it: it.data.update({**deleted, **it.data}))
        records = self._caches.records(namespace)
        if len(records) > plans.UNUSED_RECORDS_MAX:
            await self._forget_unused(namespace, records)
        doubtful = [
            each
            for each in records
            if each.missing or (each.file_count and each.uses and self._nodes.get("", each.node) is None)
        ]
        for record in doubtful:
            await self._reconcile_folder(namespace, record)
        return _AGAIN if doubtful else DONE

    async def _forget_unused(self, namespace: str, records: list[FolderRecord]) -> None:
        pods = [each for each in self._caches.pods.list(namespace) if not is_finished(each)]
        places = {(pod.spec.nodeName, use.path) for pod in pods for use in self._caches.uses_of(pod)}
        templates = (template_of(each) for informer in self._workloads for each in informer.list(namespace))
        specs = [*(each.spec for each in pods), *(each.spec for each in templates if each is not None)]
        wanted = {host_path_of(volume.volumeSource.hostPath) for spec in specs for volume in spec.volumes}
        wanted |= {CLAIM_PREFIX + each.metadata.uid for each in self._caches.claims.list(namespace)}
        forgotten = plans.forgotten_records(records, places, wanted)

        def change(config_map: core.ConfigMap) -> bool:
            current = [it for it in forgotten if folder_records.read_record(config_map, it.key) == it]
            for record in current:
                del config_map.data[record.key]
            return bool(current)

        if forgotten:
            await change_records(self._objects, namespace, change)

    def _waiting_for(self, namespace: str, record: FolderRecord) -> list[tuple[core.Pod, FolderUse]]:
        has_node = self._nodes.get("", record.node) is not None
        if has_node and record.missing == missing_data.NODE_IS_GONE:
            return []
        return [
            (pod, use)
            for pod in self._caches.pods.list(namespace)
            # A pod that is pinned to a deleted node stays there, or its successor finds no node.
            if (is_active(pod) or not has_node) and not is_finished(pod)
            for use in self._caches.uses_of(pod)
            if (pod.spec.nodeName, use.path) == (record.node, record.path)
            or (not has_node and not pod.spec.nodeName and self._needs(pod, use, record))
        ]

    def _needs(self, pod: core.Pod, use: FolderUse, record: FolderRecord) -> bool:
        """Whether a pod would wait for a record's data on any other node."""
        is_lasting = use.identity in record.uses and not record.boot
        return is_lasting and not self._caches.has_folder_on_each_node(pod, use)

    async def _reconcile_folder(self, namespace: str, record: FolderRecord) -> None:
        waiting = self._waiting_for(namespace, record)
        if not waiting:
            # The evidence stays, for the next pod and for backups.
            await self._replace(namespace, record, replace(record, missing="", title="", remedy=""))
        elif record.former_node and all(self._caches.has_folder_on_each_node(*each) for each in waiting):
            await self._replace(
                namespace, record, folder_records.approved(record, folder_records.START_EMPTY)
            )
        else:
            title = record.claim or title_in_project(
                waiting[0][0], record.path, self._caches.config_maps.list(namespace)
            )
            has_node = self._nodes.get("", record.node) is not None
            told = replace(
                record, title=title, missing=record.missing if has_node else missing_data.NODE_IS_GONE
            )
            told = replace(told, remedy=plans.folder_remedy(namespace, told, await self._backups(namespace)))
            await self._replace(namespace, record, told)
            for pod, _ in waiting:
                if not has_node and told != record:
                    self._recorder.record(
                        pod, "Warning", "DataMissing", str(missing_data.of_folder(namespace, told))
                    )
            await self._send_back([pod for pod, use in waiting if _gets_successor(pod, use)], record)

    async def _replace(self, namespace: str, old: FolderRecord, new: FolderRecord) -> None:
        def change(config_map: core.ConfigMap) -> bool:
            is_current = folder_records.read_record(config_map, old.key) == old
            folder_records.put(config_map, new)
            return is_current

        if new != old:
            await change_records(self._objects, namespace, change)

    async def _send_back(self, pods: list[core.Pod], record: FolderRecord) -> None:
        """Deletes waiting pods if the node that has their data can run a successor."""
        node = self._nodes.get("", record.former_node)
        # Another workload may use the same path here.
        pods = [each for each in pods if record.former_node in self._caches.nodes_with_data(each)]
        if node is None or record.former_node == record.node or not pods:
            return
        key = pods[0].metadata.namespace, record.key
        present = self._caches.pods.by_index(BY_NODE, record.former_node)
        if not is_ready(node) or self._why_unplaced(pods[:1], node, present):
            self._sent_back.discard(key)
        elif key not in self._sent_back:
            why = f"The pod is deleted, because node {record.former_node} has its data, and can run it again"
            for pod in pods:
                self._recorder.record(pod, "Normal", "DataElsewhere", why)
                await unless_gone(self._objects.delete(POD, *key_of(pod), delete_options(pod)))
            self._sent_back.add(key)


def _is_live(namespace: core.Namespace | None) -> bool:
    return namespace is not None and not namespace.metadata.HasField("deletionTimestamp")


def _gets_successor(pod: core.Pod, use: FolderUse) -> bool:
    # A Job counts the deletion as a failure. For a CronJob, that is better than a run that never ends.
    is_repeated = pod.spec.restartPolicy == "Always" or use.identity.startswith(CRON_JOB_PREFIX)
    return is_repeated and controller_of(pod.metadata) is not None
