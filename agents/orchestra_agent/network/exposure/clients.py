"""Derives from the machine's addresses which clients are no strangers, and whether the machine is public."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import IPv4Network, IPv6Address, IPv6Network, collapse_addresses, ip_address, ip_network
from itertools import groupby
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.network.sites import PRIVATE_RANGES

# Besides the usual private ranges, VPNs and proxies take the ranges for benchmarks and for 464XLAT.
UNROUTED: Final = tuple(map(ip_network, (*PRIVATE_RANGES, "198.18.0.0/15", "192.0.0.0/29")))
# The kinds of devices whose addresses lead into a VPN, or nowhere, whatever range they are from.
_INDIRECT_KINDS: Final = ("tun", "wireguard", "dummy")
# The names that Docker and Podman give their bridges.
_CONTAINER_BRIDGE: Final = re.compile(r"docker0|br-[0-9a-f]{12}|(cni-)?podman\d+")


class DeviceAddress(NamedTuple):
    """An address of the machine that is neither loopback nor link-local."""

    device: str
    # As in `Link.kind`.
    kind: str
    ip: Ip
    prefix_length: int

    @property
    def network(self) -> IpNetwork:
        return ip_network((self.ip, self.prefix_length), strict=False)

    @property
    def is_public(self) -> bool:
        return not any(self.ip in each for each in UNROUTED)


class Machine(NamedTuple):
    """How the machine is attached to the internet."""

    # The devices on which the hoster's other customers may be neighbours, who can forge any source address.
    public_devices: tuple[str, ...] = ()
    # The clients beyond UNROUTED, or on a public device: the LAN's IPv6 prefixes, the private subnets of
    # public devices, and the machine's own public addresses.
    local_networks: tuple[IpNetwork, ...] = ()
    # The bridges of the machine's other containers, which reach pods and cluster IPs as its programs do.
    container_bridges: tuple[str, ...] = ()


def describe_machine(addresses: Iterable[DeviceAddress]) -> Machine:
    """Classifies each device by its addresses.

    A device with a public IPv4 address is public. One with only public IPv6 addresses is public unless it
    also has a private subnet, as every device at home has. Its IPv6 prefixes are then the LAN's.
    """
    public_devices = []
    bridges = []
    networks: list[IpNetwork] = []
    for device, found in groupby(sorted(addresses, key=lambda each: each.device), lambda each: each.device):
        own = list(found)
        if own[0].kind == "bridge" and _CONTAINER_BRIDGE.fullmatch(device):
            bridges.append(device)
        public = [each for each in own if each.is_public]
        subnets = [each.network for each in own if not each.is_public and each.network.num_addresses > 2]
        is_on_lan = bool(subnets) and all(each.ip.version == 6 for each in public)
        if own[0].kind in _INDIRECT_KINDS or not public:
            networks += (ip_network(each.ip) for each in public)
        elif is_on_lan:
            networks += (each.network for each in public)
        else:
            public_devices.append(device)
            networks += [*subnets, *(ip_network(each.ip) for each in public)]
    return Machine(tuple(public_devices), collapsed(networks), tuple(bridges))


@dataclass(frozen=True)
class Clients:
    """The clients that are no strangers to this node."""

    machine: Machine = field(default_factory=Machine)
    # The networks that the owner has added.
    trusted: tuple[IpNetwork, ...] = ()
    # The ranges of pods, and the addresses of the nodes that are not in UNROUTED.
    cluster: tuple[IpNetwork, ...] = ()

    @cached_property
    def networks(self) -> tuple[IpNetwork, ...]:
        """All their addresses. That suffices where a TCP handshake has shown that the source is real."""
        return collapsed((*UNROUTED, *self.machine.local_networks, *self.trusted, *self.cluster))

    def is_stranger(self, ip: Ip) -> bool:
        return not any(ip in each for each in self.networks)

    def is_stranger_peer(self, host: str) -> bool:
        """Whether a socket's peer is a stranger. A socket at :: reports IPv4 peers as ::ffff:A.B.C.D."""
        try:
            ip = ip_address(host)
        except ValueError:
            # The peer has already reset the connection.
            return True
        return self.is_stranger(ip.ipv4_mapped or ip if isinstance(ip, IPv6Address) else ip)


def collapsed(networks: Iterable[IpNetwork]) -> tuple[IpNetwork, ...]:
    """Returns the same addresses as sorted networks that do not overlap, IPv4 first."""
    listed: Sequence[IpNetwork] = list(networks)
    return (
        *collapse_addresses(each for each in listed if isinstance(each, IPv4Network)),
        *collapse_addresses(each for each in listed if isinstance(each, IPv6Network)),
    )
