"""Receipts, which let an agent reconnect to a leader without exchanging its unchanged pods again.

A *receipt* is a digest of the resource versions of a node's pods. An agent asks for it in a heartbeat. The
leader issues it only when it has stored every pod status that the agent has reported, and has sent all
updates queued for the agent. The agent presents the receipt when it next registers, unless it has had
anything to report since.

If the leader then finds the same versions in its cache, it has no status to write and no pod to send.
Otherwise the agent reports all its pods, and is sent all its pods.
"""

import hashlib
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.informers import BY_NODE, Informer
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# What the snapshot contains instead of the node's pods if the receipt is valid: "keep the pods that you
# have". The key "keeps-pods" only identifies this update in the outbox.
KEEPS_PODS: Final[Mapping[Hashable, bytes]] = {
    "keeps-pods": agent.Orders(
        orders=[agent.Order(object=agent.OrderedObject(keeps_pods=True))]
    ).SerializeToString()
}


class Receipts:
    """Issues and checks receipts, without decoding any pod.

    No receipt is issued or accepted for a node while `may_lack_pods(node)` is True. An empty outbox then does
    not prove that the node runs all the pods that are bound to it. That happens in two cases:

    - The leader holds a pod back until the node has received the pod's NetworkPolicies.
    - For a while after a restore from a backup, agents do not start pods with PersistentVolumeClaims.
    """

    def __init__(self, pods: Informer[core.Pod], may_lack_pods: Callable[[str], bool]) -> None:
        self._pods = pods
        self._may_lack_pods = may_lack_pods

    def issue(self, session: AgentSession, id_: int) -> None:
        """Sends a receipt, unless work is pending or the agent has it already.

        `id_` is the heartbeat's `receipt_id`. The receipt repeats it, to show which request it answers.
        If the informer has not seen the last status write yet, the digest is of outdated versions. That is
        harmless: such a receipt no longer matches once the informer has caught up, and a later heartbeat gets
        a new one.
        """
        if not session.synced or not session.pod_reports.is_idle or session.outbox.has_updates:
            return
        if session.receipt[0] == id_ and session.receipt_revision == self._pods.revision:
            return
        digest = self._digest(session.node)
        if session.receipt != (id_, digest):
            if self._may_lack_pods(session.node):
                return
            session.receipt = id_, digest
            session.outbox.send(agent.MasterMessage(receipt=agent.Receipt(id=id_, digest=digest)))
        session.receipt_revision = self._pods.revision

    def is_valid(self, register: agent.Register) -> bool:
        """Whether a registering agent's receipt and its count of pods match its node's current pods."""
        node = register.name
        return (
            register.receipt == self._digest(node)
            and register.pod_count == self._pods.count_by_index(BY_NODE, node)
            and not self._may_lack_pods(node)
        )

    def _digest(self, node: str) -> bytes:
        """Hashes the resource versions of a node's pods. Any change to a pod changes its resource version."""
        revisions = sorted(self._pods.revisions_by_index(BY_NODE, node))
        return hashlib.blake2b(repr(revisions).encode(), digest_size=16).digest()
