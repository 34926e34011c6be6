"""Tracks which nodes' agents are connected to the leader, and since when, in memory only.

The hub updates the states, and the node lifecycle controller subscribes to them. A node whose agent has not
connected since the master started has no state.

An *instance* is the id of one agent process; a restarted agent has a new one. All times are monotonic.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import TYPE_CHECKING

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines
from orchestra.pb import PARSE_ERRORS

if TYPE_CHECKING:
    from orchestra.pb.mirrors_v1_pb2 import MirrorReport, MirrorReports

_log = get_logger("liveness")

# How long after its last call a refused agent's node is lost. It allows for an upgrade of that agent.
_REFUSED_WAIT_NS = 120 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class NodeState:
    """The state of the connection to one node's agent."""

    node: str
    instance: str
    connected: bool
    # When `connected` last changed.
    since_ns: int
    # When the last message from the agent arrived.
    last_message_ns: int
    # The deadline for a new agent process to connect, if the disconnected one is known to be restarting.
    restarting_until_ns: int | None = None
    # Set during a graceful node shutdown, while the agent is still connected.
    shutdown: ShutdownDeadlines | None = None
    # Whether the agent announced that it or its machine is stopping, so that its absence is not a crash.
    is_leaving: bool = False
    # Whether it announced that it stops its pods too.
    stops_pods: bool = False
    # Whether it has already stopped those with the long lease.
    has_returned_long_lease: bool = False
    # Why the agent that keeps calling is refused as too old, or "".
    refusal: str = ""

    def suspect_since_ns(self) -> int | None:
        """Returns the time from which the node is suspected to have failed, or None while it is connected.

        That is the time of the disconnection, or the deadline of an expected restart.
        """
        if self.connected:
            return None
        return self.since_ns if self.restarting_until_ns is None else self.restarting_until_ns


@dataclass(frozen=True, slots=True)
class ReceivedReports:
    """An agent's reports on its mirrored volumes, as an encoded MirrorReports message."""

    encoded: bytes
    received_ns: int


@lru_cache(maxsize=64)
def _decode_mirror_reports(encoded: bytes) -> "MirrorReports":
    from orchestra.pb.mirrors_v1_pb2 import MirrorReports

    try:
        return MirrorReports.FromString(encoded)
    except PARSE_ERRORS as error:
        _log.warning("a node's report about its mirrored volumes is damaged", why=error)
        return MirrorReports()


class Liveness:
    """The connection states of all nodes. Subscribers are called synchronously, so they must not block."""

    def __init__(self) -> None:
        # When this master began to accept agents' connections. The hub replaces the initial 0 with None,
        # which means "not accepting yet", and later with the real time.
        self.opened_ns: int | None = 0
        # The last time at which a node connected that had not been connected to this leader before. The
        # nodes that have yet to connect then get more time, because many connecting agents delay each other.
        self.last_new_node_ns = 0
        # In a large cluster, heartbeats are sent less often, so an agent notices later that its master is
        # gone. This is that additional delay, which timeouts for an agent's return have to allow for.
        self.slack_ns = 0
        # The same for a master whose process is frozen. It is at least `slack_ns`.
        self.frozen_slack_ns = 0
        # An upper bound on the time that the leader of a large cluster adds to the nodes' leases.
        self.lease_extension_ns = 0
        # After --node-lease was lowered: the former duration, for as long as a node may have it. Otherwise 0.
        self.former_lease_ms = 0
        # Whether all masters had been shut down cleanly before this master became the leader. If so, a node
        # that has not connected yet was probably shut down with them, and has not crashed.
        self.after_planned_stop = False
        # Called with a node's name, before the subscribers, when its session begins or ends. `Sites` sets it.
        self.on_connection_change: Callable[[str], None] = lambda node: None
        # The wall time of the store's last restore from a backup, or None. It is set before agents connect.
        self.restored_ns: int | None = None
        # The latest reports on mirrored volumes, by node. They are dropped with the session that brought
        # them.
        self.mirror_reports: dict[str, ReceivedReports] = {}
        # Called with a node's name when it has sent new reports. The controller of mirrored volumes sets it.
        self.on_mirror_reports: Callable[[str], None] = lambda node: None
        self._states: dict[str, NodeState] = {}
        self._subscribers: list[Callable[[str], None]] = []

    def connected(self, node: str, instance: str, now_ns: int) -> None:
        """Records that an agent has connected and registered."""
        if node not in self._states:
            self.last_new_node_ns = now_ns
        self._set(NodeState(node, instance, connected=True, since_ns=now_ns, last_message_ns=now_ns))

    def shutting_down(self, node: str, shutdown: ShutdownDeadlines) -> None:
        """Records that the machine of a connected agent is shutting down."""
        previous = self._states.get(node)
        if previous is not None and previous.connected:
            self._set(replace(previous, shutdown=shutdown, is_leaving=True))

    def has_staying_node(self) -> bool:
        """Whether any node is connected, and is not shutting down."""
        return any(each.connected and each.shutdown is None for each in self._states.values())

    def mark_leaving(self, node: str, *, stops_pods: bool = False, returns_long_lease: bool = False) -> None:
        """Records that a connected agent is about to end its session on purpose."""
        previous = self._states.get(node)
        if previous is not None and previous.connected:
            self._set(
                replace(
                    previous,
                    is_leaving=True,
                    stops_pods=stops_pods,
                    has_returned_long_lease=returns_long_lease,
                )
            )

    def heartbeat(self, node: str, now_ns: int) -> None:
        """Records a message from a connected agent. Subscribers are not called."""
        previous = self._states.get(node)
        if previous is not None and previous.connected:
            self._states[node] = replace(previous, last_message_ns=now_ns)

    def record_mirror_reports(self, node: str, instance: str, encoded: bytes, now_ns: int) -> None:
        """Records the reports of an agent, unless it is disconnected or another one has replaced it."""
        state = self._states.get(node)
        if state is not None and state.connected and state.instance == instance:
            self.mirror_reports[node] = ReceivedReports(encoded, now_ns)
            self.on_mirror_reports(node)

    def mirror_report(self, uid: str, node: str) -> "MirrorReport | None":
        """Returns a connected node's latest report on the mirrored volume with this uid, or None."""
        received = self.mirror_reports.get(node)
        return None if received is None else _decode_mirror_reports(received.encoded).volumes.get(uid)

    def disconnected(
        self, node: str, restarting_seconds: int | None, now_ns: int, instance: str | None = None
    ) -> None:
        """Records that the connection of an agent has ended.

        `restarting_seconds` is how long the agent's restart may take, or None if no restart is expected. If
        `instance` is given and another agent process has connected since, the call is ignored.
        """
        previous = self._states.get(node)
        if (
            previous is None
            or not previous.connected
            or (instance is not None and instance != previous.instance)
        ):
            return
        if previous.shutdown is not None and self.has_staying_node():
            # The pods that it has kept are about to stop, so other nodes have to serve in their place.
            restarting_seconds = None
        until_ns = None if restarting_seconds is None else now_ns + restarting_seconds * NS_PER_SECOND
        self._set(
            replace(previous, connected=False, since_ns=now_ns, restarting_until_ns=until_ns, shutdown=None)
        )

    def restart_expected(self, node: str, instance: str, seconds: int, now_ns: int) -> None:
        """Records that a new agent process should replace the disconnected `instance` within `seconds`."""
        previous = self._states.get(node)
        if previous is not None and not previous.connected and previous.instance == instance:
            self._set(replace(previous, restarting_until_ns=now_ns + seconds * NS_PER_SECOND))

    def refused_as_too_old(self, node: str, why: str, now_ns: int) -> None:
        """Records that a node's agent runs, and so do its pods, although it gets no session.

        The node counts as restarting for as long as that agent keeps calling, so its pods are not replaced.
        """
        previous = self._states.get(node)
        if previous is None or not previous.connected:
            since_ns = now_ns if previous is None else previous.since_ns
            self._set(NodeState(node, "", False, since_ns, now_ns, now_ns + _REFUSED_WAIT_NS, refusal=why))

    def restart_given_up(self, node: str, instance: str, now_ns: int) -> None:
        """Records that no new agent process is expected any more to replace the disconnected `instance`."""
        previous = self._states.get(node)
        if previous is None or previous.connected or previous.instance != instance:
            return
        if previous.restarting_until_ns is not None and previous.restarting_until_ns > now_ns:
            self._set(replace(previous, restarting_until_ns=now_ns))

    def forget(self, node: str) -> None:
        """Drops the state of a node whose Node object was deleted, unless its agent is connected."""
        previous = self._states.get(node)
        if previous is not None and not previous.connected:
            del self._states[node]

    def state(self, node: str) -> NodeState | None:
        """Returns the state of a node, or None if its agent has not connected since the master started."""
        return self._states.get(node)

    def nodes(self) -> dict[str, NodeState]:
        """Returns the states of all nodes, by name."""
        return dict(self._states)

    def connected_count(self) -> int:
        """Returns how many agents are connected."""
        return sum(state.connected for state in self._states.values())

    def subscribe(self, callback: Callable[[str], None]) -> Callable[[], None]:
        """Calls `callback` with the node's name after each change, except by `heartbeat` and `forget`.

        Returns a function that unsubscribes.
        """
        self._subscribers.append(callback)

        def unsubscribe() -> None:
            if callback in self._subscribers:
                self._subscribers.remove(callback)

        return unsubscribe

    def _set(self, state: NodeState) -> None:
        before = self._states.get(state.node)
        self._states[state.node] = state
        if before is None or (before.connected, before.since_ns) != (state.connected, state.since_ns):
            self.mirror_reports.pop(state.node, None)
            self.on_connection_change(state.node)
        self.notify(state.node)

    def notify(self, node: str) -> None:
        """Calls the subscribers for a node. Call it when the time to wait for a node changes."""
        for callback in tuple(self._subscribers):
            try:
                callback(node)
            except Exception as error:  # noqa: BLE001 - a subscriber's defect must not end an agent's session
                _log.error("a liveness subscriber failed", error, node=node)
