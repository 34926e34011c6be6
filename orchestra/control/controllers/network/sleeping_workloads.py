"""The workloads that may sleep, and the Services that lead to them."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import field
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.records import dataclass
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.plans.endpoint_slices import keeps_slices
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.control.controllers.plans.pods import is_deleting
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
from orchestra.objects.validation.workload.scale_to_zero import SLEEPING_KINDS, parse_idle_ns
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, waking_replicas
from orchestra.pb import core
from orchestra.store.informer import Informer, Informers


@dataclass(slots=True)
class Sleeper:
    """A workload that sleeps or may do so."""

    kind: Kind
    workload: ScalableObject
    # The Services that select its template, by name, and whether each has an address.
    services: dict[str, bool] = field(default_factory=dict)
    # A connection waits for it, and the controller has not yet dealt with that.
    is_wanted: bool = False
    # Its pods still run, but their endpoints are withdrawn, so that new connections are held.
    is_dozing: bool = False


def idle_ns_of(kind: Kind, workload: ScalableObject) -> int:
    """The idle time after which a workload is to sleep, or 0 if it is not to."""
    text = workload.metadata.annotations.get(SLEEP_AFTER)
    # A Deployment copies its annotations to its ReplicaSets.
    if text is None or (kind in (REPLICA_SET, REPLICATION_CONTROLLER) and controller_of(workload.metadata)):
        return 0
    # Earlier versions have stored any text.
    with suppress(ValueError):
        return max(0, parse_idle_ns(text))
    return 0


def _selects(service: core.Service, labels: Mapping[str, str]) -> bool:
    return keeps_slices(service) and all(labels.get(k) == v for k, v in service.spec.selector.items())


class Sleepers:
    """An index that follows the caches. The controllers of endpoints and of sleep share it.

    Bound: one entry for each such workload, and for each of its Services.
    """

    def __init__(self, informers: Informers, queue: WorkQueue[str]) -> None:
        # The uids of the workloads that the controller has to look at.
        self.queue = queue
        self.by_uid: dict[str, Sleeper] = {}
        # It is set when the cluster first has a sleeper.
        self.used = asyncio.Event()
        # It is called with each Service whose slices have to change because of a sleeper.
        self.on_service: Callable[[Key], None] = lambda key: None
        self._by_namespace: dict[str, dict[str, Sleeper]] = {}
        self._by_service: dict[Key, dict[str, Sleeper]] = {}
        self._services = informers.of(SERVICE)
        self._sets = informers.of(REPLICA_SET)
        self._pods = informers.of(POD)
        self.informers: tuple[Informer, ...] = (self._services, *map(informers.of, SLEEPING_KINDS))
        self._services.subscribe(self._service_changed)
        for kind in SLEEPING_KINDS:
            informers.of(kind).subscribe(partial(self._workload_changed, kind))

    def behind(self, service: Key) -> Iterable[Sleeper]:
        """The sleepers whose templates a Service selects."""
        return self._by_service.get(service, {}).values()

    def of_pod(self, pod: ApiObject) -> Sleeper | None:
        """The sleeper that controls a pod, itself or through a ReplicaSet."""
        owner = controller_of(pod.metadata) if self.by_uid else None
        if owner is not None and owner.uid not in self.by_uid and owner.kind == REPLICA_SET.kind:
            found = self._sets.get(pod.metadata.namespace, owner.name)
            owner = None if found is None else controller_of(found.metadata)
        return None if owner is None else self.by_uid.get(owner.uid)

    def is_withdrawn(self, pod: core.Pod) -> bool:
        """Whether a pod must get no new connection, because it is a sleeper's and stops or is about to."""
        sleeper = self.of_pod(pod)
        if sleeper is None:
            return False
        return sleeper.is_dozing or is_deleting(pod) or bool(waking_replicas(sleeper.workload))

    def event_subject(self, obj: ApiObject) -> str:
        """The limits that an event about an object counts against, if it belongs to a sleeper, or "".

        Each cycle makes new pods, whose events would pile up, and those of the workload would hide warnings.
        """
        kind = kind_of(obj)
        metadata = obj.metadata
        if not self.by_uid or kind not in (POD, *SLEEPING_KINDS):
            return ""
        pod = self._pods.get(metadata.namespace, metadata.name) if kind is POD else None
        sleeper = self.by_uid.get(metadata.uid) or self.of_pod(obj if pod is None else pod)
        return "" if sleeper is None else f"{sleeper.workload.metadata.uid}/{kind.plural}"

    def want(self, used: str) -> None:
        """Notes a use of the Service NAMESPACE/NAME, or of the workload with this uid."""
        namespace, _, name = used.partition("/")
        for sleeper in (self.by_uid[used],) if used in self.by_uid else self.behind((namespace, name)):
            sleeper.is_wanted = True
            self.queue.add(sleeper.workload.metadata.uid)

    def set_dozing(self, sleeper: Sleeper, is_dozing: bool) -> None:
        """Withdraws the endpoints of a sleeper's pods, or restores them."""
        if sleeper.is_dozing != is_dozing:
            sleeper.is_dozing = is_dozing
            self._touch_services(sleeper)

    def _touch_services(self, sleeper: Sleeper) -> None:
        for name in sleeper.services:
            self.on_service((sleeper.workload.metadata.namespace, name))

    def _workload_changed(self, kind: Kind, old: ScalableObject | None, new: ScalableObject | None) -> None:
        may_sleep = (
            new is not None
            and (waking_replicas(new) or (new.spec.replicas and idle_ns_of(kind, new)))
            and not new.metadata.HasField("deletionTimestamp")
        )
        sleeper = None if old is None else self.by_uid.get(old.metadata.uid)
        if new is not None and may_sleep:
            self._keep(sleeper or Sleeper(kind, new), new)
        elif sleeper is not None:
            self._drop(sleeper)

    def _keep(self, sleeper: Sleeper, new: ScalableObject) -> None:
        old = sleeper.workload
        uid = new.metadata.uid
        namespace = new.metadata.namespace
        sleeper.workload = new
        labels = new.spec.template.metadata.labels
        if uid not in self.by_uid or labels != old.spec.template.metadata.labels:
            self.by_uid[uid] = self._by_namespace.setdefault(namespace, {})[uid] = sleeper
            for service in self._services.list(namespace):
                self._link(sleeper, service, _selects(service, labels))
        if waking_replicas(old) != waking_replicas(new):
            self._touch_services(sleeper)
        self.queue.add(uid)
        self.used.set()

    def _drop(self, sleeper: Sleeper) -> None:
        uid = sleeper.workload.metadata.uid
        namespace = sleeper.workload.metadata.namespace
        for name in tuple(sleeper.services):
            self._unlink(sleeper, (namespace, name))
        del self.by_uid[uid], self._by_namespace[namespace][uid]
        if not self._by_namespace[namespace]:
            del self._by_namespace[namespace]
        self.queue.add(uid)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if new is None and old is not None:
            for sleeper in tuple(self.behind(key_of(old))):
                self._unlink(sleeper, key_of(old))
        elif new is not None and (old is None or old.spec != new.spec):
            for sleeper in self._by_namespace.get(new.metadata.namespace, {}).values():
                self._link(sleeper, new, _selects(new, sleeper.workload.spec.template.metadata.labels))

    def _link(self, sleeper: Sleeper, service: core.Service, is_selected: bool) -> None:
        key = key_of(service)
        has_address = service.spec.clusterIP != "None"
        if not is_selected:
            self._unlink(sleeper, key)
        elif sleeper.services.get(key[1]) != has_address:
            sleeper.services[key[1]] = has_address
            self._by_service.setdefault(key, {})[sleeper.workload.metadata.uid] = sleeper
            self._link_changed(sleeper, key)

    def _unlink(self, sleeper: Sleeper, key: Key) -> None:
        if sleeper.services.pop(key[1], None) is not None:
            del self._by_service[key][sleeper.workload.metadata.uid]
            if not self._by_service[key]:
                del self._by_service[key]
            self._link_changed(sleeper, key)

    def _link_changed(self, sleeper: Sleeper, key: Key) -> None:
        self.on_service(key)
        self.queue.add(sleeper.workload.metadata.uid)
