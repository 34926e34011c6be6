"""Derives a node's Lease in the namespace kube-node-lease from its Node object and the time.

A kubelet renews its Lease every ten seconds to show that it is alive. An agent shows that by keeping its
session open, and the leader sets the Node's Ready condition to Unknown when the session ends. So a Lease that
is renewed unless that condition is Unknown says the same as a kubelet's, and needs no writes.
"""

import hashlib
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.base.uuids import uuid4_of
from orchestra.objects.nodes import AGENT_LABELS, LEASE_NAMESPACE
from orchestra.objects.times import micro_time_from_ns, ns_of
from orchestra.pb import coordination, core

# The kubelet's defaults.
DURATION_SECONDS: Final = 40
RENEW_INTERVAL_NS: Final = 10 * NS_PER_SECOND


class NodeLease:
    """The fields of a Node that determine its Lease. Each watch of Leases keeps one for each node."""

    __slots__ = ("_changed_ns", "_created_ns", "is_renewed", "name", "node_uid")

    def __init__(self, node: core.Node) -> None:
        self.name = node.metadata.name
        self.node_uid = node.metadata.uid
        self._created_ns = ns_of(node.metadata.creationTimestamp)
        ready = next((each for each in node.status.conditions if each.type == "Ready"), None)
        # Whether the node's agent is connected.
        self.is_renewed = ready is not None and ready.status != "Unknown"
        # When the agent connected or disconnected, in Unix nanoseconds.
        self._changed_ns = self._created_ns if ready is None else ns_of(ready.lastTransitionTime)

    def renewed_ns(self, now_ns: int) -> int:
        """Returns the time of the last renewal. Every master finds the same, given the same time."""
        return (
            max(self._changed_ns, now_ns - now_ns % RENEW_INTERVAL_NS)
            if self.is_renewed
            else self._changed_ns
        )

    def build(self, now_ns: int) -> coordination.Lease:
        """Returns the Lease, without a resourceVersion."""
        lease = coordination.Lease()
        metadata = lease.metadata
        metadata.name = self.name
        metadata.namespace = LEASE_NAMESPACE
        metadata.uid = uuid4_of(int.from_bytes(hashlib.sha256(self.node_uid.encode()).digest()[:16], "big"))
        metadata.creationTimestamp.seconds = self._created_ns // NS_PER_SECOND
        metadata.ownerReferences.add(apiVersion="v1", kind="Node", name=self.name, uid=self.node_uid)
        lease.spec.holderIdentity = self.name
        lease.spec.leaseDurationSeconds = DURATION_SECONDS
        lease.spec.renewTime.CopyFrom(micro_time_from_ns(self.renewed_ns(now_ns)))
        return lease


def lease_of(node: core.Node) -> NodeLease | None:
    """Returns the Lease of an agent's node. A node of another program, such as Virtual Kubelet, has none."""
    return NodeLease(node) if AGENT_LABELS in node.metadata.annotations else None
