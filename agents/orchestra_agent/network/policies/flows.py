"""Finds and ends the connections that policies have come to forbid. All functions block, and raise OSError.

The rules judge only a connection's first packet. Once the kernel has forgotten a connection, its next packet
is a first one again.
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
from orchestra_agent.network.policies.model import Model
from orchestra_agent.network.policies.sets import Sets
from orchestra_agent.network.policies.table import NOTHING, Change, port_key
from orchestra_agent.node.address import is_assigned

# The attributes that say that a TCP connection has ended. A busy node has far more of those than of others.
_TIME_WAIT: Final = struct.pack("=HHHB", NESTED | 1, 5, 1, 7)


class Judge:
    """Gives the verdict that the table's rules would give on the first packet of a flow."""

    def __init__(self, layout: NetworkLayout, model: Model) -> None:
        self._layout = layout
        self._model = model
        self._pods = {
            str(family.node_cidr[number]): number
            for family in layout.families
            for number in layout.pod_numbers
        }
        self._dns = str(layout.families[0].gateway)
        self._allows = lru_cache(4096)(self._decide)

    def forbids(self, flow: ConntrackEntry) -> bool:
        """Whether a policy forbids a flow."""
        is_dns = flow.reply_source.host == self._dns and flow.original_destination.port == DNS_PORT
        port = DNS_PORT if is_dns else flow.reply_source.port
        return not self._allows(flow.client.host, flow.reply_source.host, flow.protocol, port)

    def _decide(self, client: str, server: str, protocol: int, port: int) -> bool:
        if client == server:
            return True
        return self._model.allows(self._pods.get(client, 0), EGRESS, server, protocol, port) and (
            self._model.allows(self._pods.get(server, 0), INGRESS, client, protocol, port)
            or self._is_node(client)
        )

    def _is_node(self, address: str) -> bool:
        ip = ip_address(address)
        family = self._layout.family(ip.version)
        if (
            family is not None
            and ip in family.cluster_cidr
            and ~int(ip) & int(family.node_cidr.hostmask) == 0
        ):
            return False
        return is_assigned(address)


@netns.in_pod_network
def suspects(layout: NetworkLayout, model: Model) -> list[ConntrackEntry]:
    """Returns the flows that seem forbidden. Another thread may change the model meanwhile."""
    judge = Judge(layout, model)
    found = []
    with Netlink(NETFILTER) as kernel:
        for family in layout.families:
            for body in conntrack.dump_entries(kernel, family_of(family.gateway)):
                # The search begins after the two directions, whose addresses may have any bytes.
                if body.find(_TIME_WAIT, 2 * int.from_bytes(body[4:6], sys.byteorder)) < 0:
                    flow = conntrack.decode_entry(body)
                    found += [flow] * judge.forbids(flow)
    return found


@netns.in_pod_network
def end(layout: NetworkLayout, model: Model, sets: Sets, table: str, flows: Iterable[ConntrackEntry]) -> None:
    """Ends those of these flows that are forbidden. The model must be that of the table, and hold still."""
    forbidden = list(filter(Judge(layout, model).forbids, flows))
    ways_back: dict[int, set[bytes]] = {}
    for flow in forbidden:
        if flow.protocol != socket.IPPROTO_TCP and flow.reply_source.port:
            ips = [ip_address(each.host) for each in (flow.reply_source, flow.reply_destination)]
            key = (
                ips[0].packed
                + ips[1].packed
                + port_key(flow.reply_source.port)
                + port_key(flow.reply_destination.port)
            )
            ways_back.setdefault(ips[0].version, set()).add(key)
    sets.commit(
        table,
        [
            Change(f"ended{each}", True, [(key, NOTHING, b"") for key in keys])
            for each, keys in ways_back.items()
        ],
    )
    for flow in forbidden:
        conntrack.delete(sets, flow)
