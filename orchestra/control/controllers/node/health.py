"""Tracks which nodes are lost.

A node is *lost* when its agent is not connected, except during an announced restart or shutdown, and during
the *startup grace*: the time that an agent has to connect after the master has started or the Node was
created.

A *disruption* is a period in which most nodes (partial) or all nodes (full) are lost. The master or the
network is then the likely cause, so eviction slows down to one node per `disrupted_eviction_interval_ms`.
"""

from orchestra.apiserver.recorder import Recorder
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.node.plans.lifecycle import (
    AgentState,
    Disruption,
    disruption_of,
    suspends_evictions,
)
from orchestra.control.controllers.node.plans.lost_nodes import LostNodes
from orchestra.informers import Informer

log = get_logger("controllers.node")

# Each newly connected agent restarts the startup grace of the agents that are still missing. In total, this
# delays their deadline by at most GRACE_EXTENSIONS_MAX grace periods, plus one for every NODES_PER_EXTENSION
# nodes. Large clusters get more extensions because connecting all their agents takes longer.
GRACE_EXTENSIONS_MAX = 5
NODES_PER_EXTENSION = 50


class NodeHealth:
    """The health of all nodes, derived from their agents' connections.

    It subscribes to nothing: its owner must call `node_added`, `node_removed` and `agent_changed`. The state
    is in memory only. All times are monotonic.
    """

    def __init__(self, context: ControllerContext, nodes: Informer, recorder: Recorder) -> None:
        self.disruption = Disruption.NONE
        # When evictions were last resumed, or None while a disruption suspends them.
        self.resumed_ns: int | None = 0
        self._nodes = nodes
        self._recorder = recorder
        self._clock = context.clock
        self._liveness = context.liveness
        self._sites = context.sites
        self._grace_ns = context.settings.startup_grace_ms * NS_PER_MS
        self._interval_ns = context.settings.disrupted_eviction_interval_ms * NS_PER_MS
        self._started_ns = context.clock.monotonic_ns()
        # The time from which the eviction intervals of the current disruption are counted.
        self._disrupted_since_ns = 0
        # The lost nodes, and for nodes that are not lost yet, the deadline by which the agent has to connect.
        self._lost = LostNodes()
        # When each Node object appeared. The agent of a new node gets the startup grace too.
        self._added_ns: dict[str, int] = {}
        # For each node that was still lost when a disruption ended: the earliest time to evict its pods.
        self._no_eviction_until_ns: dict[str, int] = {}

    @property
    def lost_count(self) -> int:
        """How many nodes are lost."""
        return len(self._lost)

    def lost_names(self) -> list[str]:
        """Returns the names of the lost nodes, in the order in which they were lost."""
        return self._lost.names()

    def node_added(self, name: str) -> None:
        """Records that a Node object was created."""
        self._added_ns[name] = self._clock.monotonic_ns()
        self.agent_changed(name)

    def node_removed(self, name: str) -> None:
        """Records that a Node object was deleted."""
        self._added_ns.pop(name, None)
        self._no_eviction_until_ns.pop(name, None)
        self._lost.discard(name)

    def agent_changed(self, name: str) -> None:
        """Records that the agent of a node has connected, disconnected, or announced a shutdown."""
        if self._nodes.get("", name) is not None:
            self._track(name, self._clock.monotonic_ns())

    def agent_state(self, name: str, now_ns: int) -> tuple[AgentState, int | None]:
        """Returns the state of a node's agent, and a time whose meaning depends on that state.

        For LOST, it is when the node was lost. For AWAITED (not connected since the master started) and
        RESTARTING (disconnected for an announced restart), it is the deadline for connecting. For
        SHUTTING_DOWN (the machine has announced its shutdown), it is the latest time to start evicting the
        pods with a system-critical priority class, which go last. For CONNECTED, it is None.
        """
        connection = self._liveness.state(name)
        if connection is None:
            until_ns = self._awaited_until_ns(name, now_ns)
            return (AgentState.AWAITED if now_ns < until_ns else AgentState.LOST), until_ns
        if connection.shutdown is not None:
            return AgentState.SHUTTING_DOWN, connection.shutdown.critical_at_ns
        lost_at_ns = connection.suspect_since_ns()
        if lost_at_ns is None:
            return AgentState.CONNECTED, None
        return (AgentState.RESTARTING if now_ns < lost_at_ns else AgentState.LOST), lost_at_ns

    def evict_not_before_ns(self, name: str) -> int:
        """Returns the time until which a current or recent disruption delays evicting a node's pods, or 0."""
        earliest_ns = self._no_eviction_until_ns.get(name, 0)
        if self.disruption is Disruption.NONE:
            return earliest_ns
        # The Nth node to be lost is due N intervals after `_disrupted_since_ns`. A node that is not lost has
        # no such time.
        eviction_ns = self._lost.eviction_at_ns(name, self._disrupted_since_ns, self._interval_ns) or 0
        return max(eviction_ns, earliest_ns)

    def update_disruption(self, now_ns: int) -> list[str]:
        """Recomputes `disruption`. Returns the lost nodes if their plans may have changed."""
        for name in self._lost.pop_overdue(now_ns):
            if self._nodes.get("", name) is not None:
                self._track(name, now_ns)
        total = len(self._nodes)
        lost = len(self._lost)
        before = self.disruption
        self.disruption = disruption_of(total, lost)
        was_suspended = self.resumed_ns is None
        is_suspended = suspends_evictions(self.disruption, lost)
        if is_suspended != was_suspended:
            self.resumed_ns = None if is_suspended else now_ns
        # The lost nodes are evicted one per interval, counted from `_disrupted_since_ns`. The count starts
        # when a disruption begins, and again when the first nodes return from a full one. Otherwise many
        # evictions would be due at once.
        if before is Disruption.NONE or (before, self.disruption) == (Disruption.FULL, Disruption.PARTIAL):
            self._disrupted_since_ns = now_ns
        if before is self.disruption:
            return self._lost.names() if is_suspended != was_suspended else []
        names = self._lost.names()
        if self.disruption is Disruption.NONE:
            # The network may have been at fault, so give the agents of the remaining nodes time to reconnect.
            self._no_eviction_until_ns = dict.fromkeys(names, now_ns + self._grace_ns)
            log.info("enough nodes are back", lost=lost, nodes=total)
            return names
        log.warning("most nodes are lost", state=self.disruption.value, lost=lost, nodes=total)
        if before is Disruption.NONE:
            self._record_disruption(names, total)
        return names

    def _awaited_until_ns(self, name: str, now_ns: int) -> int:
        """Returns the deadline for an agent that has not connected since the master started.

        The grace begins when the master accepts connections (`opened_ns`). It restarts whenever another agent
        connects for the first time (`last_new_node_ns`), because many agents that connect at once delay each
        other.
        """
        if self._liveness.opened_ns is None:
            return now_ns + self._grace_ns
        since_ns = max(self._started_ns, self._liveness.opened_ns, self._added_ns.get(name, 0))
        extensions = GRACE_EXTENSIONS_MAX + len(self._nodes) // NODES_PER_EXTENSION
        begins_ns = min(
            max(since_ns, self._liveness.last_new_node_ns), since_ns + extensions * self._grace_ns
        )
        # Pings are less frequent in large clusters, so an agent needs longer to notice that the previous
        # leader is dead or frozen.
        return begins_ns + self._grace_ns + self._liveness.frozen_slack_ns

    def _track(self, name: str, now_ns: int) -> None:
        """Updates the set of lost nodes, so that counting them needs no pass over all nodes."""
        state, at_ns = self.agent_state(name, now_ns)
        if state is AgentState.LOST and at_ns is not None:
            self._lost.add(name, at_ns)
            return
        self._no_eviction_until_ns.pop(name, None)
        if at_ns is None or state is AgentState.SHUTTING_DOWN:
            self._lost.discard(name)
        else:
            self._lost.expect_by(name, at_ns)

    def _record_disruption(self, lost: list[str], total: int) -> None:
        message = (
            f"{len(lost)} of {total} nodes were lost at once. The master or the network may be at fault, so "
            f"pods are replaced for at most one node every {self._interval_ns / NS_PER_SECOND:g} s"
        )
        for name in lost:
            node = self._nodes.get("", name)
            # A node whose site may only be cut off keeps its pods for longer anyway.
            if node is not None and not self._sites.tolerates_cuts(name):
                self._recorder.record(node, "Warning", "EvictionSlowed", message)
