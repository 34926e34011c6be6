"""What the masters have said about the pod network: the cluster's ranges, and those of each node. Pure."""

from ipaddress import ip_address, ip_network

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.addressing.layout import FamilyRanges, KernelNames, NetworkLayout


class Topology:
    """The ranges of the cluster and of its nodes, kept up to date from the masters' orders."""

    def __init__(self) -> None:
        # Empty until a master has sent it, which masters of version 0.3.0 never do.
        self.cluster = wire.ClusterNetwork()
        # The address and ranges of each node, by the node's name.
        self.nodes: dict[str, wire.NodeNetwork] = {}
        # The nodes that are ready and answer probes. This is not stored, because it is soon out of date.
        self.ready_nodes: set[str] = set()
        # The orders of an initial list that is not complete yet.
        self._listed: list[wire.Order] | None = None

    def start_list(self) -> None:
        """Expects the initial list of a new session."""
        self._listed = []

    def handle(self, orders: wire.Orders) -> bool:
        """Applies the orders that are about the network. Returns whether routes may have to change."""
        kinds = ("cluster_network", "node_network")
        # The orders are copied, because a reference to a part of a message keeps all of it in memory.
        found = [
            wire.Order.FromString(order.SerializeToString())
            for order in orders.orders
            if order.object.WhichOneof("object") in kinds
        ]
        if self._listed is not None:
            self._listed += found
            if not orders.synced:
                return False
            found, self._listed = self._listed, None
            if found and not orders.resumed:
                self.nodes.clear()
                self.ready_nodes.clear()
        has_changed = False
        for order in found:
            if order.object.HasField("cluster_network"):
                has_changed |= not orders.resumed or self.cluster != order.object.cluster_network
                self.cluster = order.object.cluster_network
                continue
            node = order.object.node_network
            (self.ready_nodes.add if node.is_awake else self.ready_nodes.discard)(node.name)
            if node.is_awake:
                node.is_awake = False
            has_changed |= order.removed or self.nodes.get(node.name) != node
            if order.removed:
                self.nodes.pop(node.name, None)
            else:
                self.nodes[node.name] = node
        return has_changed

    def dump(self) -> bytes:
        """Encodes the topology as an Orders message, from which `handle` restores it after a restart."""
        found = wire.Orders()
        found.orders.add().object.cluster_network.CopyFrom(self.cluster)
        for name in sorted(self.nodes):
            found.orders.add().object.node_network.CopyFrom(self.nodes[name])
        return found.SerializeToString(deterministic=True)

    def node(self, name: str) -> wire.NodeNetwork:
        """Returns what is known of a node's network, which is an empty message for a node without ranges."""
        return self.nodes.get(name) or wire.NodeNetwork()

    def layout(self, names: KernelNames, node: str, address: str) -> NetworkLayout:
        """Returns the layout of a node. Raises: ValueError, with the reason, if the node can have none."""
        told = self.node(node)
        if not told.pod_cidrs:
            raise ValueError(told.why_no_cidrs or "no master has given the node a range of pod addresses")
        services = [ip_network(text, strict=False) for text in self.cluster.service_cidrs]
        families = []
        for own in (ip_network(text, strict=False) for text in told.pod_cidrs):
            pods = next((each for each in map(ip_network, self.cluster.pod_cidrs) if own[0] in each), None)
            if pods is None or own.num_addresses < 8:
                raise ValueError(
                    f"the node's range {own} is too small, or no part of the cluster's --pod-cidr"
                )
            families.append(
                FamilyRanges(own, pods, tuple(each for each in services if each.version == own.version))
            )
        pool = self.cluster.load_balancer_pool if self.cluster.HasField("load_balancer_pool") else None
        return NetworkLayout(names, node, ip_address(address), tuple(families), told.zone, pool)
