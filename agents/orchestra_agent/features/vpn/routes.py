"""Writes the routes to the VPN's clients, and routing rules that cut them off if the nftables table is gone.

Another program may delete that table while the agent is stopped, as `nft flush ruleset` does. So the table
sets a bit in the mark of the packets from and to clients, and routing rules stop the packets that lack it:

1. This machine's own packet to a client is routed to the pods' gateway device, which leads nowhere. If the
   table marks the packet, the kernel routes it again. A blackhole route would not do, because sending would
   fail before the table sees the packet.
2. Any other packet to a client is dropped. In IPv4, this rule also makes the reverse path filter drop a
   packet from a client instead of forwarding it.
3. IPv6 has no such filter, so a further rule drops the packets from the device. In IPv4 that rule would make
   other devices' reverse path filters, which ignore the mark, drop the replies.

The kernel delivers packets for its own addresses before it consults these rules. So without the table, a
client can still send datagrams to this machine, but it gets no reply, and cannot open a TCP connection. The
functions block.
"""

from ipaddress import IPv4Network

from orchestra.linux.routing_rules import Rule, set_rules
from orchestra.linux.rtnetlink import MAIN_TABLE, Route, Rtnetlink, family_of
from orchestra.objects.network import vpn
from orchestra_agent.features.vpn.table import CHECKED_MARK, TableContent
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import (
    VPN_DEVICE_PREFIX,
    VPN_RULE_PRIORITIES,
    VPN_UNCHECKED_TABLE,
)


def sync_routes(content: TableContent, link: int) -> None:
    """Adds the missing routes and rules. `link` is the ifindex of the WireGuard device. Raises: OSError."""
    names = content.names
    # Makes the device's reverse path filter look up a packet's source with the packet's mark.
    devices.ensure_sysctl(f"ipv4/conf/{names.vpn_device}/src_valid_mark", 1)
    # The proxy of a local cluster listens on a loopback address.
    needs_loopback = any(each.listening_ip.is_loopback for each in content.proxy_ports)
    devices.ensure_sysctl(f"ipv4/conf/{names.vpn_device}/route_localnet", int(needs_loopback))
    first, later = VPN_RULE_PRIORITIES
    rules = []
    with Rtnetlink() as kernel:
        present = {(route.to, route.link, route.table) for route in kernel.routes()}
        dead_end = kernel.link(names.gateway_device).ifindex
        for family in content.families:
            clients = vpn.client_range(content.cidr, family.version)
            if (clients, dead_end, VPN_UNCHECKED_TABLE) not in present:
                # A socket takes its source address and its segment size from this route.
                source = vpn.gateway_address(content.cidr, family.version)
                route = Route(clients, dead_end, source=source, metric=names.route_metric, mtu=vpn.VPN_MTU)
                kernel.set_route(route._replace(table=VPN_UNCHECKED_TABLE))
            if (clients, link, MAIN_TABLE) not in present:
                kernel.set_route(Route(clients, link))
            unchecked = Rule(family_of(clients), later, without_mark=CHECKED_MARK)
            rules += [
                unchecked._replace(priority=first, to=clients, input_device="lo", table=VPN_UNCHECKED_TABLE),
                unchecked._replace(to=clients, drops=True),
            ]
            if family.version == 6:
                rules.append(unchecked._replace(input_device=names.vpn_device, drops=True))
        set_rules(kernel, VPN_RULE_PRIORITIES, rules)


def check_range_is_free(cidr: IPv4Network) -> None:
    """Raises OSError if the clients' range overlaps one of the machine's networks."""
    with Rtnetlink() as kernel:
        vpn_links = {link.ifindex for link in kernel.links() if link.name.startswith(VPN_DEVICE_PREFIX)}
        for route in kernel.routes():
            is_own = route.link in vpn_links or route.table == VPN_UNCHECKED_TABLE
            if is_own or route.to.version != 4 or not route.to.overlaps(cidr):
                continue
            # A wider route through a router does not mean that these addresses are in use there.
            if route.to.prefixlen >= cidr.prefixlen or (route.via is None and route.to.prefixlen >= 8):
                raise OSError(
                    f"the clients' range {cidr} overlaps its network {route.to}: set another with "
                    "`orchestra vpn gateway --cidr`"
                )
