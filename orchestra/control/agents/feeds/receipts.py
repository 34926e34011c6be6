"""Receipts, which let an agent reconnect to a leader without exchanging its unchanged pods again.

An *agent* is a node's daemon, like the kubelet. The *leader* is the control plane server that runs the
controllers. A *session* is one long-lived gRPC stream between the two. On it, the agent reports the status of
its pods, and the leader first sends a snapshot of the objects that the node needs. A session's *outbox*
queues the messages for its agent.

A *receipt* is a digest of the resource versions of a node's pods. An agent asks for it in a heartbeat. The
leader issues it only when it has written all the agent's pod reports, and has sent all updates queued for the
agent. The agent presents the receipt when it next registers, unless it has had anything to report since.

If the leader then finds the same versions in its cache, it has no status to write and no pod to send.
Otherwise the agent reports all its pods, and is sent all its pods.
"""

import hashlib
from collections.abc import Callable, Hashable, Mapping
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.store.informer import BY_NODE, Informer

# The update that tells an agent to keep the pods that it has. It replaces the node's pods in the snapshot.
# Like the rest of the snapshot, it maps a key that is unique in the outbox to a serialized `Orders` message.
KEEPS_PODS: Final[Mapping[Hashable, bytes]] = {
    "keeps-pods": agent.Orders(
        orders=[agent.Order(object=agent.OrderedObject(keeps_pods=True))]
    ).SerializeToString()
}


class Receipts:
    """Issues and checks receipts, without decoding any pod.

    No receipt is issued or accepted for a node while `may_lack_pods(node)` is True. In that state an empty
    outbox does not prove that the agent has all its pods: the leader is holding a pod back until the node has
    its NetworkPolicies, or the store was just restored from a backup, so the agent may delay starting pods.
    """

    def __init__(self, pods: Informer[core.Pod], may_lack_pods: Callable[[str], bool]) -> None:
        self._pods = pods
        self._may_lack_pods = may_lack_pods

    def issue(self, session: AgentSession, id_: int) -> None:
        """Sends a receipt, unless work is pending or the agent has it already.

        `id_` is the heartbeat's `receipt_id`. The receipt repeats it, to show which request it answers.
        If the informer lags behind the last write, the receipt will not be valid later. The agent's next
        heartbeat then gets a newer receipt.
        """
        # `synced` means that the agent has applied the snapshot, and `is_idle` that all reports are written.
        if not session.synced or not session.pod_reports.is_idle or session.outbox.has_updates:
            return
        digest = self._digest(session.node)
        if session.receipt != (id_, digest) and not self._may_lack_pods(session.node):
            session.receipt = id_, digest
            session.outbox.send(agent.MasterMessage(receipt=agent.Receipt(id=id_, digest=digest)))

    def is_valid(self, register: agent.Register) -> bool:
        """Whether a registering agent's receipt matches its node's current pods, and it has all of them."""
        node = register.name
        return (
            register.receipt == self._digest(node)
            and register.pod_count == self._pods.count_by_index(BY_NODE, node)
            and not self._may_lack_pods(node)
        )

    def _digest(self, node: str) -> bytes:
        """Hashes the resource versions of a node's pods. That suffices: a change gives a pod a new one."""
        revisions = sorted(self._pods.revisions_by_index(BY_NODE, node))
        return hashlib.blake2b(repr(revisions).encode(), digest_size=16).digest()
