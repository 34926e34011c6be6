"""Receipts, with which an agent and a new leader need not exchange the pods that have not changed.

A receipt is a digest of the versions of a node's pods. The leader gives it only while it has written all that
the agent has reported, and has sent all that it has ordered. The agent shows it only if it has had nothing to
report since. So a leader that finds the same versions in its cache has nothing to write and nothing to order.
In any other case the two exchange everything.
"""

import hashlib
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.informer import BY_NODE, Informer

# The order that stands for all of a node's pods in an initial snapshot.
KEEPS_PODS: Final[Mapping[Hashable, bytes]] = {
    "keeps-pods": agent.Orders(
        orders=[agent.Order(object=agent.OrderedObject(keeps_pods=True))]
    ).SerializeToString()
}


class Receipts:
    """Gives and checks receipts, without decoding a pod.

    is_unsettled: whether a node may lack a pod although it has had all its orders.
    """

    def __init__(self, pods: Informer, is_unsettled: Callable[[str], bool]) -> None:
        self._pods = pods
        self._is_unsettled = is_unsettled

    def give(self, session: AgentSession, id_: int) -> None:
        """Answers a heartbeat that asks for a receipt, unless work is under way or the agent has it.

        If the cache lacks the last write, the receipt will not hold, and the next heartbeat gets a better
        one.
        """
        if not session.synced or not session.pod_reports.is_idle or session.outbox.has_orders:
            return
        digest = self._digest(session.node)
        if session.receipt != (id_, digest) and not self._is_unsettled(session.node):
            session.receipt = id_, digest
            session.outbox.send(agent.MasterMessage(receipt=agent.Receipt(id=id_, digest=digest)))

    def holds(self, register: agent.Register) -> bool:
        """Whether an agent has a receipt for its node's pods as they are now, and has all these pods."""
        node = register.name
        return (
            register.receipt == self._digest(node)
            and register.pod_count == self._pods.count_by_index(BY_NODE, node)
            and not self._is_unsettled(node)
        )

    def _digest(self, node: str) -> bytes:
        """Revisions identify the pods too: a pod that has come or changed since has a newer one than all."""
        revisions = sorted(self._pods.revisions_by_index(BY_NODE, node))
        return hashlib.blake2b(repr(revisions).encode(), digest_size=16).digest()
