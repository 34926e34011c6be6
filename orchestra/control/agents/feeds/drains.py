"""Decides when an agent may stop a terminating pod: once no node routes new connections to it. No I/O.

On connecting, an agent gets a snapshot of all EndpointSlices, and afterwards their changes. Terms:

- The *version* counts the changes of EndpointSlices. Each agent acknowledges the version that it has applied.
- A pod is *listed* while an EndpointSlice has it as a ready endpoint, or while it is a stand-in.
- A *stand-in* is a terminating pod that still gets a Service's connections, because the Service has no ready
  endpoint until the pod's replacement is ready. The caller decides which pods are stand-ins.
- A pod's *drain* is the wait between its deletion and its stop. It has nothing to do with `kubectl drain`.
- A pod is *drained* when it is no longer listed, and every connected agent has applied the version that
  unlisted it. It is also drained at its deadline, normally WAIT_NS_MAX after its drain began. A large cluster
  adds a delay to that, because the control plane limits the rate at which it sends changes to the agents.
- A pod that by then waits only for agents is *overdue*, and gets SLOW_AGENTS_NS more. They are connected, and
  so merely slow, as a small machine is while it starts the pod's replacement.
"""

import heapq
from collections import Counter, OrderedDict
from collections.abc import Iterable, Set
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import discovery

WAIT_NS_MAX: Final = 2 * NS_PER_SECOND
SLOW_AGENTS_NS: Final = 6 * NS_PER_SECOND
# For how many unlisted pods the version that unlisted them is remembered.
UNLISTED_MAX: Final = 16_384


@dataclass(slots=True)
class _Drain:
    """The drain of one terminating pod. `Drains.pod_stopping` explains the two flags."""

    uid: str
    node: str
    deadline_ns: int
    until_deadline: bool = False
    awaits_slice: bool = False


def ready_uids(endpoints: discovery.EndpointSlice | None) -> set[str]:
    """Returns the uids of the pods that an EndpointSlice has as ready. An unset condition means ready.

    With publishNotReadyAddresses, even a terminating pod stays ready. It is left out, because nodes route to
    it until it is gone. Waiting for that would only delay each stop until the deadline.
    """
    if endpoints is None:
        return set()
    ready = (each for each in endpoints.endpoints[:] if is_ready(each) and not each.conditions.terminating)
    return {each.targetRef.uid for each in ready} - {""}


def terminating_uids(endpoints: discovery.EndpointSlice | None) -> set[str]:
    """Returns the uids of the pods that an EndpointSlice has as terminating."""
    if endpoints is None:
        return set()
    return {endpoint.targetRef.uid for endpoint in endpoints.endpoints[:] if endpoint.conditions.terminating}


class Drains:
    """Tracks EndpointSlices, agents and terminating pods.

    The methods that return a list of (node, pod uid) return the newly drained pods, each pod only once.
    Memory use grows with the number of terminating pods, listed pods and agents. At most UNLISTED_MAX
    unlisted pods are remembered, or more while some agent may still route to them.
    """

    def __init__(self) -> None:
        self.version = 0
        # The most recent version that unlisted a pod. Such changes are sent with priority.
        self.last_withdrawal = 0
        # By pod uid: in how many slices the pod is ready, plus for how many Services it is a stand-in.
        self._listed: Counter[str] = Counter()
        # By namespace/name of a Service with no ready endpoint: the uids of its stand-ins.
        self._stand_ins: dict[str, Set[str]] = {}
        # By pod uid: the version that unlisted the pod, oldest first.
        self._unlisted_at: OrderedDict[str, int] = OrderedDict()
        # By node: the version that its agent has applied, or -1 until the agent has applied its snapshot.
        self._applied: dict[str, int] = {}
        # By version: how many agents are at exactly that version.
        self._agents_at: Counter[int] = Counter()
        # The highest version that all connected agents have applied.
        self._applied_by_all = 0
        # All terminating pods, drained or not, by uid.
        self._drains: dict[str, _Drain] = {}
        # The uids of the pods that are not drained yet, in the order of their deadlines.
        self._waiting: OrderedDict[str, None] = OrderedDict()
        # The overdue pods, which have left `_waiting`, each with its last deadline, in that order.
        self._overdue: OrderedDict[str, int] = OrderedDict()
        # The latest deadline so far. No new deadline is earlier, which keeps `_waiting` sorted.
        self._last_deadline_ns = 0
        # A heap of (version, uid) for the pods that wait only until all agents have applied that version.
        self._awaiting_agents: list[tuple[int, str]] = []
        # By node: the uids of its drained pods, as an ordered set.
        self._drained: dict[str, dict[str, None]] = {}
        # The uids of the waiting pods whose `awaits_slice` is set.
        self._awaiting_slice: set[str] = set()

    def slice_changed(
        self,
        old: discovery.EndpointSlice | None,
        new: discovery.EndpointSlice | None,
        service: str = "",
        stand_ins: Set[str] = frozenset(),
    ) -> list[tuple[str, str]]:
        """Records that an EndpointSlice was created (`old` is None), changed, or deleted (`new` is None).

        `service` is the namespace/name of its Service, and `stand_ins` are the uids of that Service's
        stand-ins from now on.
        """
        self.version += 1
        before = ready_uids(old)
        after = ready_uids(new)
        previous_stand_ins = self._stand_ins.pop(service, frozenset())
        if stand_ins:
            self._stand_ins[service] = stand_ins
        for uid in (*(after - before), *(stand_ins - previous_stand_ins)):
            self._listed[uid] += 1
            self._unlisted_at.pop(uid, None)
        gone = sorted((*(before - after), *(previous_stand_ins - stand_ins)))
        for uid in gone:
            self._listed[uid] -= 1
            if self._listed[uid] <= 0:
                del self._listed[uid]
                self._unlisted_at[uid] = self.last_withdrawal = self.version
        self._forget_unlisted()
        done_awaiting: list[str] = []
        if self._awaiting_slice:
            done_awaiting = sorted(self._awaiting_slice & (terminating_uids(new) | set(gone)))
            for uid in done_awaiting:
                self._drains[uid].awaits_slice = False
            self._awaiting_slice.difference_update(done_awaiting)
        return self._release([*gone, *done_awaiting])

    def _forget_unlisted(self) -> None:
        """Drops the oldest entries of `_unlisted_at` beyond UNLISTED_MAX.

        `pod_gone` normally removes a pod's entry. But an EndpointSlice may drop a pod after `pod_gone` was
        called for it, and the entry that is added then would otherwise stay forever.
        """
        while len(self._unlisted_at) > UNLISTED_MAX:
            uid = next(iter(self._unlisted_at))
            if self._applied and self._unlisted_at[uid] > self._applied_by_all:
                return
            del self._unlisted_at[uid]

    def is_listed(self, uid: str) -> bool:
        """Whether a slice lists the pod as ready, or it is a stand-in."""
        return uid in self._listed

    def session_opened(self, node: str) -> None:
        """Records that an agent has connected. Until it applies its snapshot, it may route to any pod."""
        self._set_applied(node, -1)
        self._applied_by_all = -1

    def session_closed(self, node: str) -> list[tuple[str, str]]:
        """Records that an agent has disconnected, so that no pod waits for it."""
        self._set_applied(node, None)
        return self._release_if_all_advanced()

    def applied(self, node: str, version: int) -> list[tuple[str, str]]:
        """Records that an agent has applied all changes up to a version."""
        before = self._applied.get(node)
        if before is None or version <= before:
            return []
        self._set_applied(node, version)
        # Only the last agent at the lowest version can raise what all have applied.
        if before == self._applied_by_all and before not in self._agents_at:
            return self._release_if_all_advanced()
        return []

    def _set_applied(self, node: str, version: int | None) -> None:
        """Sets the version that a node's agent has applied. None removes the agent."""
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
        awaits_slice: bool = False,
        delay_ns: int = 0,
    ) -> list[tuple[str, str]]:
        """Starts the drain of a pod that has got its deletionTimestamp. Further calls for it do nothing.

        Args:
            until_deadline: always wait until the deadline. This is for a pod that was already terminating
                when this master became the leader. Agents connect to the leader, and those that have not
                reconnected yet may still route to the pod.
            awaits_slice: also wait until an EndpointSlice has the pod as terminating, or drops it. This is
                for a pod that became ready just before its deletion, and is in no slice yet. The
                EndpointSlice controller may not have seen the deletion, and may still add the pod as ready.
            delay_ns: postpones the deadline. It is the longest time for which the rate limit (see the
                module's docstring) can hold back a change.
        """
        if uid in self._drains:
            return []
        self._last_deadline_ns = max(self._last_deadline_ns, now_ns + WAIT_NS_MAX + delay_ns)
        self._drains[uid] = _Drain(uid, node, self._last_deadline_ns, until_deadline, awaits_slice)
        self._waiting[uid] = None
        if awaits_slice:
            self._awaiting_slice.add(uid)
        return self._release((uid,))

    def pod_gone(self, uid: str) -> None:
        """Forgets a pod that was removed from the API."""
        drain = self._drains.pop(uid, None)
        if drain is not None and uid in self._drained.get(drain.node, ()):
            del self._drained[drain.node][uid]
            if not self._drained[drain.node]:
                del self._drained[drain.node]
        self._stop_waiting(uid)
        self._unlisted_at.pop(uid, None)

    def expired(self, now_ns: int) -> list[tuple[str, str]]:
        """Marks the pods that have reached their deadlines as drained, and returns them."""
        late = []
        for uid in list(takewhile(lambda uid: self._drains[uid].deadline_ns <= now_ns, self._waiting)):
            drain = self._drains[uid]
            if uid in self._listed or drain.until_deadline or drain.awaits_slice:
                late.append(uid)
            else:
                del self._waiting[uid]
                self._overdue[uid] = drain.deadline_ns + SLOW_AGENTS_NS
        late += takewhile(lambda uid: self._overdue[uid] <= now_ns, self._overdue)
        return [self._finish(uid) for uid in late]

    def drained_on(self, node: str) -> list[str]:
        """Returns the uids of a node's drained pods, for an agent that reconnects."""
        return list(self._drained.get(node, ()))

    def next_deadline_ns(self) -> int | None:
        """Returns the earliest deadline of a waiting pod, or None if no pod waits."""
        deadlines = [self._drains[uid].deadline_ns for uid in islice(self._waiting, 1)]
        return min([*deadlines, *islice(self._overdue.values(), 1)], default=None)

    def _is_waiting(self, uid: str) -> bool:
        return uid in self._waiting or uid in self._overdue

    def _release_if_all_advanced(self) -> list[tuple[str, str]]:
        lowest = min(self._agents_at, default=self.version)
        self._applied_by_all = lowest
        due = []
        while self._awaiting_agents and self._awaiting_agents[0][0] <= lowest:
            due.append(heapq.heappop(self._awaiting_agents)[1])
        return self._release(due)

    def _release(self, uids: Iterable[str]) -> list[tuple[str, str]]:
        """Marks and returns those of these pods that are drained now. Queues those that wait for agents."""
        drained = []
        for uid in uids:
            if not self._is_waiting(uid) or uid in self._listed:
                continue
            drain = self._drains[uid]
            unlisted_at = self._unlisted_at.get(uid)
            if drain.until_deadline or drain.awaits_slice:
                continue
            if unlisted_at is None or not self._applied or self._applied_by_all >= unlisted_at:
                drained.append(self._finish(uid))
            else:
                heapq.heappush(self._awaiting_agents, (unlisted_at, uid))
        return drained

    def _finish(self, uid: str) -> tuple[str, str]:
        node = self._drains[uid].node
        self._drained.setdefault(node, {})[uid] = None
        self._stop_waiting(uid)
        return node, uid

    def _stop_waiting(self, uid: str) -> None:
        self._waiting.pop(uid, None)
        self._overdue.pop(uid, None)
        self._awaiting_slice.discard(uid)
        # Pop the entries of pods that no longer wait. They would pile up if an agent never acknowledged.
        while self._awaiting_agents and not self._is_waiting(self._awaiting_agents[0][1]):
            heapq.heappop(self._awaiting_agents)
