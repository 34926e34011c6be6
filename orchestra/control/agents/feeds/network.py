"""Sends every agent the cluster's address ranges, and each node's address and pod ranges.

An agent needs them to route traffic to the pods of other nodes.
"""

from collections.abc import Callable, Hashable
from typing import Final

from orchestra.base.versions import orchestra_version_of
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS, ALWAYS
from orchestra.control.agents.sessions import Sessions
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.objects.pods.isolation import IDS_LABEL
from orchestra.objects.pods.network import NETWORK_LABEL, VXLAN, ZONE_LABEL, gives_pods_addresses
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, networking
from orchestra.store.informer import Informers

_CLUSTER: Final = "cluster network"
# Kubernetes' cluster autoscaler puts this taint on a node that it removes.
_SCALED_DOWN_TAINT: Final = "ToBeDeletedByClusterAutoscaler"


def _key(node: str) -> Hashable:
    return "node network", node


def _entry(obj: agent.OrderedObject, *, removed: bool = False) -> bytes:
    return agent.Orders(orders=[agent.Order(object=obj, removed=removed)]).SerializeToString()


def is_awake(node: core.Node) -> bool:
    """Whether other nodes may expect answers to their probes."""
    conditions = {each.type: each for each in node.status.conditions}
    is_ready = "Ready" in conditions and conditions["Ready"].status == "True"
    is_old = orchestra_version_of(node.status.nodeInfo.kubeletVersion).startswith(("0.3.", "0.4."))
    return is_ready and not is_old and gives_pods_addresses(node)


def _network_of(node: core.Node, why_no_cidrs: str = "") -> agent.OrderedObject:
    labels = node.metadata.labels
    network = agent.NodeNetwork(
        name=node.metadata.name,
        address=next((each.address for each in node.status.addresses if each.type == "InternalIP"), ""),
        pod_cidrs=node.spec.podCIDRs,
        vxlan=labels.get(NETWORK_LABEL) == VXLAN,
        zone=labels.get(ZONE_LABEL, ""),
        why_no_cidrs=why_no_cidrs,
        is_awake=is_awake(node),
        is_rootless=IDS_LABEL in labels and labels.get(NETWORK_LABEL) == VXLAN,
        is_leaving=node.metadata.HasField("deletionTimestamp")
        or any(taint.key == _SCALED_DOWN_TAINT for taint in node.spec.taints),
    )
    return agent.OrderedObject(node_network=network)


class NetworkFeed:
    """Turns changes of Nodes and ServiceCIDRs into orders, and sends one only if its content changed.

    A node's own network also goes to its agent at once, because its pods cannot wait for a round.
    """

    def __init__(self, informers: Informers, sessions: Sessions, rounds: Rounds) -> None:
        self._cidrs = informers.of(SERVICE_CIDR)
        self._nodes = informers.of(NODE)
        self._sessions = sessions
        self.informers = (self._cidrs, self._nodes)
        self._rounds = rounds

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [self._cidrs.subscribe(self._cidr_changed), self._nodes.subscribe(self._node_changed)]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """Returns the node's own network for a newly connected agent, if it has one."""
        entry = self._rounds.table.order(_key(node))
        return {_key(node): entry} if entry else {}

    def explain_wait(self, name: str, why: str) -> None:
        """Tells a node's agent why the node has no ranges."""
        node = self._nodes.get("", name)
        session = self._sessions.get(name)
        if (
            node is not None
            and session is not None
            and not node.spec.podCIDRs
            and why != session.why_no_cidrs
        ):
            session.why_no_cidrs = why
            session.outbox.push(_key(name), _entry(_network_of(node, why)))

    def _cidr_changed(self, old: networking.ServiceCIDR | None, new: networking.ServiceCIDR | None) -> None:
        if (default := self._cidrs.get("", KUBERNETES)) is not None:
            ranges = ranges_of(default)
            network = agent.ClusterNetwork(
                pod_cidrs=map(str, ranges.pods),
                service_cidrs=map(str, service_networks(self._cidrs.list())),
                domain=ranges.domain,
                load_balancer_pool=ranges.pool,
            )
            self._rounds.put(_CLUSTER, _entry(agent.OrderedObject(cluster_network=network)), ALWAYS, ALL_PODS)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = new or old
        assert node is not None
        name = node.metadata.name
        if new is not None and new.spec.podCIDRs:
            entry = _entry(_network_of(new))
            has_changed = self._rounds.put(_key(name), entry, int(new.metadata.resourceVersion))
        else:
            entry = _entry(agent.OrderedObject(node_network=agent.NodeNetwork(name=name)), removed=True)
            has_changed = self._rounds.remove(_key(name), entry)
        if has_changed and (session := self._sessions.get(name)) is not None:
            session.outbox.push(_key(name), entry)
