"""The names and address ranges of one node's pod network. Pure."""

import zlib
from functools import cached_property, lru_cache
from ipaddress import ip_network
from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.base.records import dataclass
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.network.proxy_source import proxy_address

# The prefixes of device names, which are the same for all agents.
GATEWAY_DEVICE_PREFIX = "orchg"
POD_DEVICE_PREFIX = "orchp"
TUNNEL_DEVICE_PREFIX = "orchv"
# The prefix of the names of their chains in iptables.
IPTABLES_CHAIN_PREFIX: Final = "ORCHESTRA-"
DNS_PORT: Final = 53
VXLAN_PORT: Final = 4789
# How long the kernel tracks a TCP connection that only one peer has closed. This is kube-proxy's default.
CLOSE_WAIT_SECONDS: Final = 3600
# The most pods that one node gives addresses to, however large its range is.
PODS_MAX: Final = 1021


@dataclass(frozen=True)
class KernelNames:
    """The names of one node's devices and tables, which differ between nodes that share a kernel."""

    # The number that identifies the node on its machine, from `SpawnerFiles.node_tag`.
    tag: int

    @cached_property
    def _id(self) -> str:
        # Seven digits are all that fit, because a device's name has at most 15 characters.
        return f"{zlib.crc32(str(self.tag).encode()) >> 4:07x}"

    @property
    def table(self) -> str:
        """The name of the node's nftables table, which is the same in each IP family."""
        return f"orchestra-{self._id}"

    @property
    def policy_table_prefix(self) -> str:
        """The prefix of the names of the node's tables for network policies."""
        return f"orchestra-policies-{self._id}-"

    @property
    def gateway_device(self) -> str:
        """The name of the device that has the node's gateway addresses."""
        return GATEWAY_DEVICE_PREFIX + self._id

    @property
    def tunnel_device(self) -> str:
        """The name of the node's VXLAN device."""
        return TUNNEL_DEVICE_PREFIX + self._id

    @property
    def pod_device_prefix(self) -> str:
        """The prefix of the names of the devices that lead to the node's pods."""
        return POD_DEVICE_PREFIX + self._id

    def pod_device(self, number: int) -> str:
        """Returns the name of the device that leads to the pod with this number."""
        return f"{self.pod_device_prefix}{number:03x}"

    def iptables_chain(self, hook: str) -> str:
        """Returns the name of the node's chain in iptables, for a chain such as FORWARD."""
        return f"{IPTABLES_CHAIN_PREFIX}{self._id}-{hook}"

    @property
    def route_metric(self) -> int:
        """The metric of the node's routes, which tells them from those of other nodes."""
        return 2048 + int(self._id, 16)


@dataclass(frozen=True)
class FamilyRanges:
    """The address ranges of one IP family."""

    # This node's part of `pods`.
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
        """The node's address in its range: its pods' router and DNS server."""
        return gateway_of(self.node_cidr)

    @property
    def proxy_address(self) -> Ip:
        """The node's second address in its range, from which its proxy connects to local and remote pods."""
        return proxy_address(self.node_cidr)

    @property
    def firewall_test_address(self) -> Ip:
        """An address that the rules translate to the gateway's, so that a firewall takes it for DNS."""
        return self.node_cidr[0]


@dataclass(frozen=True)
class NetworkLayout:
    """Everything that a node's rules depend on, apart from the Services."""

    names: KernelNames
    node: str
    address: Ip
    # The IP families in which pods get addresses, the primary one first.
    families: tuple[FamilyRanges, ...]
    zone: str = ""
    # The masters' pool for LoadBalancer Services, as `ClusterNetwork.load_balancer_pool` has it.
    load_balancer_pool: str | None = None

    def family(self, version: int) -> FamilyRanges | None:
        """Returns the ranges of an IP version, or None if pods have no addresses of that version."""
        return next((family for family in self.families if family.version == version), None)

    def in_pool(self, ip: Ip) -> bool:
        """Whether a LoadBalancer address is the cluster's own. Any other is another controller's."""
        return in_pool(self.load_balancer_pool, ip)

    @property
    def pod_numbers(self) -> range:
        """The numbers that pods can have. A pod's number is the offset of its address in each range."""
        return range(2, min(PODS_MAX + 2, *(family.node_cidr.num_addresses - 1 for family in self.families)))

    @property
    def loopback_nodes(self) -> IpNetwork | None:
        """The loopback range in which `orchestra up` puts its nodes, or None if this node is not in one.

        Pods can reach these addresses, unlike the machine's 127.0.0.1.
        """
        if self.address.version == 6 or not self.address.is_loopback or self.address.packed[1:3] == b"\0\0":
            return None
        return ip_network((self.address.packed, 24), strict=False)

    @property
    def loopback_ranges(self) -> list[IpNetwork]:
        """The loopback addresses that pods route to their node: those of nodes, and that of local masters."""
        if self.address.version == 6 or not self.address.is_loopback:
            return []
        return [each for each in (self.loopback_nodes, ip_network(LOCAL_API_HOST)) if each is not None]


def in_pool(pool: str | None, ip: Ip) -> bool:
    """Whether an address is in a load balancer pool. With None, from older masters, every address is."""
    if pool is None:
        return True
    return any(ip in each for each in _pool_networks(pool))


@lru_cache(maxsize=1)
def _pool_networks(pool: str) -> list[IpNetwork]:
    # Imported here, so that an agent without LoadBalancer Services does not load it.
    from orchestra.objects.network.ranges import pool_networks

    return pool_networks(pool)


def gateway_of(own: IpNetwork) -> Ip:
    """Returns the gateway address of the node whose range is `own`."""
    # Indexing would make the range keep its last address, which adds up with thousands of nodes.
    return own.network_address + 1


def vni_of(own: IpNetwork) -> int:
    """Returns the VXLAN network identifier (VNI) at which the node with this primary range receives.

    Each node has its own, because nodes on one machine cannot share one.
    """
    return zlib.crc32(own.network_address.packed) & 0xFFFFFF


def mac_of(ip: Ip) -> bytes:
    """Returns the MAC address of the device that has this address of the pod network.

    Every node can compute it, so none has to ask with ARP or NDP.
    """
    return b"\x02\x4f" + zlib.crc32(ip.packed).to_bytes(4, "big")
