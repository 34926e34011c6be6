"""Decides which site's nodes announce an address."""

from collections.abc import Collection
from ipaddress import ip_network
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.services.frontends import parse_ip

# The prefix lengths of other sites' networks are unknown. These are the widest usual ones, by IP version.
_LAN_PREFIX: Final = {4: 16, 6: 64}


class OtherSites(NamedTuple):
    """What a node has to know about the nodes of other sites.

    An address belongs to the site whose network contains it. If two sites use the same range, it belongs to
    the one with the oldest node: at the other site, the address may be some other device's.
    """

    # Whether the node itself has the label node.kubernetes.io/exclude-from-external-load-balancers.
    is_excluded: bool = False
    # The machines' own addresses at the other sites.
    addresses: frozenset[Ip] = frozenset()
    # Those in overlapping ranges whose nodes are older than all nodes of this site.
    older: frozenset[Ip] = frozenset()

    def may_announce(self, network: IpNetwork) -> bool:
        """Whether this node may announce the addresses in one of its machine's networks."""
        return not self.is_excluded and not any(each in network for each in self.older)

    def may_have(self, ip: Ip) -> bool:
        """Whether an address that is in none of this machine's networks may be in one of another site."""
        network = ip_network((ip, _LAN_PREFIX[ip.version]), strict=False)
        return any(each in network for each in self.addresses)


def other_sites(nodes: Collection[wire.NodeNetwork], own: wire.NodeNetwork) -> OtherSites:
    """Returns the view of the node `own` on all `nodes`."""
    # Only nodes in overlapping ranges have `created_seconds`.
    rivals = [each for each in nodes if each.created_seconds and not each.is_excluded_from_load_balancers]
    own_rank = min(
        ((each.created_seconds, each.name) for each in rivals if each.site == own.site), default=None
    )
    others = [each for each in nodes if each.site != own.site]
    older = [each for each in rivals if own_rank is not None and (each.created_seconds, each.name) < own_rank]
    return OtherSites(own.is_excluded_from_load_balancers, _addresses(others), _addresses(older))


def _addresses(nodes: Collection[wire.NodeNetwork]) -> frozenset[Ip]:
    return frozenset(filter(None, (parse_ip(each.own_address or each.address) for each in nodes)))
