"""A public VM and a Pi at home, with their applications, and the machines that try to reach them."""

import contextlib
import resource
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

from scripts.harness.network import CENTRE, run_ip, run_with_input
from scripts.site_network.ipv6 import add_ipv6
from scripts.site_network.layout import Lan, PublicMachine
from scripts.site_network.network import router_of
from tests.integration.features.vpn.clients import CAFE
from tests.integration.sites_cluster import SitesCluster

NODES: Final = ("vm", "pi")
# A machine on the internet, another customer in the VM's subnet, and a machine on the Pi's LAN.
STRANGER: Final = "stranger"
NEIGHBOUR: Final = "neighbour"
TV: Final = "tv"
MASTER_FLAGS: Final = (
    "--pod-cidr=10.244.0.0/16,fd00:10:244::/56",
    "--load-balancer-pool=192.168.1.240-192.168.1.249",
    "--acme-directory=off",
)
# They contain the ranges of pods, Services, the mesh and the VPN.
_INNER_RANGES: Final = ("10.0.0.0/8", "fd00::/8")
_HOME: Final = Lan("home", ["pi", TV])
_DUAL_STACK_SITES: Final = (PublicMachine("vm"), _HOME, PublicMachine(STRANGER))


class Scene(SitesCluster):
    """The master runs on the VM. The neighbour and the TV route all inner ranges to the node beside them.

    The home router is the worst that an owner can have: it passes IPv6 unfiltered, and forwards every IPv4
    port to the Pi. So only the nodes themselves keep strangers out.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, [*_DUAL_STACK_SITES, PublicMachine(NEIGHBOUR), CAFE])
        self.ipv6: dict[str, str] = {}

    def addresses(self, machine: str) -> tuple[str, str]:
        """Returns the IPv4 and the IPv6 address of a machine's own device."""
        if machine == NEIGHBOUR:
            return str(IPv4Address(self.network.address("vm")) + 1), str(IPv6Address(self.ipv6["vm"]) + 1)
        return self.network.address(machine), self.ipv6[machine]

    def connect_machines(self) -> None:
        self.ipv6 = add_ipv6(self.network, _DUAL_STACK_SITES)
        rules = f"""
            delete table ip6 router
            add rule ip router prerouting iifname wan dnat to {self.network.address("pi")}
        """
        run_with_input(self.within(router_of(_HOME.name), "nft", "-f", "-"), rules)
        self._ip(CENTRE, f"link add link port-vm name eth1 netns {self._namespace(NEIGHBOUR)} type macvlan")
        ipv4, ipv6 = self.addresses(NEIGHBOUR)
        self._ip(
            NEIGHBOUR,
            "link delete eth0",
            f"address add {ipv4}/29 dev eth1",
            f"address add {ipv6}/64 dev eth1 nodad",
            "link set eth1 up",
            f"route add {_HOME.subnet} via {self.network.address('vm')}",
        )
        for machine, node in ((NEIGHBOUR, "vm"), (TV, "pi")):
            routes = zip(_INNER_RANGES, self.addresses(node), strict=True)
            self._ip(machine, *(f"route add {cidr} via {gateway}" for cidr, gateway in routes))

    def _namespace(self, machine: str) -> str:
        return Path(self.network.namespace(machine)).name

    def _ip(self, machine: str, *lines: str) -> None:
        run_ip(lines, self._namespace(machine))


@contextlib.contextmanager
def new_scene(directory: Path) -> Iterator[Scene]:
    """Yields the machines, on which nothing runs yet."""
    # Each attempt has a socket.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Scene(directory) as scene:
        scene.connect_machines()
        yield scene
