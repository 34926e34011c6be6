"""Sends the HTTP routes of Ingresses and Gateways to the agents, and keeps their proxies' status reports.

The *model* is the routing configuration of the whole cluster. It is sent entry by entry, so that a change
does not resend all of it.

The edge computes the model, and sets the callbacks of `RouteFeed`. It is imported only if the cluster has
routes, so this module treats entries and reports as bytes.
"""

import asyncio
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.sessions import SessionTable
from orchestra.pb import agent_v1_pb2 as agent


def _pending_marker(*, removed: bool) -> bytes:
    """Encodes the update that adds or removes the marker `routes_pending`."""
    order = agent.Order(object=agent.OrderedObject(routes_pending=True), removed=removed)
    return agent.Orders(orders=[order]).SerializeToString()


# The marker `routes_pending` takes the place of the routes in a snapshot while the model is incomplete. It
# tells the agent to keep its current routes. The marker's removal follows the last entry, and tells the agent
# that it has them all. The two strings are arbitrary outbox keys.
_PENDING: Final[Mapping[Hashable, bytes]] = {"routes pending": _pending_marker(removed=False)}
_COMPLETE: Final[Mapping[Hashable, bytes]] = {"routes complete": _pending_marker(removed=True)}


class RouteFeed:
    """Sends the routes to the agents, but only once the model is complete.

    An agent deletes every route that is not in its snapshot, so a partial model would remove routes in use.
    """

    def __init__(self, sessions: SessionTable) -> None:
        self._sessions = sessions
        # Set while the model is complete. On a new leader, the package `edge` clears this event, builds the
        # model, and calls `complete`.
        self.completed = asyncio.Event()
        self.completed.set()
        # Returns the encoded updates of all entries that a node needs, by their outbox keys.
        self.entries_for: Callable[[str], Mapping[Hashable, bytes]] = lambda node: {}
        # Each node's last encoded ProxyReport. It outlives the session, since the proxy keeps running.
        self.reports: dict[str, bytes] = {}
        # Called with a node's name when its report has changed.
        self.reported: Callable[[str], None] = lambda node: None
        # Whether a node has no credential. Its session ends a moment after a revocation, and must not get the
        # keys that replace those which the node has known.
        self.is_revoked: Callable[[str], bool] = lambda node: False

    def snapshot(self, node: str) -> Mapping[Hashable, bytes]:
        """Returns the updates for a newly connected agent."""
        return self.entries_for(node) if self.completed.is_set() and not self._is_cut_off(node) else _PENDING

    def _is_cut_off(self, node: str) -> bool:
        session = self._sessions.get(node)
        return session is not None and session.has_certificate and self.is_revoked(node)

    def complete(self) -> None:
        """Marks the model as complete, and sends it to the agents that have connected in the meantime."""
        self.completed.set()
        for session in self._sessions:
            if session.outbox.has_begun and not self._is_cut_off(session.node):
                session.outbox.push_all({**self.entries_for(session.node), **_COMPLETE})

    def outbox(self, node: str) -> Outbox | None:
        """Returns the outbox for a node's changed entries, or None until the node has been sent the model."""
        session = None if self._is_cut_off(node) else self._sessions.get(node)
        return session.outbox if session and session.outbox.has_begun and self.completed.is_set() else None

    def record_report(self, node: str, report: bytes) -> None:
        """Stores an agent's encoded ProxyReport."""
        if self.reports.get(node) != report:
            self.reports[node] = report
            self.reported(node)
