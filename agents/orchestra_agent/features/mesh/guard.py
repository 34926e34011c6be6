"""Generates the nftables table that keeps traffic which is meant to be encrypted off all other devices.

The routes already send such packets into WireGuard. The table also drops them if another program has removed
a route or a routing rule, and it drops plaintext packets that claim to come from an encrypted peer.
"""

from collections.abc import Iterable, Sequence
from ipaddress import collapse_addresses, ip_network
from typing import Final

from orchestra.linux.ip import IpNetwork
from orchestra.linux.routing_rules import Mark
from orchestra.objects.network.sites import MESH_PORT
from orchestra_agent.features.mesh import other_vpns
from orchestra_agent.features.mesh.members import MeshPlan
from orchestra_agent.features.mesh.routes import SSH_PORT, TRANSIT_MARK
from orchestra_agent.network.addressing.layout import POD_DEVICE_PREFIX, VPN_DEVICE_PREFIX, KernelNames
from orchestra_agent.network.netfilter.base_rules import family_keyword

# The UDP port on which agents exchange probes, inside the tunnel.
PROBE_PORT: Final = 7073
# A chain that has rules whenever the table is intact.
CHAIN: Final = "leaving"


def guard_commands(names: KernelNames, plan: MeshPlan, vpn_ports: other_vpns.SourcePorts) -> list[str]:
    """Returns the nft commands that replace the table."""
    device = f'"{names.mesh_device}"'
    machines = map(ip_network, plan.private_addresses | plan.public_addresses | plan.same_site_addresses)
    tcp_ports = _listed(dict.fromkeys((SSH_PORT, *plan.control_ports)))
    to_own_pods = "\n".join(f"{family_keyword(each.version)} daddr {each} return" for each in plan.own_cidrs)
    mark_transit = f"meta mark set meta mark | {TRANSIT_MARK:#x}"
    of_other_vpns = "\n".join(f"{_has_mark(mark)} return" for mark in other_vpns.MARKS)
    table = f"""table inet {names.mesh_table} {{
    # The addresses that exist only behind the tunnel.
    {_sets("encrypted", (plan.cidr, *plan.encrypted_cidrs))}
    # The own addresses of the machines to which traffic is encrypted.
    {_sets("machines", machines)}
    # The addresses that only the tunnel and this machine may reach.
    {_sets("closed", (plan.cidr, *plan.closed_cidrs))}
    # The addresses behind the other members.
    {_sets("peers", plan.peer_networks)}
    # This chain runs before connection tracking.
    chain arriving {{
        type filter hook prerouting priority -300;
        iifname {device} goto from_mesh
        iifname "lo" return
        iifname "{POD_DEVICE_PREFIX}*" return
        iifname "{VPN_DEVICE_PREFIX}*" return
        ip saddr @encrypted4 drop
        ip6 saddr @encrypted6 drop
        ip daddr @closed4 drop
        ip6 daddr @closed6 drop
    }}
    # A relay passes packets on unchanged, and may get them in the middle of a connection.
    chain from_mesh {{
        # This spares most packets the lookup.
        {to_own_pods}
        ip daddr @peers4 notrack
        ip6 daddr @peers6 notrack
    }}
    # This chain runs after wg-quick's, which overwrites marks (-150), and before DNAT (-100).
    chain marking {{
        type filter hook prerouting priority -110;
        iifname {device} ct state untracked {mark_transit}
        iifname "orch*" return
        iifname "lo" return
        # A reply from a port that Docker publishes gets this machine's address, and so needs the tunnel.
        ct direction reply ct status & dnat != 0 return
        ip daddr @machines4 {mark_transit}
        ip6 daddr @machines6 {mark_transit}
    }}
    chain forwarded {{
        type filter hook forward priority 0;
        ct state established return
        # Other nodes must not use this one as a router into its LAN or to the internet.
        iifname {device} oifname != "orch*" goto only_translated
        # Nor must the machines of this LAN use it as a router into the mesh, except through Services.
        oifname {device} iifname != "orch*" goto only_translated
        # Only agents exchange probes.
        ip daddr {plan.cidr} udp dport {PROBE_PORT} drop
    }}
    # Accepts the connections of Services, and replies.
    chain only_translated {{
        ct status & dnat != 0 return
        ct state established,related return
        drop
    }}
    chain {CHAIN} {{
        type filter hook postrouting priority 0;
        # Tailscale tries all addresses of a peer, and must not choose a path through the mesh.
        oifname {device} udp dport {other_vpns.TAILSCALE_PORT} {_has_mark(other_vpns.TAILSCALE_MARK)} drop
        oifname {device} return
        oifname "{POD_DEVICE_PREFIX}*" return
        oifname "lo" return
        ip daddr @encrypted4 drop
        ip6 daddr @encrypted6 drop
        ip daddr @machines4 goto to_machine
        ip6 daddr @machines6 goto to_machine
    }}
    # These are the exemptions of routes.py, and neighbour discovery.
    chain to_machine {{
        udp sport {MESH_PORT} return
        tcp dport {{ {tcp_ports} }} return
        tcp sport {{ {tcp_ports} }} return
        icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} return
        fib saddr type != local iifname != "orch*" {_has_mark(Mark(TRANSIT_MARK, TRANSIT_MARK))} return
        fib saddr type != local drop
        {of_other_vpns}
        udp sport {{ {_listed(vpn_ports.of_all)} }} return
        # A reply may go to an ordinary client that has got such a port by chance.
        udp dport {{ {_listed(other_vpns.DESTINATION_PORTS)} }} ct direction original return
        drop
    }}
    {_full_tunnel_chains(device, vpn_ports.of_full_tunnels)}
    }}"""
    # Deleting a table that does not exist is an error, so it is added first.
    return [f"add table inet {names.mesh_table}", f"delete table inet {names.mesh_table}", table]


def firewall_matches(names: KernelNames, control_ports: Sequence[int]) -> dict[str, list[str]]:
    """Returns the packets that an iptables firewall has to accept for the mesh, by its built-in chain."""
    device = names.mesh_device
    wireguard = f"-p udp -m udp --dport {MESH_PORT}"
    to_masters = (f"-i {device} -p tcp -m multiport --dports {port}" for port in control_ports)
    return {
        "INPUT": [wireguard, f"-i {device} -p udp -m udp --dport {PROBE_PORT}", *to_masters],
        # Relayed packets, and those from pods to other machines' addresses and back.
        "FORWARD": [f"-o {device}"],
        "OUTPUT": [f"-p udp -m udp --sport {MESH_PORT}", f"-o {device}"],
    }


def _full_tunnel_chains(device: str, ports: Sequence[int]) -> str:
    """Returns the chains that keep the packets of full tunnels off the mesh's device, in both directions.

    Such a tunnel may enter the mesh before its port is known, and each then carries the other in a loop.
    Routing rules do not end that, because WireGuard sends through the device on which it has last received.
    It returns to the routes after 15 s without a reply.
    """
    if not ports:
        return ""
    return f"""
    chain to_full_tunnel {{
        type filter hook input priority 0;
        iifname {device} udp dport {{ {_listed(ports)} }} drop
    }}
    chain from_full_tunnel {{
        type filter hook output priority 0;
        oifname {device} udp sport {{ {_listed(ports)} }} drop
    }}"""


def _listed(ports: Iterable[int]) -> str:
    return ", ".join(map(str, ports))


def _has_mark(mark: Mark) -> str:
    return f"meta mark & {mark.mask:#x} == {mark.value:#x}"


def _sets(name: str, networks: Iterable[IpNetwork]) -> str:
    """Declares the sets NAME4 and NAME6."""
    listed = list(networks)
    # nft rejects intervals that overlap.
    by_version = {
        4: list(map(str, collapse_addresses(each for each in listed if each.version == 4))),
        6: list(map(str, collapse_addresses(each for each in listed if each.version == 6))),
    }
    declarations = []
    for version, elements in by_version.items():
        content = f"elements = {{ {', '.join(elements)} }};" if elements else ""
        declarations.append(f"set {name}{version} {{ type ipv{version}_addr; flags interval; {content} }}")
    return "\n".join(declarations)
