"""Which agents are connected to the leading master, and since when. It is in memory only.

The hub of the agents' sessions writes it, and the node lifecycle controller subscribes to it. Times named
*_ns are monotonic. A node whose agent has not connected since the master started has no state.
"""

from collections.abc import Callable
from dataclasses import replace

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.node_shutdown import ShutdownDeadlines

_log = get_logger("liveness")


@dataclass(frozen=True, slots=True)
class NodeState:
    """The connection of one node's agent.

    instance: the id of the agent's process. since_ns: when `connected` changed. heard_ns: the last heartbeat.
    restarting_until_ns: the deadline for the next agent to connect, if the last one said that it restarts.
    shutdown: the deadlines of a machine that is shutting down while its agent is connected.
    is_leaving: the agent has said that it stops or that its machine does, so its absence is no crash.
    """

    node: str
    instance: str
    connected: bool
    since_ns: int
    heard_ns: int
    restarting_until_ns: int | None = None
    shutdown: ShutdownDeadlines | None = None
    is_leaving: bool = False

    def suspect_since_ns(self) -> int | None:
        """Since when the node counts as lost: the disconnection, or the deadline of a restart.

        None while connected.
        """
        if self.connected:
            return None
        return self.since_ns if self.restarting_until_ns is None else self.restarting_until_ns


class Liveness:
    """The states of all nodes. It calls subscribers synchronously, so they must not block.

    opened_ns: since when agents can connect; None: they cannot yet; 0: since the master's start.
    arrived_ns: when an agent last connected for the first time.
    after_planned_stop: all masters had stopped in good order before this one began to lead.
    slack_ns: how much later than in a small cluster an agent notices that its master is gone.
    lease_extension_ns: by how much the lease of a node may be longer than the masters' setting.
    """

    def __init__(self) -> None:
        self.opened_ns: int | None = 0
        self.arrived_ns = self.slack_ns = self.lease_extension_ns = 0
        self.after_planned_stop = False
        self._states: dict[str, NodeState] = {}
        self._subscribers: list[Callable[[str], None]] = []

    def connected(self, node: str, instance: str, now_ns: int) -> None:
        """An agent has connected and registered."""
        if node not in self._states:
            self.arrived_ns = now_ns
        self._set(NodeState(node, instance, connected=True, since_ns=now_ns, heard_ns=now_ns))

    def shutting_down(self, node: str, shutdown: ShutdownDeadlines) -> None:
        """The machine of a connected agent is shutting down."""
        known = self._states.get(node)
        if known is not None and known.connected:
            self._set(replace(known, shutdown=shutdown, is_leaving=True))

    def said_goodbye(self, node: str) -> None:
        """The session of a connected agent is about to end on purpose."""
        known = self._states.get(node)
        if known is not None and known.connected:
            self._set(replace(known, is_leaving=True))

    def heartbeat(self, node: str, now_ns: int) -> None:
        """A message came from the agent. Subscribers are not called. Ignored unless it is connected."""
        known = self._states.get(node)
        if known is not None and known.connected:
            self._states[node] = replace(known, heard_ns=now_ns)

    def disconnected(
        self, node: str, restarting_seconds: int | None, now_ns: int, instance: str | None = None
    ) -> None:
        """The connection of an agent has ended. restarting_seconds: how long its restart may take, if any.

        instance: the agent's. The call is ignored if another instance has connected since.
        """
        known = self._states.get(node)
        if known is None or not known.connected or (instance is not None and instance != known.instance):
            return
        until_ns = None if restarting_seconds is None else now_ns + restarting_seconds * NS_PER_SECOND
        self._set(
            replace(known, connected=False, since_ns=now_ns, restarting_until_ns=until_ns, shutdown=None)
        )

    def restart_expected(self, node: str, instance: str, seconds: int, now_ns: int) -> None:
        """A new agent is to connect within `seconds`, in the place of the disconnected `instance`."""
        known = self._states.get(node)
        if known is not None and not known.connected and known.instance == instance:
            self._set(replace(known, restarting_until_ns=now_ns + seconds * NS_PER_SECOND))

    def restart_given_up(self, node: str, instance: str, now_ns: int) -> None:
        """No new agent is expected any more in the place of the disconnected `instance`."""
        known = self._states.get(node)
        if known is None or known.connected or known.instance != instance:
            return
        if known.restarting_until_ns is not None and known.restarting_until_ns > now_ns:
            self._set(replace(known, restarting_until_ns=now_ns))

    def forget(self, node: str) -> None:
        """The Node object was deleted: drops its state, unless its agent is connected."""
        known = self._states.get(node)
        if known is not None and not known.connected:
            del self._states[node]

    def state(self, node: str) -> NodeState | None:
        """The state of a node, None if its agent has not connected since the master started."""
        return self._states.get(node)

    def nodes(self) -> dict[str, NodeState]:
        """The states of all nodes, by name."""
        return dict(self._states)

    def connected_count(self) -> int:
        """How many agents are connected."""
        return sum(state.connected for state in self._states.values())

    def subscribe(self, callback: Callable[[str], None]) -> Callable[[], None]:
        """Calls back with the node's name at each change. The result ends the subscription."""
        self._subscribers.append(callback)

        def unsubscribe() -> None:
            if callback in self._subscribers:
                self._subscribers.remove(callback)

        return unsubscribe

    def _set(self, state: NodeState) -> None:
        self._states[state.node] = state
        for callback in tuple(self._subscribers):
            try:
                callback(state.node)
            except Exception as error:  # noqa: BLE001 - a subscriber's defect must not end an agent's session
                _log.error("a liveness subscriber failed", error, node=state.node)
