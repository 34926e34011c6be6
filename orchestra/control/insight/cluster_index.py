"""Census: every pod, application, node and claim with its state, kept current from the leader's caches.

A change of a pod costs one verdict and marks two groups as changed. Groups are judged again when the overview
is next published, so the cost of a change does not grow with the cluster.
"""

import asyncio
import heapq
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.control.insight import health
from orchestra.control.insight.addresses import Addresses, UrlsOf, no_urls
from orchestra.control.insight.health import Verdict
from orchestra.control.insight.refs import Name, application_of_pod, maker_of
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.pods.resources import pod_amounts
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.objects.workloads.templates import HASH_LABEL
from orchestra.pb import core, storage
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.informer import BY_CONTROLLER, Informers, Key

K = TypeVar("K")

_SYSTEM: Final = "kube-system"


class PodRow(NamedTuple):
    """What the overview needs of one pod."""

    verdict: Verdict
    node: str
    application: Name
    revision: str
    cpu_millis: int
    memory_bytes: int


class Group:
    """A node, an application or a claim, with its pods. It has no verdict while its object is missing."""

    __slots__ = ("addresses", "card", "counts", "pods", "verdict")

    def __init__(self) -> None:
        self.pods: dict[Key, PodRow] = {}
        self.counts: Counter[int] = Counter()
        self.verdict: Verdict | None = None
        # Both are made when somebody looks, and dropped at a change.
        self.card: pb.Card | None = None
        self.addresses: Addresses | None = None


# A group's place in its list: whether it is not BAD, whether it is the cluster's own, and its name.
Rank = tuple[bool, bool, Name]


class Groups:
    """The groups of one list of the overview, in their order."""

    def __init__(self, judge: Callable[[Name, Group], Verdict | None]) -> None:
        self.by_name: dict[Name, Group] = {}
        self.order: list[Rank] = []
        # It grows whenever the order changes.
        self.version = 0
        self.changed: set[Name] = set()
        # The number of groups of each kind, API group and state, by namespace. The entry "" counts all.
        self.counts: dict[str, Counter[tuple[str, str, int]]] = {}
        self._judge = judge

    def touch(self, name: Name) -> Group:
        """Returns a group, and has it judged again."""
        self.changed.add(name)
        if (group := self.by_name.get(name)) is None:
            group = self.by_name[name] = Group()
        return group

    def move_pod(self, name: Name, key: Key, row: PodRow | None) -> None:
        """Puts a pod's row into a group, or takes it out."""
        group = self.touch(name)
        if (old := group.pods.pop(key, None)) is not None:
            group.counts[old.verdict.state] -= 1
        if row is not None:
            group.pods[key] = row
            group.counts[row.verdict.state] += 1

    async def judge(self) -> None:
        """Judges the groups that have changed so far."""
        changed, self.changed = self.changed, set()
        for name in changed:
            await yield_if_due(for_response=True)
            if (group := self.by_name.get(name)) is None:
                continue
            old = group.verdict
            new = self._judge(name, group)
            group.verdict = new
            group.card = None
            if (old and old.state) != (new and new.state):
                self._file(name, old, -1)
                self._file(name, new, 1)
            if new is None and not group.pods:
                del self.by_name[name]

    def _file(self, name: Name, verdict: Verdict | None, step: int) -> None:
        if verdict is None:
            return
        rank = verdict.state != pb.BAD, name.namespace == _SYSTEM, name
        if step > 0:
            insort(self.order, rank)
        else:
            del self.order[bisect_left(self.order, rank)]
        self.version += 1
        _count(self.counts, name.namespace, (name.kind, name.group, verdict.state), step)


def _count(counts: "dict[str, Counter[K]]", namespace: str, key: K, step: int) -> None:
    """Changes a count of a namespace, and that of all namespaces."""
    for scope in {"", namespace}:
        counted = counts.setdefault(scope, Counter())
        counted[key] += step
        if not counted[key]:
            del counted[key]
        if not counted:
            del counts[scope]


class Census:
    """It exists while somebody looks at the overview. Bound: about 500 bytes for each pod."""

    def __init__(self, informers: Informers, clock: Clock) -> None:
        self.informers = informers
        self.find = informers.find
        self._clock = clock
        self.nodes = Groups(self._judge_node)
        self.applications = Groups(self._judge_application)
        self.claims = Groups(self._judge_claim)
        self._lists = self.nodes, self.applications, self.claims
        # The number of pods in each state, by namespace. The entry "" counts all.
        self.pod_counts: dict[str, Counter[int]] = {}
        # It is set at each change, and cleared by `settle`.
        self.changed = asyncio.Event()
        # It grows with each change of a node or a volume, which the doctor's findings are about.
        self.machines_version = 0
        self._rows: dict[Key, PodRow] = {}
        # The pods whose verdicts change with time. An entry may be outdated.
        self._due: list[tuple[int, Key]] = []
        # The namespaces whose addresses are outdated. The entry "" stands for all.
        self._routed: set[str] = set()
        self.gateway_urls: UrlsOf = no_urls

    async def follow(self, stack: ExitStack) -> None:
        """Counts what the caches hold, and follows them until `stack` closes."""
        handlers: dict[Kind, Callable[[Any, Any, Any], None]] = {
            kinds.NODE: self._node_changed,
            **dict.fromkeys(WORKLOADS, self._workload_changed),
            kinds.POD: self._pod_changed,
            kinds.PERSISTENT_VOLUME_CLAIM: self._claim_changed,
            kinds.PERSISTENT_VOLUME: self._volume_changed,
            kinds.SERVICE: self._route_changed,
            kinds.INGRESS: self._route_changed,
        }
        for kind, handler in handlers.items():
            await self.informers.of(kind).synced.wait()
            stack.callback(await self.informers.of(kind).subscribe_in_slices(partial(self._tell, handler)))

    def clear(self) -> None:
        """Frees the memory. It would stay, because the census and its lists refer to each other."""
        self._rows = {}
        self._due = []
        self.gateway_urls = no_urls
        for groups in self._lists:
            groups.by_name = {}
            groups.order = []

    def _tell(
        self,
        handler: Callable[[Any, Any, Any], None],
        old: Any,
        new: Any,
    ) -> None:
        handler(old if new is None else new, old, new)
        self.changed.set()

    async def settle(self) -> bool:
        """Brings all verdicts up to date, and returns whether anything may have changed."""
        now_ns = self._clock.wall_ns()
        has_changed = self.changed.is_set() or bool(self._due and self._due[0][0] <= now_ns)
        self.changed.clear()
        while self._due and self._due[0][0] <= now_ns:
            await yield_if_due(for_response=True)
            if (pod := self.find(kinds.POD, *heapq.heappop(self._due)[1])) is not None:
                self._pod_changed(pod, pod, pod)
        routed, self._routed = self._routed, set()
        for name, group in self.applications.by_name.items() if routed else ():
            if group.addresses is not None and not routed.isdisjoint(("", name.namespace)):
                group.addresses = group.card = None
        for groups in self._lists:
            await groups.judge()
        return has_changed

    def _pod_changed(self, pod: core.Pod, old: core.Pod | None, new: core.Pod | None) -> None:
        key = pod.metadata.namespace, pod.metadata.name
        before = self._rows.get(key)
        row = None if new is None else self._row_of(new)
        if row == before:
            return
        if before is not None:
            self._place(key, before, None)
        if row is not None:
            self._place(key, row, row)
            if row.verdict.due_ns and (before is None or before.verdict.due_ns != row.verdict.due_ns):
                heapq.heappush(self._due, (row.verdict.due_ns, key))

    def _row_of(self, pod: core.Pod) -> PodRow:
        verdict = health.of_pod(pod, self._clock.wall_ns())
        application = application_of_pod(pod, self.find)
        known = self.applications.by_name.get(application)
        if known is not None and known.pods:
            # All pods of an application share one name in memory.
            application = next(iter(known.pods.values())).application
        asked = {} if verdict.state in (pb.IDLE, pb.FAILED) else pod_amounts(pod.spec)
        labels = pod.metadata.labels
        revision = labels.get(HASH_LABEL) or labels.get(REVISION_LABEL, "")
        return PodRow(
            verdict, pod.spec.nodeName, application, revision, asked.get("cpu", 0), asked.get("memory", 0)
        )

    def _place(self, key: Key, where: PodRow, row: PodRow | None) -> None:
        """Adds `row` to the groups and counts of `where`, or with None takes `where` out of them."""
        if row is None:
            del self._rows[key]
        else:
            self._rows[key] = row
        self.applications.move_pod(where.application, key, row)
        if where.node and where.verdict.state not in (pb.IDLE, pb.FAILED):
            self.nodes.move_pod(Name("", where.node, kinds.NODE.kind), key, row)
        _count(self.pod_counts, key[0], where.verdict.state, -1 if row is None else 1)

    def _workload_changed(self, obj: ApiObject, old: ApiObject | None, new: ApiObject | None) -> None:
        makers = [maker_of(each) for each in (old, new) if each is not None]
        for name in (Name.of(obj), *filter(None, makers)):
            group = self.applications.touch(name)
        if old is None or new is None or old.metadata.generation != new.metadata.generation:
            group.addresses = None
        if any(makers) and (old is None or new is None or makers[0] != makers[1]):
            for pod in self.informers.of(kinds.POD).by_index(BY_CONTROLLER, obj.metadata.uid):
                if (pod.metadata.namespace, pod.metadata.name) in self._rows:
                    self._pod_changed(pod, pod, pod)

    def _node_changed(self, node: core.Node, old: object, new: object) -> None:
        self.nodes.touch(Name.of(node))
        self.machines_version += 1

    def _claim_changed(self, claim: ApiObject, old: object, new: object) -> None:
        self.claims.touch(Name.of(claim))

    def _volume_changed(self, volume: storage.PersistentVolume, old: object, new: object) -> None:
        claim = volume.spec.claimRef
        self.claims.touch(Name(claim.namespace, claim.name, kinds.PERSISTENT_VOLUME_CLAIM.kind))
        self.machines_version += 1

    def _route_changed(self, obj: ApiObject, old: object, new: object) -> None:
        self.outdate_addresses(obj.metadata.namespace)

    def outdate_addresses(self, namespace: str) -> None:
        """Has the addresses of a namespace's applications found again, or with "" those of all."""
        self._routed.add(namespace)
        self.changed.set()

    def _judge_node(self, name: Name, group: Group) -> Verdict | None:
        node = self.find(kinds.NODE, "", name.name)
        return None if node is None else health.of_node(node)

    def _judge_application(self, name: Name, group: Group) -> Verdict | None:
        kind = name.workload
        if kind is not None and (obj := self.find(kind, name.namespace, name.name)) is not None:
            if maker_of(obj) is not None:
                return None
            made = self.informers.of(kinds.JOB).by_index(BY_CONTROLLER, obj.metadata.uid)
            return health.of_workload(obj, group.counts, made)
        if not group.pods:
            return None
        row = group.pods.get(name[:2])
        if row is None or len(group.pods) > 1 or (name.group, name.kind) != ("", kinds.POD.kind):
            return health.of_pods(group.counts)
        return Verdict(pb.BAD if row.verdict.state == pb.FAILED else row.verdict.state, row.verdict.status)

    def volume_of(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolume | None:
        """Returns the volume that is bound to a claim."""
        return self.find(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)

    def _judge_claim(self, name: Name, group: Group) -> Verdict | None:
        claim = self.find(kinds.PERSISTENT_VOLUME_CLAIM, name.namespace, name.name)
        return None if claim is None else health.of_claim(claim, self.volume_of(claim))
