"""Proves from its witnesses' heartbeats that the long lease of a lost node has expired.

The node renews the lease only with an answer from the leader or a witness, and only the leader revives an
expired one. So it is over once none of them has answered for its whole duration. All times are monotonic.
"""

from typing import NamedTuple

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informer, latest
from orchestra.objects.pods.fencing import (
    LeaseTerms,
    long_lease_of,
    long_lease_safe_after_ns,
    with_clock_drift_ns,
)
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


class QuietPeriod(NamedTuple):
    """A period in which a node has certainly given no answer as a witness. It may be empty."""

    since_ns: int = 0
    until_ns: int = 0


def quiet_period(heartbeat: agent.Heartbeat, now_ns: int) -> QuietPeriod:
    """Returns the period that a heartbeat proves, however long it took to arrive."""
    quiet_ns = max(0, heartbeat.ms_since_witnessing) * NS_PER_MS
    drift_ns = with_clock_drift_ns(quiet_ns) - quiet_ns
    return QuietPeriod(now_ns - quiet_ns + drift_ns, min(heartbeat.heard_ns, now_ns))


class LongLeases:
    """Follows the terms in the Nodes' annotations. Notifies the subscribers of `liveness` of each expiry."""

    def __init__(self, nodes: Informer[core.Node], liveness: Liveness, clock: Clock) -> None:
        self._liveness = liveness
        self._clock = clock
        # By node: its terms, and when this master first saw them.
        self._terms: dict[str, tuple[LeaseTerms, int]] = {}
        # By witness: the nodes whose terms name it. No set is empty.
        self._witnessed: dict[str, set[str]] = {}
        # By witness, from its last heartbeat.
        self._quiet: dict[str, QuietPeriod] = {}
        # By node: the `_lost_at_ns` for which the expiry is proved.
        self._expired: dict[str, int] = {}
        nodes.subscribe(self._node_changed)

    def terms(self, node: str) -> LeaseTerms | None:
        """Returns the terms that a node has promised to enforce."""
        return self._terms[node][0] if node in self._terms else None

    def is_witness(self, node: str) -> bool:
        """Whether the terms of some node name this one."""
        return node in self._witnessed

    def is_over(self, node: str) -> bool:
        """Whether a node is lost, and has certainly stopped the pods that need its long lease."""
        state = self._liveness.state(node)
        if state is not None and state.has_returned_long_lease and not state.connected:
            return True
        return node in self._expired and self._expired[node] == self._lost_at_ns(node)

    def record_heartbeat(self, witness: str, heartbeat: agent.Heartbeat) -> None:
        """Checks the leases for which the heartbeat's sender is a witness."""
        if witness not in self._witnessed:
            return
        self._quiet[witness] = quiet_period(heartbeat, self._clock.monotonic_ns())
        for node in sorted(self._witnessed[witness]):
            lost_at_ns = self._lost_at_ns(node)
            if lost_at_ns is None or self.is_over(node):
                continue
            terms, _ = self._terms[node]
            periods = [self._quiet.get(each, QuietPeriod()) for each in terms.witnesses]
            renewed_ns = max(lost_at_ns, *(each.since_ns for each in periods))
            if min(each.until_ns for each in periods) > renewed_ns + long_lease_safe_after_ns(
                terms.duration_ms
            ):
                self._expired[node] = lost_at_ns
                self._liveness.notify(node)

    def _lost_at_ns(self, node: str) -> int | None:
        """Returns a time since which no leader has renewed a node's lease, or None if it is connected."""
        state = self._liveness.state(node)
        if self._liveness.opened_ns is None or (state is not None and state.connected):
            return None
        _, seen_ns = self._terms[node]
        return max(seen_ns, self._liveness.opened_ns if state is None else state.since_ns)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = latest(old, new).metadata.name
        before = self.terms(node)
        after = long_lease_of(new)
        if before == after:
            return
        self._expired.pop(node, None)
        if before is not None:
            del self._terms[node]
            for witness in set(before.witnesses):
                self._witnessed[witness].remove(node)
                if not self._witnessed[witness]:
                    del self._witnessed[witness]
                    self._quiet.pop(witness, None)
        if after is not None:
            self._terms[node] = after, self._clock.monotonic_ns()
            for witness in after.witnesses:
                self._witnessed.setdefault(witness, set()).add(node)
