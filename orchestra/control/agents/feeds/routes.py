"""Carries the pieces of the model of routes to agents, and their proxies' reports back.

It handles only bytes, so that a master without routes loads none of `control/edge`, which fills it.
"""

import asyncio
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from orchestra.control.agents.delivery.outbox import Outbox
from orchestra.control.agents.sessions import Sessions
from orchestra.pb import agent_v1_pb2 as agent


def _pending(*, removed: bool) -> bytes:
    order = agent.Order(object=agent.OrderedObject(routes_pending=True), removed=removed)
    return agent.Orders(orders=[order]).SerializeToString()


_PENDING: Final[Mapping[Hashable, bytes]] = {"routes pending": _pending(removed=False)}
_COMPLETE: Final[Mapping[Hashable, bytes]] = {"routes complete": _pending(removed=True)}


class RouteFeed:
    """An agent gets the whole model or none of it, because it stops serving what its snapshot lacks."""

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        # It is clear while a new leader reads the objects that the model is made of.
        self.completed = asyncio.Event()
        self.completed.set()
        # Returns the orders of all pieces that a node is to have.
        self.pieces_for: Callable[[str], Mapping[Hashable, bytes]] = lambda node: {}
        # Each node's last ProxyReport. It outlasts the session, as the proxy outlasts its agent.
        self.reports: dict[str, bytes] = {}
        self.reported: Callable[[str], None] = lambda node: None

    def snapshot(self, node: str) -> Mapping[Hashable, bytes]:
        """The orders for a newly connected agent."""
        return self.pieces_for(node) if self.completed.is_set() else _PENDING

    def complete(self) -> None:
        """Sends the model to the agents that have connected before it was complete."""
        self.completed.set()
        for session in self._sessions:
            if session.outbox.has_begun:
                session.outbox.push_all({**self.pieces_for(session.node), **_COMPLETE})

    def outbox(self, node: str) -> Outbox | None:
        """Where a node's changed pieces go. None: the node has yet to get the whole model."""
        session = self._sessions.get(node)
        return session.outbox if session and session.outbox.has_begun and self.completed.is_set() else None

    def take_report(self, node: str, report: bytes) -> None:
        """Keeps an agent's encoded ProxyReport."""
        if self.reports.get(node) != report:
            self.reports[node] = report
            self.reported(node)
