"""Finds and ends the open connections that a change of NetworkPolicies has forbidden.

The nftables rules check only a connection's first packet. So this module searches the kernel's conntrack
entries (*flows*), and deletes those that are now forbidden. Their next packets are then checked again.

All functions block, and raise OSError.
"""

import socket
import struct
import sys
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

from orchestra.linux.netlink import NESTED, NETFILTER, Netlink
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.network.addressing.layout import DNS_PORT, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack
from orchestra_agent.network.netfilter.conntrack import ConntrackEntry
from orchestra_agent.network.policies.catalog import EGRESS, INGRESS
from orchestra_agent.network.policies.model import PolicyTableModel
from orchestra_agent.network.policies.sets import SetsConnection
from orchestra_agent.network.policies.table import NOTHING, SetChange, port_key
from orchestra_agent.node.address import is_assigned

# The bytes that mark a conntrack entry in TCP's TIME_WAIT: the type of the nested attribute
# CTA_PROTOINFO_TCP, and then the length, type and value of its state. A busy node has mostly such entries, so
# they are skipped undecoded.
_TIME_WAIT: Final = struct.pack("=HHHB", NESTED | 1, 5, 1, 7)


class FlowChecker:
    """Computes the verdict that the table's rules would give on the first packet of a flow."""

    def __init__(self, layout: NetworkLayout, model: PolicyTableModel) -> None:
        self._layout = layout
        self._model = model
        # Maps every address that a pod on this node can have to its number.
        self._pod_numbers = {
            str(family.node_cidr[number]): number
            for family in layout.families
            for number in layout.pod_numbers
        }
        self._dns_address = str(layout.families[0].gateway)
        self._allows = lru_cache(4096)(self._allows_uncached)

    def forbids(self, flow: ConntrackEntry) -> bool:
        """Returns whether a policy forbids a flow. `flow.client` is the source of its first packet."""
        # Policies apply to the destination after DNAT, which is the source of the replies. DNS is the
        # exception: DNAT redirects port 53 to the port on which the node's DNS server really listens, but
        # policies must still see port 53.
        is_dns = flow.reply_source.host == self._dns_address and flow.original_destination.port == DNS_PORT
        port = DNS_PORT if is_dns else flow.reply_source.port
        server = flow.reply_source.host
        # The other exception is a node's address that DNAT has replaced by that of the node's host namespace.
        if flow.original_destination.host.startswith("127.") and self._is_host_namespace(server):
            server = flow.original_destination.host
        return not self._allows(flow.client.host, server, flow.protocol, port)

    def _is_host_namespace(self, address: str) -> bool:
        """Whether an address leads to the network namespace of a local node's hostNetwork pods."""
        family = self._layout.family(4)
        if family is None or not self._layout.allows_host_namespace:
            return False
        ip = ip_address(address)
        return ip in family.cluster_cidr and not int(ip) & int(family.node_cidr.hostmask)

    def _allows_uncached(self, client: str, server: str, protocol: int, port: int) -> bool:
        if client == server:
            return True
        # An address that is no pod of this node gets the number 0, for which the model allows everything.
        if not self._model.verdicts.allows(self._pod_numbers.get(client, 0), EGRESS, server, protocol, port):
            return False
        if self._model.verdicts.allows(self._pod_numbers.get(server, 0), INGRESS, client, protocol, port):
            return True
        return self._is_host_namespace(client) or self._is_node(client)

    def _is_node(self, address: str) -> bool:
        """Returns whether an address is this node's own, from which every pod accepts connections."""
        ip = ip_address(address)
        family = self._layout.family(ip.version)
        if family is not None and ip in family.cluster_cidr:
            # The ingress proxy's source address is the last one of the node's pod CIDR. Policies do apply to
            # the proxy, so that address does not count as the node.
            host_mask = int(family.node_cidr.hostmask)
            if int(ip) & host_mask == host_mask:
                return False
        return is_assigned(address)


@netns.in_pod_network
def find_forbidden(layout: NetworkLayout, model: PolicyTableModel) -> list[ConntrackEntry]:
    """Returns the flows that seem forbidden.

    Another thread may change the model meanwhile, so `end_forbidden` checks each of them again.
    """
    checker = FlowChecker(layout, model)
    forbidden = []
    with Netlink(NETFILTER) as kernel:
        for family in layout.families:
            socket_family = family_of(family.gateway)
            for body in conntrack.dump_entries(kernel, socket_family):
                # After a header of four bytes, an entry has the tuples of its two directions. They have the
                # same length, which is in the first two bytes of each. The search for _TIME_WAIT skips the
                # tuples' addresses, which could contain the same bytes by chance.
                tuple_bytes = int.from_bytes(body[4:6], sys.byteorder)
                if body.find(_TIME_WAIT, 2 * tuple_bytes) < 0:
                    flow = conntrack.decode_entry(body)
                    if checker.forbids(flow):
                        forbidden.append(flow)
    return forbidden


@netns.in_pod_network
def end_forbidden(
    layout: NetworkLayout,
    model: PolicyTableModel,
    sets: SetsConnection,
    table: str,
    flows: Iterable[ConntrackEntry],
) -> None:
    """Ends the flows that are forbidden. The model must match the table, and not change meanwhile.

    `sets` is a netlink connection to netfilter. It is used to change the sets of the nftables table `table`,
    and to delete the conntrack entries.
    """
    forbidden = list(filter(FlowChecker(layout, model).forbids, flows))
    # Without its conntrack entry, a UDP or SCTP reply would open the connection again in the opposite
    # direction. So the reply directions are first added to a set that blocks them for some seconds. These are
    # its keys, by IP version: both addresses, and then both ports, each padded to four bytes by `port_key`.
    reply_keys: dict[int, set[bytes]] = {}
    for flow in forbidden:
        if flow.protocol != socket.IPPROTO_TCP and flow.reply_source.port:
            source = ip_address(flow.reply_source.host)
            destination = ip_address(flow.reply_destination.host)
            ports = port_key(flow.reply_source.port) + port_key(flow.reply_destination.port)
            reply_keys.setdefault(source.version, set()).add(source.packed + destination.packed + ports)
    # The sets are named `ended4` and `ended6`. In each element, `NOTHING, b""` says that the key has no value
    # or flags attached.
    sets.commit(
        table,
        [
            SetChange(f"ended{version}", is_added=True, elements=[(key, NOTHING, b"") for key in keys])
            for version, keys in reply_keys.items()
        ],
    )
    for flow in forbidden:
        conntrack.delete(sets, flow)
