"""Changes the records of host folders, and looks them and the pods' uses of them up in the informers."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.apiserver import ObjectStore, authors
from orchestra.base.errors import NotFound
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects.kinds import CONFIG_MAP, JOB, REPLICA_SET, REPLICATION_CONTROLLER, Kind
from orchestra.objects.pods.references import needs_folder_records
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.missing_data import DATA_MISSING
from orchestra.objects.problems.problem import Problem
from orchestra.objects.volumes import folder_uses
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord, read_records
from orchestra.objects.volumes.folder_uses import FolderUse
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import apps, batch, core, meta, storage

if TYPE_CHECKING:
    from orchestra.informers import Informers

_WITH_RECORDS: Final = "folder-records"
_LACKING: Final = "data-missing"
# During a rollout, a ReplicaSet has only some of its Deployment's replicas.
_DESIRED_REPLICAS: Final = "deployment.kubernetes.io/desired-replicas"


async def change_records(
    objects: ObjectStore, namespace: str, change: Callable[[core.ConfigMap], bool | None]
) -> None:
    """Like `ObjectStore.mutate` for a namespace's records, which need not exist yet. Raises: ApiError."""
    # A policy for users' ConfigMaps, such as a required label, must not leave the data unguarded.
    with authors.writing_as(authors.EXEMPT):
        try:
            await objects.mutate(CONFIG_MAP, namespace, RECORDS, change)
        except NotFound:
            created = core.ConfigMap(metadata=meta.ObjectMeta(namespace=namespace, name=RECORDS))
            if change(created) is not False:
                await objects.create(created)


class FolderCaches(VolumeCaches):
    def __init__(self, informers: "Informers") -> None:
        super().__init__(informers)
        self.config_maps = informers.of(CONFIG_MAP)
        self.config_maps.add_index(_WITH_RECORDS, lambda it: [RECORDS] if it.metadata.name == RECORDS else [])
        self.claims.add_index(
            _LACKING, lambda it: [_LACKING] if DATA_MISSING in it.metadata.annotations else []
        )
        owners: tuple[Kind, ...] = (JOB, REPLICA_SET, REPLICATION_CONTROLLER)
        self._owners = {kind.kind: informers.of(kind) for kind in owners}

    def records(self, namespace: str) -> list[FolderRecord]:
        return read_records(self.config_maps.get(namespace, RECORDS))

    def namespaces_with_records(self) -> list[str]:
        return sorted(each.metadata.namespace for each in self.config_maps.by_index(_WITH_RECORDS, RECORDS))

    def missing_data_problems(self) -> Iterator[Problem]:
        """Yields the claims and folders that lack their data. A folder's subject is only its namespace."""
        for claim in self.claims.by_index(_LACKING, _LACKING):
            if problem := missing_data.of_claim(claim):
                yield replace(problem, subject=ObjectName.of(claim))
        for namespace in self.namespaces_with_records():
            for record in self.records(namespace):
                if record.missing:
                    subject = ObjectName(namespace, record.claim, record.claim and self.claims.kind.kind)
                    users = frozenset(map(ObjectName.of, self._pods_with(namespace, record)))
                    yield replace(missing_data.of_folder(namespace, record), subject=subject, affects=users)

    def _pods_with(self, namespace: str, record: FolderRecord) -> Iterator[core.Pod]:
        for pod in self.pods.list(namespace):
            if needs_folder_records(pod) and any(use.identity in record.uses for use in self.uses_of(pod)):
                yield pod

    def uses_of(self, pod: core.Pod) -> list[FolderUse]:
        return folder_uses.uses_of(pod, partial(self._volume_of_name, pod.metadata.namespace))

    def _volume_of_name(self, namespace: str, name: str) -> storage.PersistentVolume | None:
        claim = self.claims.get(namespace, name)
        return None if claim is None else self.volume_of(claim)

    def has_folder_on_each_node(self, pod: core.Pod, use: FolderUse) -> bool:
        """Whether a use is that of interchangeable replicas, which have no one place for their data."""
        if use.claim or folder_uses.is_compose(pod):
            return False
        for owner in pod.metadata.ownerReferences:
            informer = self._owners.get(owner.kind)
            workload = None if informer is None else informer.get(pod.metadata.namespace, owner.name)
            if isinstance(workload, batch.Job):
                return workload.spec.parallelism > 1
            if isinstance(workload, apps.ReplicaSet | core.ReplicationController):
                desired = workload.metadata.annotations.get(_DESIRED_REPLICAS, "1")
                return workload.spec.replicas > 1 or desired not in ("0", "1")
        return False

    def nodes_with_data(self, pod: core.Pod) -> set[str]:
        """Returns the nodes on which a pod's workload has left data in host folders."""
        records = self.records(pod.metadata.namespace) if needs_folder_records(pod) else []
        if not records:
            return set()
        uses = [each for each in self.uses_of(pod) if not self.has_folder_on_each_node(pod, each)]
        identities = {each.identity for each in uses}
        return {
            each.node
            for each in records
            if each.file_count and not each.former_node and not identities.isdisjoint(each.uses)
        }
