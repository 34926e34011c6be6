"""Builds a test network of sites, and breaks it in the ways in which real networks break.

The central namespace (`CENTRE`) is the internet. It routes between the sites' public addresses, and silently
drops packets from or to any other address. Its device `port-SITE` is its end of a site's link. Faults of a
link are rules in that namespace, so that a machine's own rules and routes are only what its programs made.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network
from pathlib import Path

from scripts.harness.network import CENTRE, Network, remove_namespace, run_ip, run_with_input
from scripts.site_network import layout, slow_link
from scripts.site_network.capture import Capture
from scripts.site_network.layout import CloudVm, Lan, PublicMachine, Site

# The priorities of the routing rules that lead packets through a site's `slow_link.py`, in the order in which
# they apply: a packet leaves its site, has passed its destination's slow link, or has yet to pass it.
_LEAVING = 100
_ARRIVED = 200
_ARRIVING = 300


def router_of(site: str) -> str:
    """Returns the name of a site's router, which `namespace` and `entered` accept like a machine's."""
    return f"{site}_router"


class SiteNetwork(Network):
    """The namespaces of several sites. All methods raise OSError if a command fails."""

    def __init__(self, run: int, sites: Sequence[Site], prefix: str = "orch-sites") -> None:
        """`run` and `prefix` make the namespaces' names unique. Raises: ValueError for unusable sites."""
        self._links = layout.link_subnets(sites)
        self._sites = {site.name: site for site in sites}
        self._site_of = {machine: site for site in sites for machine in layout.machines_of(site)}
        super().__init__(run, list(self._site_of), prefix)
        for site in sites:
            self._hosts |= layout.machine_addresses(site, self._links[site.name])
        self._routers = [router_of(site.name) for site in sites if not isinstance(site, PublicMachine)]
        self._address_changes = dict.fromkeys(self._sites, 0)
        # For each site, the ADDRESS:PORT to which its router forwards each (protocol, public port).
        self._forwarded: dict[str, dict[tuple[str, int], str]] = {name: {} for name in self._sites}
        # The nftables matches of the packets that the internet drops.
        self._cuts: set[str] = set()
        self._udp_blocks: set[str] = set()
        self._slow_links: dict[str, subprocess.Popen[bytes]] = {}

    def site_of(self, machine: str) -> Site:
        """Returns a machine's site."""
        return self._site_of[machine]

    def public_address(self, name: str) -> str:
        """Returns the address under which the internet sees a site or a machine."""
        site = name if name in self._sites else self._site_of[name].name
        return layout.public_address(self._links[site], self._address_changes[site])

    def make(self) -> None:
        """Creates the namespaces, their links and the routers' rules."""
        run_ip([f"netns add {self._name(each)}" for each in (CENTRE, *self._routers, *self._hosts)])
        self._set_sysctls(CENTRE, "ip_forward=1", "conf/all/rp_filter=0", "conf/default/rp_filter=0")
        # The internet's own packets, such as ICMP errors, come back to it from a slow link.
        self._set_sysctls(CENTRE, "conf/all/accept_local=1")
        lines = ["link set lo up", "route add blackhole default"]
        for name, site in self._sites.items():
            edge, device = self._edge(site)
            link = self._links[name]
            lines.append(f"link add port-{name} type veth peer name {device} netns {self._name(edge)}")
            lines.append(f"address add {link[1]}/{link.prefixlen} dev port-{name}")
            lines.append(f"link set port-{name} up")
        self._ip(CENTRE, *lines)
        self._load_internet_rules()
        for site in self._sites.values():
            edge, device = self._edge(site)
            self._ip(edge, "link set lo up", f"link set {device} up", *self._public_address_lines(site))
            if not isinstance(site, PublicMachine):
                self._make_private_network(site)

    def remove(self) -> None:
        """Removes the namespaces and kills the processes in them. Safe to call twice."""
        for site in list(self._slow_links):
            self._stop_slow_link(site)
        super().remove()
        for router in self._routers:
            remove_namespace(self._name(router))

    def change_public_address(self, site: str) -> str:
        """Gives a site another public address, and returns it. Its router forgets all NAT mappings."""
        edge, device = self._edge(self._sites[site])
        old = f"{self.public_address(site)}/{self._links[site].prefixlen}"
        self._address_changes[site] += 1
        self._ip(edge, f"address del {old} dev {device}", *self._public_address_lines(self._sites[site]))
        self._ip(CENTRE, f"neighbour flush dev port-{site}")
        if edge == site:
            self._hosts[site] = self.public_address(site)
        else:
            self.restart_router(site)
        return self.public_address(site)

    def remove_ipv4(self, machine: str, ipv6_address: str) -> None:
        """Leaves a machine only with the address that `ipv6.add_ipv6` has given it."""
        self._ip(machine, f"address flush dev eth0 to {self.address(machine)}/32")
        self._hosts[machine] = ipv6_address

    def restart_router(self, site: str) -> None:
        """Makes a site's router forget all connections and NAT mappings."""
        self._run(router_of(site), ["conntrack", "--flush"])

    def forward_port(self, machine: str, protocol: str, port: int, *, public_port: int = 0) -> None:
        """Makes the router of a LAN forward a "tcp" or "udp" port to a machine, by default from the same port."""
        site = self._site_of[machine]
        if not isinstance(site, Lan):
            raise ValueError(f"all ports of {machine} are reachable already")
        self._forwarded[site.name][protocol, public_port or port] = f"{self.address(machine)}:{port}"
        self._load_router_rules(site)

    def block_udp(self, site: str) -> None:
        """Drops all UDP on a site's link, in both directions."""
        self._udp_blocks |= self._udp_matches(site)
        self._load_internet_rules()

    def unblock_udp(self, site: str) -> None:
        """Undoes `block_udp`."""
        self._udp_blocks -= self._udp_matches(site)
        self._load_internet_rules()

    def cut_site(self, site: str) -> None:
        """Drops all packets on a site's link. Its machines still reach each other."""
        self._cuts |= self._link_matches(site)
        self._load_internet_rules()

    def heal_site(self, site: str) -> None:
        """Undoes `cut_site`."""
        self._cuts -= self._link_matches(site)
        self._load_internet_rules()

    def cut_between(self, one: str, other: str) -> None:
        """Drops all packets between two sites until `heal`. Both still reach the other sites."""
        for source, destination in ((one, other), (other, one)):
            self._cuts.add(f"ip saddr {self._links[source]} ip daddr {self._links[destination]}")
        self._load_internet_rules()

    def heal(self) -> None:
        """Ends all cuts of machines and of sites. Blocked UDP and slow links remain."""
        super().heal()
        self._cuts.clear()
        self._load_internet_rules()

    def link(self, machine: str, *, up: bool) -> None:
        """Sets the machine's link up or down. While it is down, nothing reaches the machine."""
        site = self._site_of[machine]
        switch = CENTRE if isinstance(site, PublicMachine) else router_of(site.name)
        self._ip(switch, f"link set port-{machine} {'up' if up else 'down'}")

    def set_mtu(self, site: str, mtu: int) -> None:
        """Sets the MTU of a site's link. Machines behind a router learn it only from ICMP errors."""
        edge, device = self._edge(self._sites[site])
        self._ip(edge, f"link set {device} mtu {mtu}")
        self._ip(CENTRE, f"link set port-{site} mtu {mtu}")

    def slow_down(self, site: str, *, delay_ms: float = 0, loss: float = 0, seed: int = 0) -> None:
        """Delays and drops packets on a site's link, in each direction. With the defaults it is fast again.

        Args:
            site: The site.
            delay_ms: The delay in one direction. The round-trip time grows by twice as much.
            loss: The probability, from 0 to 1, that a packet is dropped.
            seed: The seed of the random choice of those packets.
        """
        table = 100 + list(self._sites).index(site)
        device = f"slow-{site}"
        rules = [
            f"priority {_LEAVING} iif port-{site} lookup {table}",
            f"priority {_ARRIVED} iif {device} to {self._links[site]} lookup main",
            f"priority {_ARRIVING} to {self._links[site]} lookup {table}",
        ]
        if site in self._slow_links:
            self._ip(CENTRE, *(f"rule del {rule}" for rule in rules))
            self._stop_slow_link(site)
        if not delay_ms and not loss:
            return
        command = [sys.executable, "-IS", slow_link.__file__, device, str(delay_ms), str(loss), str(seed)]
        process = subprocess.Popen(self._within(CENTRE, command), stdout=subprocess.PIPE)
        self._slow_links[site] = process
        assert process.stdout is not None
        with process.stdout:
            if not process.stdout.readline():
                raise OSError(f"could not create the TUN device {device}")
        self._ip(
            CENTRE,
            f"link set {device} txqueuelen 10000 up",
            f"route add default dev {device} table {table}",
            *(f"rule add {rule}" for rule in rules),
        )

    @contextlib.contextmanager
    def capture(self, site: str) -> Iterator[Capture]:
        """Records the IP packets on a site's link, including those from the site that the internet drops."""
        with self.entered(CENTRE):
            capture = Capture(f"port-{site}")
        with contextlib.closing(capture):
            yield capture

    def _source_seen_by(self, receiver: str, sender: str) -> str:
        # NAT hides which machine of another site has sent a packet, so `cut` affects all of them.
        site = self._site_of[sender]
        return self.address(sender) if site is self._site_of[receiver] else str(self._links[site.name])

    def _make_private_network(self, site: CloudVm | Lan) -> None:
        subnet = IPv4Network(site.subnet)
        lines = ["link add lan type bridge", f"address add {subnet[1]}/{subnet.prefixlen} dev lan"]
        for machine in layout.machines_of(site):
            lines.append(f"link add port-{machine} type veth peer name eth0 netns {self._name(machine)}")
            lines.append(f"link set port-{machine} master lan up")
        self._ip(router_of(site.name), *lines, "link set lan up")
        self._set_sysctls(router_of(site.name), "ip_forward=1")
        # With br_netfilter, the router's firewall would also see the traffic within the LAN.
        with self.entered(router_of(site.name)):
            bridge_filter = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
            if bridge_filter.exists():
                bridge_filter.write_text("0")
        self._load_router_rules(site)
        for machine in layout.machines_of(site):
            self._ip(
                machine,
                "link set lo up",
                f"address add {self.address(machine)}/{subnet.prefixlen} dev eth0",
                "link set eth0 up",
                f"route add default via {subnet[1]}",
            )

    def _edge(self, site: Site) -> tuple[str, str]:
        """Returns the machine or router that has the site's public address, and the device that has it."""
        return (site.name, "eth0") if isinstance(site, PublicMachine) else (router_of(site.name), "wan")

    def _public_address_lines(self, site: Site) -> list[str]:
        _, device = self._edge(site)
        link = self._links[site.name]
        return [
            f"address add {self.public_address(site.name)}/{link.prefixlen} dev {device}",
            f"route replace default via {link[1]}",
        ]

    def _link_matches(self, site: str) -> set[str]:
        return {f"ip saddr {self._links[site]}", f"ip daddr {self._links[site]}"}

    def _udp_matches(self, site: str) -> set[str]:
        return {f"{match} ip protocol udp" for match in self._link_matches(site)}

    def _load_internet_rules(self) -> None:
        forged = [f'iifname "port-{site}" ip saddr != {link}' for site, link in self._links.items()]
        rules = "".join(f"{match} drop\n" for match in (*forged, *self._cuts, *self._udp_blocks))
        chain = f"chain faults {{\ntype filter hook prerouting priority raw\n{rules}}}"
        self._run(CENTRE, ["nft", "-f", "-"], f"flush ruleset\ntable ip internet {{\n{chain}\n}}\n")

    def _load_router_rules(self, site: CloudVm | Lan) -> None:
        rules = layout.router_rules(site, self._forwarded[site.name])
        self._run(router_of(site.name), ["nft", "-f", "-"], rules)

    def _stop_slow_link(self, site: str) -> None:
        """Ends a slow link's process. Its TUN device and the route to it disappear with it."""
        process = self._slow_links.pop(site)
        process.kill()
        process.wait()

    def _set_sysctls(self, machine: str, *settings: str) -> None:
        with self.entered(machine):
            for setting in settings:
                name, value = setting.split("=")
                Path("/proc/sys/net/ipv4", name).write_text(value)

    def _name(self, machine: str) -> str:
        return Path(self.namespace(machine)).name

    def _within(self, machine: str, command: Sequence[str]) -> list[str]:
        return ["nsenter", f"--net={self.namespace(machine)}", *command]

    def _ip(self, machine: str, *lines: str) -> None:
        run_ip(lines, self._name(machine))

    def _run(self, machine: str, command: Sequence[str], text: str = "") -> None:
        run_with_input(self._within(machine, command), text)
