"""Decides when an agent may stop a pod that is being deleted: once no agent routes new connections to it.

Pure bookkeeping. `version` counts changes of EndpointSlices; each agent reports the version that it has
applied. A pod is drained when no slice lists it as ready and every connected agent has applied the version in
which it was unlisted, or after WAIT_NS_MAX and the delay of a large cluster.

The last pods of a Service get connections even while they terminate. Those that are being replaced stay
listed until the Service has a ready endpoint again, so that they are not stopped in the middle of a request.
"""

import heapq
from collections import Counter, OrderedDict
from collections.abc import Iterable, Set
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import discovery

WAIT_NS_MAX: Final = 2 * NS_PER_SECOND
# Unlisted pods whose version is remembered.
UNLISTED_MAX: Final = 16_384


@dataclass(slots=True)
class _Drain:
    """One pod that is being deleted; until_deadline and slice_due as in Drains.pod_stopping."""

    uid: str
    node: str
    deadline_ns: int
    until_deadline: bool = False
    slice_due: bool = False


def ready_uids(endpoints: discovery.EndpointSlice | None) -> set[str]:
    """The uids of the pods that a slice lists as ready; an unset condition means ready."""
    if endpoints is None:
        return set()
    return {endpoint.targetRef.uid for endpoint in endpoints.endpoints[:] if is_ready(endpoint)} - {""}


def stopping_uids(endpoints: discovery.EndpointSlice | None) -> set[str]:
    """The uids of the pods that a slice lists as terminating."""
    if endpoints is None:
        return set()
    return {endpoint.targetRef.uid for endpoint in endpoints.endpoints[:] if endpoint.conditions.terminating}


class Drains:
    """Tracks slices, agents and pods that are being deleted.

    Methods return newly drained pods as (node, uid), each pod once.
    Bound: one entry for each such pod, listed pod and agent; UNLISTED_MAX unlisted pods, more only while some
    agent may still route to them.
    """

    def __init__(self) -> None:
        self.version = 0
        # The last version in which a pod was unlisted. Agents need not report later ones.
        self.last_withdrawal = 0
        # In how many slices each pod is listed as ready, plus how many Services keep it as a stand-in.
        self._listed: Counter[str] = Counter()
        # By namespace/name of a Service with no ready endpoint: its pods that await a replacement.
        self._stand_ins: dict[str, Set[str]] = {}
        # The version in which a pod was unlisted, oldest first.
        self._unlisted_at: OrderedDict[str, int] = OrderedDict()
        # The version that each agent has applied, and how many agents have applied each version.
        self._applied: dict[str, int] = {}
        self._agents_at: Counter[int] = Counter()
        # The version that every agent has applied.
        self._applied_by_all = 0
        self._drains: dict[str, _Drain] = {}
        # Pods that are not drained yet, in the order of their deadlines.
        self._waiting: OrderedDict[str, None] = OrderedDict()
        self._last_deadline_ns = 0
        # A heap of the pods that wait only for agents, each with the version that all have to apply.
        self._behind: list[tuple[int, str]] = []
        # The drained pods, by node.
        self._done: dict[str, dict[str, None]] = {}
        self._slice_due: set[str] = set()

    def slice_changed(
        self,
        old: discovery.EndpointSlice | None,
        new: discovery.EndpointSlice | None,
        service: str = "",
        stand_ins: Set[str] = frozenset(),
    ) -> list[tuple[str, str]]:
        """A slice was created (old is None), changed or deleted (new is None).

        service: the namespace/name of its Service. stand_ins: the uids of the terminating pods that get that
        Service's connections from now on, and that are to wait for their replacements.
        """
        self.version += 1
        before = ready_uids(old)
        after = ready_uids(new)
        stood_in = self._stand_ins.pop(service, frozenset())
        if stand_ins:
            self._stand_ins[service] = stand_ins
        for uid in (*(after - before), *(stand_ins - stood_in)):
            self._listed[uid] += 1
            self._unlisted_at.pop(uid, None)
        gone = sorted((*(before - after), *(stood_in - stand_ins)))
        for uid in gone:
            self._listed[uid] -= 1
            if self._listed[uid] <= 0:
                del self._listed[uid]
                self._unlisted_at[uid] = self.last_withdrawal = self.version
        self._forget_unlisted()
        updated: list[str] = []
        if self._slice_due:
            updated = sorted(self._slice_due & (stopping_uids(new) | set(gone)))
            for uid in updated:
                self._drains[uid].slice_due = False
            self._slice_due.difference_update(updated)
        return self._release([*gone, *updated])

    def _forget_unlisted(self) -> None:
        """Drops the oldest entries, of pods that were deleted before their slices changed."""
        while len(self._unlisted_at) > UNLISTED_MAX:
            uid = next(iter(self._unlisted_at))
            if self._applied and self._unlisted_at[uid] > self._applied_by_all:
                return
            del self._unlisted_at[uid]

    def is_listed(self, uid: str) -> bool:
        """Whether a slice lists the pod as ready, or it is a stand-in."""
        return uid in self._listed

    def session_opened(self, node: str) -> None:
        """An agent connected. Until it applies its first snapshot, it may route to any pod."""
        self._set_applied(node, -1)
        self._applied_by_all = -1

    def session_closed(self, node: str) -> list[tuple[str, str]]:
        """An agent disconnected: no pod waits for it."""
        self._set_applied(node, None)
        return self._release_if_all_advanced()

    def applied(self, node: str, version: int) -> list[tuple[str, str]]:
        """An agent has applied everything up to a version."""
        before = self._applied.get(node)
        if before is None or version <= before:
            return []
        self._set_applied(node, version)
        # Only the last agent at the lowest version can raise what all have applied.
        if before == self._applied_by_all and before not in self._agents_at:
            return self._release_if_all_advanced()
        return []

    def _set_applied(self, node: str, version: int | None) -> None:
        """None: the agent is disconnected."""
        before = self._applied.pop(node, None)
        if before is not None:
            self._agents_at[before] -= 1
            if not self._agents_at[before]:
                del self._agents_at[before]
        if version is not None:
            self._applied[node] = version
            self._agents_at[version] += 1

    def pod_stopping(
        self,
        node: str,
        uid: str,
        now_ns: int,
        *,
        until_deadline: bool = False,
        slice_due: bool = False,
        delay_ns: int = 0,
    ) -> list[tuple[str, str]]:
        """A pod got its deletionTimestamp. Further calls for the same pod change nothing.

        until_deadline: wait for the whole WAIT_NS_MAX. The pod was being deleted before this master led, and
        agents that have not connected yet may route to it.
        slice_due: also wait for a slice that lists the pod as terminating, because one may still list it as
        ready.
        delay_ns: how much longer than WAIT_NS_MAX it may take in this cluster.
        """
        if uid in self._drains:
            return []
        self._last_deadline_ns = max(self._last_deadline_ns, now_ns + WAIT_NS_MAX + delay_ns)
        self._drains[uid] = _Drain(uid, node, self._last_deadline_ns, until_deadline, slice_due)
        self._waiting[uid] = None
        if slice_due:
            self._slice_due.add(uid)
        return self._release((uid,))

    def pod_gone(self, uid: str) -> None:
        """The pod was removed from the API."""
        drain = self._drains.pop(uid, None)
        if drain is not None and uid in (done := self._done.get(drain.node, {})):
            del done[uid]
            if not done:
                del self._done[drain.node]
        self._stop_waiting(uid)
        self._unlisted_at.pop(uid, None)

    def expired(self, now_ns: int) -> list[tuple[str, str]]:
        """Pods that have reached their deadline."""
        late: list[str] = []
        for uid in self._waiting:
            if self._drains[uid].deadline_ns > now_ns:
                break
            late.append(uid)
        return [self._finish(uid) for uid in late]

    def drained_on(self, node: str) -> list[str]:
        """Uids of a node's drained pods, for an agent that reconnects."""
        return list(self._done.get(node, ()))

    def next_deadline_ns(self) -> int | None:
        """When expired() will next return a pod; None while none waits."""
        first = next(iter(self._waiting), None)
        return None if first is None else self._drains[first].deadline_ns

    def _release_if_all_advanced(self) -> list[tuple[str, str]]:
        lowest = min(self._agents_at, default=self.version)
        self._applied_by_all = lowest
        due = []
        while self._behind and self._behind[0][0] <= lowest:
            due.append(heapq.heappop(self._behind)[1])
        return self._release(due)

    def _release(self, uids: Iterable[str]) -> list[tuple[str, str]]:
        """Returns those of the pods that are drained now, and files those that wait only for agents."""
        drained = []
        for uid in uids:
            if uid not in self._waiting or uid in self._listed:
                continue
            drain = self._drains[uid]
            unlisted_at = self._unlisted_at.get(uid)
            if drain.until_deadline or drain.slice_due:
                continue
            if unlisted_at is None or not self._applied or self._applied_by_all >= unlisted_at:
                drained.append(self._finish(uid))
            else:
                heapq.heappush(self._behind, (unlisted_at, uid))
        return drained

    def _finish(self, uid: str) -> tuple[str, str]:
        node = self._drains[uid].node
        self._done.setdefault(node, {})[uid] = None
        self._stop_waiting(uid)
        return node, uid

    def _stop_waiting(self, uid: str) -> None:
        self._waiting.pop(uid, None)
        self._slice_due.discard(uid)
        # An agent that never acknowledges must not make the heap grow.
        while self._behind and self._behind[0][1] not in self._waiting:
            heapq.heappop(self._behind)
