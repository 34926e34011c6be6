"""The layout of one node's pod network: its address ranges, and the names of its devices and tables.

Several nodes, each with its own agent, can share one kernel, as under `orchestra up`. So each name contains
an id of its node.

In each IP family, the node's pod CIDR is used as follows:

- offset 0: `firewall_test_address`, and in a local cluster also `host_namespace_address`;
- offset 1: the gateway, which is the node itself;
- from offset 2 on: pods. A pod's offset is called its pod number;
- the last address: the source address of the node's ingress proxy.
"""

import zlib
from dataclasses import dataclass
from functools import cached_property, lru_cache
from ipaddress import IPv4Address, ip_network
from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.network.proxy_source import proxy_address

# The prefixes of device names. The node's id follows them.
GATEWAY_DEVICE_PREFIX = "orchg"
POD_DEVICE_PREFIX = "orchp"
TUNNEL_DEVICE_PREFIX = "orchv"
MESH_DEVICE_PREFIX = "orchw"
VPN_DEVICE_PREFIX = "orchc"
# The name of a pod's end of its veth pair.
POD_INTERFACE: Final = "eth0"
# The pod number that stands for the host namespace, in which a node of a local cluster may run its
# hostNetwork pods. See `pod_network/host_namespace.py`.
HOST_NAMESPACE_NUMBER: Final = 0
# The prefix of the names of the chains that agents add to iptables.
IPTABLES_CHAIN_PREFIX: Final = "ORCHESTRA-"
# A machine may have rules in both at once.
IPTABLES_BACKENDS: Final = ("nft", "legacy")
DNS_PORT: Final = 53
# The packet mark of the userspace proxy's connections for other machines, to which NetworkPolicies apply.
RELAYED_MARK: Final = 0x2000
# The address of Docker's embedded DNS server, which the configuration files of many containers name. Pods
# with Docker options reach the node's DNS server there.
DOCKER_DNS: Final = IPv4Address("127.0.0.11")
VXLAN_PORT: Final = 4789
# The numbers of the mesh's routing tables. `mesh/routes.py` explains them.
RELAY_TABLE: Final = 206
MESH_ONLY_TABLE: Final = 207
BYPASSABLE_TABLE: Final = 208
MESH_TABLES: Final = (RELAY_TABLE, MESH_ONLY_TABLE, BYPASSABLE_TABLE)
# The routing table and the priorities of the rules that `features/vpn/routes.py` explains. These rules come
# early, so that no rule of another program routes a packet past them.
VPN_UNCHECKED_TABLE: Final = 209
VPN_RULE_PRIORITIES: Final = range(100, 102)
# How long the kernel tracks a TCP connection that only one peer has closed. This is kube-proxy's default.
CLOSE_WAIT_SECONDS: Final = 3600
# The maximum number of pod addresses on one node, however large its pod CIDR is. That many fit in a /22.
PODS_MAX: Final = 1021


class _MeshRulePriorities:
    """The priorities that the mesh's routing rules may have. They move to stay ahead of other VPNs' rules."""

    def __contains__(self, priority: object) -> bool:
        return priority not in VPN_RULE_PRIORITIES


MESH_RULE_PRIORITIES: Final = _MeshRulePriorities()


@dataclass(frozen=True)
class DeviceRange:
    """The addresses behind a tunnel's device, for a firewall that cannot match the device itself.

    The tunnel's own nftables table drops packets that have such a source, but arrive at another device.
    """

    cidr: IpNetwork
    # The UDP port of the machine that these addresses need, or 0 if the tunnel's table chooses the ports.
    udp_port: int = 0
    # Whether the node forwards packets from and to these addresses.
    is_relayed: bool = False
    # The TCP ports that they need besides `udp_port`.
    tcp_ports: tuple[int, ...] = ()


@dataclass(frozen=True)
class KernelNames:
    """The names of one node's devices and tables, which differ between nodes that share a kernel."""

    # A random number that is stored in the agent's data directory. The node's id is a hash of it.
    tag: int

    @cached_property
    def _id(self) -> str:
        # A device name has at most 15 characters: 5 for the prefix, these 7, and 3 for the pod number.
        return f"{zlib.crc32(str(self.tag).encode()) >> 4:07x}"

    @property
    def table(self) -> str:
        """The name of the node's nftables table. The IPv4 and the IPv6 table have the same name."""
        return f"orchestra-{self._id}"

    @property
    def policy_table_prefix(self) -> str:
        """The prefix of the names of the node's nftables tables for NetworkPolicies."""
        return f"orchestra-policies-{self._id}-"

    @property
    def compose_table(self) -> str:
        """The name of the nftables table that separates Compose networks."""
        return f"orchestra-compose-{self._id}"

    @property
    def gateway_device(self) -> str:
        """The name of the device that has the node's gateway addresses."""
        return GATEWAY_DEVICE_PREFIX + self._id

    @property
    def tunnel_device(self) -> str:
        return TUNNEL_DEVICE_PREFIX + self._id

    @property
    def mesh_device(self) -> str:
        return MESH_DEVICE_PREFIX + self._id

    @property
    def mesh_table(self) -> str:
        """The name of the nftables table that guards the mesh."""
        return f"orchestra-mesh-{self._id}"

    @property
    def vpn_device(self) -> str:
        """The name of the WireGuard device to which laptops and phones connect, on the VPN's gateway."""
        return VPN_DEVICE_PREFIX + self._id

    @property
    def vpn_table(self) -> str:
        """The name of the nftables table that filters the packets of that device."""
        return f"orchestra-vpn-{self._id}"

    @property
    def pod_device_prefix(self) -> str:
        """The prefix of the names of the host ends of the veth pairs of this node's pods."""
        return POD_DEVICE_PREFIX + self._id

    def pod_device(self, number: int) -> str:
        return f"{self.pod_device_prefix}{number:03x}"

    def incoming_table(self, backend: str) -> str:
        """Returns the name of the nftables table with the rules of an iptables backend's chain INPUT."""
        return f"orchestra-incoming-{self._id}-{backend}"

    def iptables_chain(self, hook: str) -> str:
        """Returns the name of the node's iptables chain for a built-in chain, such as FORWARD."""
        return f"{IPTABLES_CHAIN_PREFIX}{self._id}-{hook}"

    @property
    def route_metric(self) -> int:
        """The metric of the node's routes, which distinguishes them from those of other nodes' agents."""
        return 2048 + int(self._id, 16)

    @property
    def fallback_metric(self) -> int:
        """The metric of the node's routes that apply only if no node has another route to the destination."""
        return self.route_metric + (1 << 29)


@dataclass(frozen=True)
class FamilyRanges:
    """The address ranges of one IP family."""

    # This node's pod CIDR, which is a part of `cluster_cidr`.
    node_cidr: IpNetwork
    # The range of all pods of the cluster.
    cluster_cidr: IpNetwork
    # The ranges of cluster IPs.
    service_cidrs: tuple[IpNetwork, ...]

    @property
    def version(self) -> int:
        """The IP version, 4 or 6."""
        return self.node_cidr.version

    @property
    def gateway(self) -> Ip:
        """The node's address in its pod CIDR, which its pods use as their router and DNS server."""
        return gateway_of(self.node_cidr)

    @property
    def proxy_address(self) -> Ip:
        """The source address from which the node's ingress proxy connects to local and remote pods."""
        return proxy_address(self.node_cidr)

    @property
    def firewall_test_address(self) -> Ip:
        """An address that no pod has, for testing whether the firewall lets pods reach the node's DNS.

        Pods' DNS queries reach the gateway address through DNAT, and a firewall may treat translated packets
        differently from others. So the test in `routing/firewall.py` sends its packet to this address, which
        the node's nftables rules also translate to the gateway address.
        """
        return self.node_cidr[0]


@dataclass(frozen=True)
class NetworkLayout:
    """Everything that a node's devices and nftables rules depend on, apart from the Services."""

    names: KernelNames
    # The node's name, and its InternalIP.
    node: str
    address: Ip
    # The IP families in which pods get addresses, the primary family first. Never empty.
    families: tuple[FamilyRanges, ...]
    # The node's label topology.kubernetes.io/zone.
    zone: str = ""
    # The addresses that Orchestra itself assigns to LoadBalancer Services, as comma-separated CIDRs and
    # ranges FIRST-LAST.
    load_balancer_pool: str = ""
    # The machine's own address, if `address` is its address in the mesh between sites. The clients on its LAN
    # reach the node ports there.
    local_address: Ip | None = None

    def family(self, version: int) -> FamilyRanges | None:
        """Returns the ranges of an IP version, or None if pods have no addresses of that version."""
        return next((family for family in self.families if family.version == version), None)

    def in_pool(self, ip: Ip) -> bool:
        """Whether a LoadBalancer address is in Orchestra's pool, rather than from another controller."""
        return in_pool(self.load_balancer_pool, ip)

    @property
    def pod_numbers(self) -> range:
        """The numbers that pods can have. A pod's number is the offset of its address in each range."""
        return range(2, min(PODS_MAX + 2, *(family.node_cidr.num_addresses - 1 for family in self.families)))

    @property
    def loopback_nodes(self) -> IpNetwork | None:
        """The /24 with the addresses of all nodes of a local cluster, or None if this node is not in one.

        `orchestra up` runs all nodes on one machine, and gives each its own loopback address in that /24.
        """
        # `orchestra up` never uses 127.0.0.0/24, which has the machine's ordinary loopback address.
        if self.address.version == 6 or not self.address.is_loopback or self.address.packed[1:3] == b"\0\0":
            return None
        return ip_network((self.address.packed, 24), strict=False)

    @property
    def allows_host_namespace(self) -> bool:
        """Whether the node's hostNetwork pods can run in a network namespace that has the node's address."""
        return self.loopback_nodes is not None and self.family(4) is not None

    @property
    def loopback_ranges(self) -> list[IpNetwork]:
        """The loopback ranges that pods route to their node, instead of to their own loopback device.

        They are `loopback_nodes` and LOCAL_API_HOST (127.77.255.1). In a pod, 127.0.0.1 is the pod itself. So
        an API server that listens on the machine's 127.0.0.1 also listens on LOCAL_API_HOST, for the pods.
        """
        if self.address.version == 6 or not self.address.is_loopback:
            return []
        return [each for each in (self.loopback_nodes, ip_network(LOCAL_API_HOST)) if each is not None]


def in_pool(pool: str | None, ip: Ip) -> bool:
    """Whether an address is in a load balancer pool. If the pool is unknown (None), every address is."""
    if pool is None:
        return True
    return any(ip in each for each in _pool_networks(pool))


@lru_cache(maxsize=1)
def _pool_networks(pool: str) -> list[IpNetwork]:
    # Imported here, so that an agent without LoadBalancer Services does not load it.
    from orchestra.objects.network.ranges import pool_networks

    return pool_networks(pool)


def gateway_of(node_cidr: IpNetwork) -> Ip:
    """Returns the gateway address of the node that has this pod CIDR."""
    # `node_cidr[1]` is the same address, but indexing makes `ipaddress` cache a further address object in the
    # network. With thousands of nodes, that costs memory.
    return node_cidr.network_address + 1


def host_namespace_address(node_cidr: IpNetwork) -> Ip:
    """Returns the address at which the machine reaches the host namespace of the node with this pod CIDR."""
    return node_cidr.network_address + HOST_NAMESPACE_NUMBER


def vni_of(primary_cidr: IpNetwork) -> int:
    """Returns the VXLAN network identifier (VNI) of the node whose first pod CIDR is `primary_cidr`.

    A packet for a node carries that node's VNI. The cluster cannot use a single VNI, because nodes may share
    a machine, and two VXLAN devices on one machine cannot have the same VNI.
    """
    return zlib.crc32(primary_cidr.network_address.packed) & 0xFFFFFF


def mac_of(ip: Ip) -> bytes:
    """Returns the MAC address of the device that has this address of the pod network.

    Every node can compute it, so no node needs ARP or NDP to resolve it.
    """
    # The first byte marks a locally administered unicast address, and the second is "O" for Orchestra.
    return b"\x02\x4f" + zlib.crc32(ip.packed).to_bytes(4, "big")
