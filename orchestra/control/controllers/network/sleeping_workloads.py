"""An index of the workloads that use scale to zero, and of the Services that select them.

With Orchestra's scale to zero (docs/how-to/scale-to-zero.md), an annotated workload *sleeps*, that is, has
zero replicas, once its Services have been idle for a while. The nodes then hold each new connection, and the
workload *wakes*: it gets its replicas back. Just before it sleeps, its endpoints are *withdrawn*: they are
marked as not ready while the pods still run, so that no connection reaches a pod that is about to stop. A
`Key` is a Service's namespace and name.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.plans.endpoint_slices import needs_managed_slices
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.informers import Informer, Informers
from orchestra.objects.kinds import (
    POD,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    SERVICE,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.kinds.families import ScalableObject
from orchestra.objects.validation.workload.scale_to_zero import SCALE_TO_ZERO_KINDS, parse_idle_ns
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, waking_replicas
from orchestra.pb import core


@dataclass(slots=True)
class ScaleToZeroEntry:
    """The index's entry for one workload that sleeps or is annotated to sleep when idle."""

    kind: Kind
    workload: ScalableObject
    # The names of the Services that select its pod template, each mapped to whether it has a cluster IP. The
    # workload is put to sleep only if one has, because a connection to a headless Service cannot wake it.
    services: dict[str, bool] = field(default_factory=dict)
    # Whether `record_use` has recorded a connection or request that the controller has not acted on yet.
    has_pending_use: bool = False
    # Whether its endpoints are withdrawn, because it is about to sleep.
    are_endpoints_withdrawn: bool = False


def idle_ns_of(kind: Kind, workload: ScalableObject) -> int:
    """Returns the idle time after which a workload should sleep, or 0 if it should never sleep."""
    text = workload.metadata.annotations.get(SLEEP_AFTER)
    # A Deployment copies its annotations to its ReplicaSets, which must not sleep on their own.
    if text is None or (kind in (REPLICA_SET, REPLICATION_CONTROLLER) and controller_of(workload.metadata)):
        return 0
    # Earlier releases stored the annotation without validating it.
    with suppress(ValueError):
        return max(0, parse_idle_ns(text))
    return 0


def _selects(service: core.Service, labels: Mapping[str, str]) -> bool:
    return needs_managed_slices(service) and all(labels.get(k) == v for k, v in service.spec.selector.items())


class ScaleToZeroIndex:
    """The workloads that sleep or may sleep. Informer handlers keep it current."""

    def __init__(self, informers: Informers, queue: WorkQueue[str]) -> None:
        # The work queue of the scale-to-zero controller. Its keys are the uids of workloads.
        self.queue = queue
        self.by_uid: dict[str, ScaleToZeroEntry] = {}
        # Set when the first workload is added, and never cleared. The scale-to-zero controller starts then.
        self.has_workloads = asyncio.Event()
        # The EndpointSlice controller sets this. It is called with each Service whose slices may have to
        # change.
        self.on_slices_outdated: Callable[[Key], None] = lambda key: None
        # In both of these, the inner key is the workload's uid.
        self._by_namespace: dict[str, dict[str, ScaleToZeroEntry]] = {}
        self._by_service: dict[Key, dict[str, ScaleToZeroEntry]] = {}
        self._services = informers.of(SERVICE)
        self._replica_sets = informers.of(REPLICA_SET)
        self._pods = informers.of(POD)
        # The informers that fill this index. A controller that reads the index waits until they have synced.
        self.informers: tuple[Informer, ...] = (self._services, *map(informers.of, SCALE_TO_ZERO_KINDS))
        self._services.subscribe(self._service_changed)
        for kind in SCALE_TO_ZERO_KINDS:
            informers.of(kind).subscribe(partial(self._workload_changed, kind))

    def selected_by(self, service: Key) -> Iterable[ScaleToZeroEntry]:
        """Returns the entries of the workloads whose pod templates a Service selects."""
        return self._by_service.get(service, {}).values()

    def owner_of_pod(self, pod: ApiObject) -> ScaleToZeroEntry | None:
        """Returns the entry of the workload that controls a pod, directly or through a ReplicaSet."""
        owner = controller_of(pod.metadata) if self.by_uid else None
        if owner is not None and owner.uid not in self.by_uid and owner.kind == REPLICA_SET.kind:
            replica_set = self._replica_sets.get(pod.metadata.namespace, owner.name)
            owner = None if replica_set is None else controller_of(replica_set.metadata)
        return None if owner is None else self.by_uid.get(owner.uid)

    def is_withdrawn(self, pod: core.Pod) -> bool:
        """Whether a pod of an indexed workload must get no new connection: it is, or will be, stopping."""
        entry = self.owner_of_pod(pod)
        if entry is None:
            return False
        return entry.are_endpoints_withdrawn or is_deleting(pod) or bool(waking_replicas(entry.workload))

    def event_rate_limit_group(self, obj: ApiObject) -> str:
        """Returns the name of a rate limit that Kubernetes Events about `obj` share with other objects.

        Normally each object has its own limit, and the result is "". But each wake creates new pods, and each
        of them would start with an unused limit. So all pods of an indexed workload share the limit
        "UID/pods", where UID is the workload's. Events about the workload object itself count against
        another limit, such as "UID/deployments".
        """
        kind = kind_of(obj)
        metadata = obj.metadata
        if not self.by_uid or kind not in (POD, *SCALE_TO_ZERO_KINDS):
            return ""
        pod = self._pods.get(metadata.namespace, metadata.name) if kind is POD else None
        entry = self.by_uid.get(metadata.uid) or self.owner_of_pod(obj if pod is None else pod)
        return "" if entry is None else f"{entry.workload.metadata.uid}/{kind.plural}"

    def record_use(self, target: str) -> None:
        """Records a connection or request to a Service (`NAMESPACE/NAME`) or to a workload (its uid)."""
        namespace, _, name = target.partition("/")
        entries = (self.by_uid[target],) if target in self.by_uid else self.selected_by((namespace, name))
        for entry in entries:
            entry.has_pending_use = True
            self.queue.add(entry.workload.metadata.uid)

    def set_endpoints_withdrawn(self, entry: ScaleToZeroEntry, are_endpoints_withdrawn: bool) -> None:
        """Withdraws the endpoints of a workload's pods, or restores them."""
        if entry.are_endpoints_withdrawn != are_endpoints_withdrawn:
            entry.are_endpoints_withdrawn = are_endpoints_withdrawn
            self._mark_slices_outdated(entry)

    def _mark_slices_outdated(self, entry: ScaleToZeroEntry) -> None:
        for name in entry.services:
            self.on_slices_outdated((entry.workload.metadata.namespace, name))

    def _workload_changed(self, kind: Kind, old: ScalableObject | None, new: ScalableObject | None) -> None:
        # Zero replicas without `waking_replicas` means that a user, and not the controller, has scaled the
        # workload down. It is left out of the index, so that no connection wakes it.
        may_sleep = (
            new is not None
            and (waking_replicas(new) or (new.spec.replicas and idle_ns_of(kind, new)))
            and not new.metadata.HasField("deletionTimestamp")
        )
        entry = None if old is None else self.by_uid.get(old.metadata.uid)
        if new is not None and may_sleep:
            self._add_or_update(entry or ScaleToZeroEntry(kind, new), new)
        elif entry is not None:
            self._remove(entry)

    def _add_or_update(self, entry: ScaleToZeroEntry, new: ScalableObject) -> None:
        old = entry.workload
        uid = new.metadata.uid
        namespace = new.metadata.namespace
        entry.workload = new
        labels = new.spec.template.metadata.labels
        if uid not in self.by_uid or labels != old.spec.template.metadata.labels:
            self.by_uid[uid] = self._by_namespace.setdefault(namespace, {})[uid] = entry
            for service in self._services.list(namespace):
                self._link(entry, service, _selects(service, labels))
        if waking_replicas(old) != waking_replicas(new):
            self._mark_slices_outdated(entry)
        self.queue.add(uid)
        self.has_workloads.set()

    def _remove(self, entry: ScaleToZeroEntry) -> None:
        uid = entry.workload.metadata.uid
        namespace = entry.workload.metadata.namespace
        for name in tuple(entry.services):
            self._unlink(entry, (namespace, name))
        del self.by_uid[uid], self._by_namespace[namespace][uid]
        if not self._by_namespace[namespace]:
            del self._by_namespace[namespace]
        self.queue.add(uid)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is None and old is not None:
            for entry in tuple(self.selected_by(key_of(old))):
                self._unlink(entry, key_of(old))
        elif new is not None and (old is None or old.spec != new.spec):
            for entry in self._by_namespace.get(new.metadata.namespace, {}).values():
                self._link(entry, new, _selects(new, entry.workload.spec.template.metadata.labels))

    def _link(self, entry: ScaleToZeroEntry, service: core.Service, is_selected: bool) -> None:
        """Adds, updates or removes the link between a workload and a Service."""
        key = key_of(service)
        has_cluster_ip = service.spec.clusterIP != "None"
        if not is_selected:
            self._unlink(entry, key)
        elif entry.services.get(key[1]) != has_cluster_ip:
            entry.services[key[1]] = has_cluster_ip
            self._by_service.setdefault(key, {})[entry.workload.metadata.uid] = entry
            self._link_changed(entry, key)

    def _unlink(self, entry: ScaleToZeroEntry, key: Key) -> None:
        if entry.services.pop(key[1], None) is not None:
            del self._by_service[key][entry.workload.metadata.uid]
            if not self._by_service[key]:
                del self._by_service[key]
            self._link_changed(entry, key)

    def _link_changed(self, entry: ScaleToZeroEntry, key: Key) -> None:
        self.on_slices_outdated(key)
        self.queue.add(entry.workload.metadata.uid)
