"""A node's copy of the cluster's network topology: the cluster's CIDRs, and each node's address and CIDRs.

Each session begins with a snapshot, which can span several batches. It has either the whole topology or, if
it is marked `resumed`, only the changes since the last session.
"""

from collections.abc import Collection
from ipaddress import ip_address, ip_network
from itertools import islice

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.addressing.layout import (
    FamilyRanges,
    KernelNames,
    NetworkLayout,
    host_namespace_address,
)


class Topology:
    """The address ranges of the cluster and of its nodes, kept up to date from a master's updates."""

    def __init__(self) -> None:
        # The cluster's CIDRs and DNS domain. Empty until a master has sent them.
        self.cluster = wire.ClusterNetwork()
        # The address and ranges of each node, by the node's name.
        self.nodes: dict[str, wire.NodeNetwork] = {}
        # The nodes that are Ready, and so are expected to answer when this node tests whether it can reach
        # them. The protocol calls that `is_awake`. `dump` omits this set, which would soon be out of date.
        self.ready_nodes: set[str] = set()
        # The encoded list of the mesh's members (a `mesh_v1.Mesh`); empty if the cluster has no mesh.
        self.mesh = b""
        # The updates of a snapshot that is not complete yet; None outside of a snapshot.
        self._snapshot: list[wire.Order] | None = None

    @property
    def has_several_sites(self) -> bool:
        """Whether the nodes have more than one value of the label orchestra.dev/site."""
        return len({node.site for node in self.nodes.values() if node.site}) > 1

    def start_list(self) -> None:
        """Begins a snapshot: `handle` buffers all updates until a batch with `synced` completes it."""
        self._snapshot = []

    def handle(self, batch: wire.Orders) -> bool:
        """Applies the updates that are about the network. Returns whether routes may have to change."""
        kinds = ("cluster_network", "node_network", "mesh")
        # The updates are copied, because a reference to a part of a message keeps all of it in memory.
        updates = [
            wire.Order.FromString(update.SerializeToString())
            for update in batch.orders
            if update.object.WhichOneof("object") in kinds
        ]
        omits_mesh = False
        if self._snapshot is not None:
            self._snapshot += updates
            if not batch.synced:
                return False
            updates = self._snapshot
            self._snapshot = None
            omits_mesh = not any(update.object.HasField("mesh") for update in updates)
            # A snapshot of the whole topology replaces all nodes.
            if not batch.resumed:
                self.nodes.clear()
                self.ready_nodes.clear()
        has_changed = False
        for update in updates:
            if update.object.HasField("mesh"):
                mesh = b"" if update.removed else update.object.mesh
                has_changed |= mesh != self.mesh
                self.mesh = mesh
                continue
            if update.object.HasField("cluster_network"):
                has_changed |= not batch.resumed or self.cluster != update.object.cluster_network
                self.cluster = update.object.cluster_network
                continue
            node = update.object.node_network
            if node.is_awake:
                self.ready_nodes.add(node.name)
                # The flag is cleared, so that a change of readiness alone does not count as a change. The
                # agent would otherwise update its routes, and save the topology to disk again.
                node.is_awake = False
            else:
                self.ready_nodes.discard(node.name)
            has_changed |= update.removed or self.nodes.get(node.name) != node
            if update.removed:
                self.nodes.pop(node.name, None)
            else:
                self.nodes[node.name] = node
        # The node may reach the masters only through the mesh. So a snapshot that omits the mesh ends it only
        # if the nodes in that snapshot need none.
        if omits_mesh and not any(self.encrypted_nodes(name) for name in islice(self.nodes, 1)):
            has_changed |= bool(self.mesh)
            self.mesh = b""
        return has_changed

    def encrypted_nodes(self, name: str, on_mesh_address: Collection[str] = ()) -> set[str]:
        """Returns the other nodes with which the node `name` may exchange packets only through WireGuard.

        `on_mesh_address` are the nodes whose InternalIP is their mesh address, which only the mesh leads to.
        """
        encryption = self.cluster.encryption
        if encryption == wire.ClusterNetwork.ENCRYPTION_ALL or name in on_mesh_address:
            return self.nodes.keys() - {name}
        encrypted = set(on_mesh_address)
        if encryption == wire.ClusterNetwork.ENCRYPTION_SITES and name in self.nodes:
            site = self.nodes[name].site
            encrypted.update(node.name for node in self.nodes.values() if node.site != site)
        return encrypted

    def dump(self) -> bytes:
        """Encodes the topology as an Orders message, from which `handle` restores it after a restart."""
        batch = wire.Orders()
        batch.orders.add().object.cluster_network.CopyFrom(self.cluster)
        if self.mesh:
            batch.orders.add().object.mesh = self.mesh
        for name in sorted(self.nodes):
            batch.orders.add().object.node_network.CopyFrom(self.nodes[name])
        return batch.SerializeToString(deterministic=True)

    def node(self, name: str) -> wire.NodeNetwork:
        """Returns a node's address and CIDRs, or an empty message if no master has sent them."""
        return self.nodes.get(name) or wire.NodeNetwork()

    def host_namespaces(self) -> dict[str, str]:
        """Maps the address of each node with a host namespace to the address that leads into that
        namespace.
        """
        addresses = {}
        for node in self.nodes.values():
            # Only a node on loopback shares this machine, whatever an edited Node object says.
            if node.has_host_namespace and node.address.startswith("127."):
                for cidr in (ip_network(text, strict=False) for text in node.pod_cidrs):
                    if cidr.version == 4:
                        addresses[node.address] = str(host_namespace_address(cidr))
        return addresses

    def layout(self, names: KernelNames, node: str, address: str) -> NetworkLayout:
        """Returns the settings from which the agent creates a node's network devices and nftables rules.

        Raises: ValueError, with a message for users, if the node has no usable pod CIDR.
        """
        assigned = self.node(node)
        if not assigned.pod_cidrs:
            raise ValueError(assigned.why_no_cidrs or "no master has given the node a range of pod addresses")
        service_cidrs = [ip_network(text, strict=False) for text in self.cluster.service_cidrs]
        families = []
        for text in assigned.pod_cidrs:
            node_cidr = ip_network(text, strict=False)
            cluster_cidrs = map(ip_network, self.cluster.pod_cidrs)
            cluster_cidr = next((each for each in cluster_cidrs if node_cidr[0] in each), None)
            # The agent reserves three addresses of the CIDR for its own use, and pods need some more.
            if cluster_cidr is None or node_cidr.num_addresses < 8:
                raise ValueError(
                    f"the node's range {node_cidr} is too small, or no part of the cluster's --pod-cidr"
                )
            same_family = tuple(each for each in service_cidrs if each.version == node_cidr.version)
            families.append(FamilyRanges(node_cidr, cluster_cidr, same_family))
        pool = self.cluster.load_balancer_pool
        return NetworkLayout(names, node, ip_address(address), tuple(families), assigned.zone, pool)
