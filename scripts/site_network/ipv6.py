"""Adds IPv6 to a `SiteNetwork`. The network's faults, such as cuts, affect only IPv4."""

from collections.abc import Sequence
from pathlib import Path

from scripts.harness.network import CENTRE, run_ip, run_with_input
from scripts.site_network.layout import Lan, PublicMachine
from scripts.site_network.network import SiteNetwork, router_of

# As on a home router: the LAN has public addresses, and nothing comes in unasked.
_FIREWALL = """
    table ip6 router {
        chain forward {
            type filter hook forward priority filter
            iifname wan ct state != { established, related } drop
        }
    }
"""


def add_ipv6(network: SiteNetwork, sites: Sequence[PublicMachine | Lan]) -> dict[str, str]:
    """Gives these sites IPv6, and returns each machine's address. Call it once, after `forward_port`."""
    addresses = {}
    _enable_forwarding(network, CENTRE)
    for number, site in enumerate(sites, 1):
        link = f"2001:db8:{number}"
        _configure(network, CENTRE, f"port-{site.name}", f"{link}::1")
        if isinstance(site, PublicMachine):
            addresses[site.name] = f"{link}::2"
            _configure(network, site.name, "eth0", f"{link}::2", router=f"{link}::1")
            continue
        router = router_of(site.name)
        _enable_forwarding(network, router)
        _configure(network, router, "wan", f"{link}::2", router=f"{link}::1")
        _configure(network, router, "lan", f"{link}:1::1")
        _ip(network, CENTRE, f"route add {link}:1::/64 via {link}::2")
        run_with_input(["nsenter", f"--net={network.namespace(router)}", "nft", "-f", "-"], _FIREWALL)
        for host, machine in enumerate(site.machines, 11):
            addresses[machine] = f"{link}:1::{host}"
            _configure(network, machine, "eth0", addresses[machine], router=f"{link}:1::1")
    return addresses


def _configure(network: SiteNetwork, machine: str, device: str, address: str, router: str = "") -> None:
    routes = [f"route add ::/0 via {router}"] if router else []
    _ip(network, machine, f"address add {address}/64 dev {device} nodad", *routes)


def _enable_forwarding(network: SiteNetwork, machine: str) -> None:
    with network.entered(machine):
        Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")


def _ip(network: SiteNetwork, machine: str, *lines: str) -> None:
    run_ip(lines, Path(network.namespace(machine)).name)
