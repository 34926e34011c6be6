"""Indexes the health of every pod, application, node and volume claim, for the overview.

The index is kept current from the informers while the overview has viewers. An "entry" is one item of the
overview: a node with its pods, an application with its pods, or a PersistentVolumeClaim.

A pod update evaluates only that pod, and marks its node and its application as changed. Those entries are
evaluated when the overview is next published, so the cost of an update does not grow with the cluster.
"""

import asyncio
import heapq
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import takewhile
from typing import Any, Final, NamedTuple, TypeVar

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.addresses import Addresses, GatewayUrlLookup, no_urls
from orchestra.features.diagnosis.control.health import Health
from orchestra.features.diagnosis.model.guard import CheckGuard
from orchestra.informers import BY_CONTROLLER, Informers, Key
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.pods.resources import pod_amounts
from orchestra.objects.workloads.applications import ObjectName, application_of_pod, parent_workload
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import core, storage
from orchestra.pb import insight_v1_pb2 as pb

K = TypeVar("K")

_SYSTEM_NAMESPACE: Final = "kube-system"


class PodRow(NamedTuple):
    """The fields of one pod that the overview needs."""

    health: Health
    node: str
    application: ObjectName
    # The value of the pod's revision hash label, or "".
    revision: str
    # The pod's requests. Both are 0 once it has finished.
    cpu_millis: int
    memory_bytes: int


class IndexEntry:
    """A node or an application with its pods, or a claim, whose `pods` stay empty."""

    __slots__ = ("addresses", "card", "counts", "health", "is_only_unreachable", "pods")

    def __init__(self) -> None:
        self.pods: dict[Key, PodRow] = {}
        # The number of pods by state.
        self.counts: Counter[int] = Counter()
        # None if the entry is not listed: it is not evaluated yet, or its object is gone or is not top-level.
        self.health: Health | None = None
        # Whether an application is BAD only because of a Service or a route.
        self.is_only_unreachable = False
        # Both are caches, which `cards.py` fills on demand and which are dropped after a change.
        self.card: pb.Card | None = None
        self.addresses: Addresses | None = None


# An entry's sort key: (its state is not BAD, it is in kube-system, its name).
SortKey = tuple[bool, bool, ObjectName]


class EntryList:
    """One list of the overview. `evaluate` returns an entry's health, or None if it is not to be listed."""

    def __init__(self, evaluate: Callable[[ObjectName, IndexEntry], Health | None]) -> None:
        self.by_name: dict[ObjectName, IndexEntry] = {}
        # The sorted keys of the listed entries.
        self.order: list[SortKey] = []
        # Increases whenever `order` may have changed.
        self.version = 0
        # The entries that have to be evaluated again.
        self.changed: set[ObjectName] = set()
        # By namespace, the number of entries for each (kind, API group, state). The namespace "" counts all.
        self.counts: dict[str, Counter[tuple[str, str, int]]] = {}
        self._evaluate = evaluate

    def bad(self) -> list[tuple[ObjectName, IndexEntry]]:
        return [(name, self.by_name[name]) for _, _, name in takewhile(lambda key: not key[0], self.order)]

    def touch(self, name: ObjectName) -> IndexEntry:
        """Marks an entry as changed and returns it. A missing entry is created."""
        self.changed.add(name)
        if (entry := self.by_name.get(name)) is None:
            entry = self.by_name[name] = IndexEntry()
        return entry

    def set_pod(self, name: ObjectName, key: Key, row: PodRow | None) -> None:
        """Adds or replaces a pod's row in an entry. With None, it removes the pod."""
        entry = self.touch(name)
        if (old := entry.pods.pop(key, None)) is not None:
            entry.counts[old.health.state] -= 1
        if row is not None:
            entry.pods[key] = row
            entry.counts[row.health.state] += 1

    async def evaluate_changed(self) -> None:
        """Evaluates the entries that have changed so far."""
        changed, self.changed = self.changed, set()
        for name in changed:
            await yield_if_due(for_response=True)
            if (entry := self.by_name.get(name)) is None:
                continue
            old = entry.health
            new = self._evaluate(name, entry)
            entry.health = new
            entry.card = None
            if (old and old.state) != (new and new.state):
                self._update_order(name, old, step=-1)
                self._update_order(name, new, step=1)
            if new is None and not entry.pods:
                del self.by_name[name]

    def _update_order(self, name: ObjectName, entry_health: Health | None, step: int) -> None:
        """Adds an entry to `order` and `counts` (step 1), or removes it (step -1)."""
        if entry_health is None:
            return
        sort_key = entry_health.state != pb.BAD, name.namespace == _SYSTEM_NAMESPACE, name
        if step > 0:
            insort(self.order, sort_key)
        else:
            del self.order[bisect_left(self.order, sort_key)]
        self.version += 1
        _add_to_count(self.counts, name.namespace, (name.kind, name.group, entry_health.state), step)


def _unchecked_row(pod: core.Pod, failure: str) -> PodRow:
    return PodRow(health.unchecked(failure), pod.spec.nodeName, ObjectName.of(pod), "", 0, 0)


def _add_to_count(counts: "dict[str, Counter[K]]", namespace: str, key: K, step: int) -> None:
    """Adds `step` to a count of a namespace, and to the total of all namespaces."""
    for scope in {"", namespace}:
        counted = counts.setdefault(scope, Counter())
        counted[key] += step
        if not counted[key]:
            del counted[key]
        if not counted:
            del counts[scope]


class ClusterIndex:
    """The three lists of the overview, and the counts of pods. It uses about 500 bytes of memory per pod."""

    def __init__(self, informers: Informers, clock: Clock) -> None:
        self.guard = CheckGuard()
        self.informers = informers
        self.find = informers.find
        self._clock = clock
        self.nodes = EntryList(partial(self._evaluate, "a node", self._evaluate_node))
        self.applications = EntryList(partial(self._evaluate, "an application", self._evaluate_application))
        self.claims = EntryList(partial(self._evaluate, "a claim", self._evaluate_claim))
        self._lists = self.nodes, self.applications, self.claims
        # By namespace, the number of pods in each state. The namespace "" counts all.
        self.pod_counts: dict[str, Counter[int]] = {}
        # Set at each change.
        self.changed = asyncio.Event()
        # Increases with each `refresh` after a change.
        self.version = 0
        self._is_outdated = True
        self._refreshing = asyncio.Lock()
        # The pods with a container that was killed for its memory in its current or its previous run.
        self.oom_killed: set[Key] = set()
        self._rows: dict[Key, PodRow] = {}
        self._unreachable: frozenset[ObjectName] = frozenset()
        # A heap of (wall time in ns, name) for the pods and applications whose health changes with time.
        # Items may be stale.
        self._due: list[tuple[int, ObjectName]] = []
        # The namespaces whose applications have outdated addresses. The namespace "" stands for all.
        self._outdated_namespaces: set[str] = set()
        # The default finds none. The publisher replaces it when it watches Gateways.
        self.gateway_urls: GatewayUrlLookup = no_urls

    async def follow(self, stack: ExitStack) -> None:
        """Indexes the objects of the informers, and subscribes to their changes until `stack` closes."""
        handlers: dict[Kind, Callable[[Any, Any, Any], None]] = {
            kinds.NODE: self._node_changed,
            **dict.fromkeys(WORKLOADS, self._workload_changed),
            kinds.POD: self._pod_changed,
            kinds.PERSISTENT_VOLUME_CLAIM: self._claim_changed,
            kinds.PERSISTENT_VOLUME: self._volume_changed,
            kinds.SERVICE: self._service_or_ingress_changed,
            kinds.INGRESS: self._service_or_ingress_changed,
        }
        for kind, handler in handlers.items():
            await self.informers.of(kind).synced.wait()
            stack.callback(
                await self.informers.of(kind).subscribe_time_sliced(partial(self._dispatch, handler))
            )

    def clear(self) -> None:
        """Frees the entries now. A reference cycle would keep them until Python's next garbage collection."""
        self._rows = {}
        self._due = []
        self.gateway_urls = no_urls
        for entries in self._lists:
            entries.by_name = {}
            entries.order = []

    def _dispatch(
        self,
        handler: Callable[[Any, Any, Any], None],
        old: Any,
        new: Any,
    ) -> None:
        """Calls `handler(obj, old, new)`, where `obj` is `new`, or `old` if the object was deleted."""
        obj = old if new is None else new
        # A later change does not make up for a lost one, so the failure stays until the index is rebuilt.
        name = "the changes of objects"
        if failure := self.guard.attempt(name, lambda: handler(obj, old, new), str):
            self.guard.failures[name] = failure
        self._mark_changed()

    def _mark_changed(self) -> None:
        self._is_outdated = True
        self.changed.set()

    def _evaluate(
        self,
        check: str,
        evaluate: Callable[[ObjectName, IndexEntry], Health | None],
        name: ObjectName,
        entry: IndexEntry,
    ) -> Health | None:
        return self.guard.attempt(check, lambda: evaluate(name, entry), health.unchecked)

    async def refresh(self) -> None:
        """Brings the health of all entries up to date."""
        async with self._refreshing:
            now_ns = self._clock.wall_ns()
            if self._is_outdated or (self._due and self._due[0][0] <= now_ns):
                self._is_outdated = False
                await self._refresh(now_ns)
                self.version += 1

    async def _refresh(self, now_ns: int) -> None:
        while self._due and self._due[0][0] <= now_ns:
            await yield_if_due(for_response=True)
            _, name = heapq.heappop(self._due)
            if name.workload is not None:
                self.applications.touch(name)
            elif (pod := self.find(kinds.POD, name.namespace, name.name)) is not None:
                self._pod_changed(pod, old=pod, new=pod)
        outdated, self._outdated_namespaces = self._outdated_namespaces, set()
        if outdated:
            for name, entry in self.applications.by_name.items():
                if entry.addresses is not None and not outdated.isdisjoint(("", name.namespace)):
                    entry.addresses = entry.card = None
        for entries in self._lists:
            await entries.evaluate_changed()

    def _pod_changed(self, pod: core.Pod, old: core.Pod | None, new: core.Pod | None) -> None:
        key = pod.metadata.namespace, pod.metadata.name
        if new is not None and health.last_oom_kill(new):
            self.oom_killed.add(key)
        else:
            self.oom_killed.discard(key)
        before = self._rows.get(key)
        row = None
        if new is not None:
            row = self.guard.attempt("a pod", lambda: self._row_of(pod), partial(_unchecked_row, pod))
        # An application's Services are found by matching their selectors against its pod template's labels.
        # If it is not a built-in workload, the labels of one of its pods are used instead.
        uses_pod_labels = row is not None and row.application.workload is None
        if uses_pod_labels and old is not None and old.metadata.labels != pod.metadata.labels:
            self.invalidate_addresses(pod.metadata.namespace)
        if row == before:
            return
        if before is not None:
            self._set_row(key, before, is_present=False)
        if row is not None:
            self._set_row(key, row, is_present=True)
            if row.health.due_ns and (before is None or before.health.due_ns != row.health.due_ns):
                heapq.heappush(self._due, (row.health.due_ns, ObjectName.of(pod)))

    def _row_of(self, pod: core.Pod) -> PodRow:
        pod_health = health.of_pod(pod, self._clock.wall_ns())
        application = application_of_pod(pod, self.find)
        existing = self.applications.by_name.get(application)
        if existing is not None and existing.pods:
            # All pods of an application share one name object in memory.
            application = next(iter(existing.pods.values())).application
        requests = {} if pod_health.state in (pb.IDLE, pb.FAILED) else pod_amounts(pod.spec)
        labels = pod.metadata.labels
        revision = labels.get(HASH_LABEL) or labels.get(REVISION_LABEL, "")
        return PodRow(
            pod_health,
            pod.spec.nodeName,
            application,
            revision,
            requests.get("cpu", 0),
            requests.get("memory", 0),
        )

    def _set_row(self, key: Key, row: PodRow, *, is_present: bool) -> None:
        """Adds a pod's row to its application, its node and the counts, or removes it from them."""
        if is_present:
            self._rows[key] = row
        else:
            del self._rows[key]
        new = row if is_present else None
        self.applications.set_pod(row.application, key, new)
        if row.node and row.health.state not in (pb.IDLE, pb.FAILED):
            self.nodes.set_pod(ObjectName("", row.node, kinds.NODE.kind), key, new)
        _add_to_count(self.pod_counts, key[0], row.health.state, 1 if is_present else -1)

    def _workload_changed(self, obj: ApiObject, old: ApiObject | None, new: ApiObject | None) -> None:
        parents = [parent_workload(each) for each in (old, new) if each is not None]
        for name in (ObjectName.of(obj), *filter(None, parents)):
            entry = self.applications.touch(name)
        if old is None or new is None or old.metadata.generation != new.metadata.generation:
            # `entry` is now the parent's if there is a parent, and else the workload's own. Its pod
            # template's labels may have changed, and with them the Services that select it.
            entry.addresses = None
        if any(parents) and (old is None or new is None or parents[0] != parents[1]):
            # The workload's pods may belong to another application now.
            for pod in self.informers.of(kinds.POD).by_index(BY_CONTROLLER, obj.metadata.uid):
                if (pod.metadata.namespace, pod.metadata.name) in self._rows:
                    self._pod_changed(pod, old=pod, new=pod)

    def _node_changed(self, node: core.Node, old: object, new: object) -> None:
        self.nodes.touch(ObjectName.of(node))
        if old is None or new is None:
            # A claim's card leaves out the copies on deleted nodes.
            self.claims.changed.update(self.claims.by_name)

    def _claim_changed(self, claim: ApiObject, old: object, new: object) -> None:
        self.claims.touch(ObjectName.of(claim))

    def _volume_changed(self, volume: storage.PersistentVolume, old: object, new: object) -> None:
        claim = volume.spec.claimRef
        self.claims.touch(ObjectName(claim.namespace, claim.name, kinds.PERSISTENT_VOLUME_CLAIM.kind))

    def _service_or_ingress_changed(self, obj: ApiObject, old: object, new: object) -> None:
        self.invalidate_addresses(obj.metadata.namespace)

    def invalidate_addresses(self, namespace: str) -> None:
        """Invalidates the addresses of a namespace's applications, or with "" those of all namespaces."""
        self._outdated_namespaces.add(namespace)
        self._mark_changed()

    def _evaluate_node(self, name: ObjectName, entry: IndexEntry) -> Health | None:
        node = self.find(kinds.NODE, "", name.name)
        return None if node is None else health.of_node(node)

    def set_unreachable(self, applications: frozenset[ObjectName]) -> None:
        """Replaces the set of applications whose Services cannot answer."""
        for name in applications ^ self._unreachable:
            self.applications.touch(name)
            self._mark_changed()
        self._unreachable = applications

    def _evaluate_application(self, name: ObjectName, entry: IndexEntry) -> Health | None:
        own = self._evaluate_by_pods(name, entry)
        entry.is_only_unreachable = (
            own is not None and own.state in (pb.WELL, pb.BUSY) and name in self._unreachable
        )
        if own is None:
            return None
        if own.due_ns and (entry.health is None or entry.health.due_ns != own.due_ns):
            heapq.heappush(self._due, (own.due_ns, name))
        return Health(pb.BAD, f"{own.status}, but requests fail") if entry.is_only_unreachable else own

    def _evaluate_by_pods(self, name: ObjectName, entry: IndexEntry) -> Health | None:
        kind = name.workload
        obj = None if kind is None else self.find(kind, name.namespace, name.name)
        if obj is not None:
            if parent_workload(obj) is not None:
                # It is shown as a part of its Deployment or CronJob.
                return None
            # Among the built-in workloads, only a CronJob has Jobs.
            jobs = self.informers.of(kinds.JOB).by_index(BY_CONTROLLER, obj.metadata.uid)
            return health.of_workload(obj, entry.counts, self._clock.wall_ns(), jobs)
        if not entry.pods:
            return None
        row = entry.pods.get((name.namespace, name.name))
        if row is None or len(entry.pods) > 1 or (name.group, name.kind) != ("", kinds.POD.kind):
            # For example, these are the pods of a custom resource.
            return health.of_pods(entry.counts)
        # The application is a single pod without a controller. Nothing replaces it, so its failure is a
        # problem.
        return Health(pb.BAD if row.health.state == pb.FAILED else row.health.state, row.health.status)

    def volume_of(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolume | None:
        """Returns the volume that is bound to a claim."""
        return self.find(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)

    def _evaluate_claim(self, name: ObjectName, entry: IndexEntry) -> Health | None:
        claim = self.find(kinds.PERSISTENT_VOLUME_CLAIM, name.namespace, name.name)
        return None if claim is None else health.of_claim(claim, self.volume_of(claim))
