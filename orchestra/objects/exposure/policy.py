"""The cluster's settings for exposure, which are annotations of the ServiceCIDR `kubernetes`."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Final

from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.scopes import UNRECORDED, scope_of_cluster, sites_scope
from orchestra.objects.network.ranges import Network, split
from orchestra.objects.network.sites import DEFAULT_SITE
from orchestra.pb import networking

# Each of these annotations stores the field of `Policy` with the same name.
DEFAULT_SCOPE: Final = "orchestra.dev/default-exposure-scope"
INHERITED_SITES: Final = "orchestra.dev/inherited-exposure"
INHERITED_UNTIL: Final = "orchestra.dev/inherited-exposure-until"
TRUSTED_NETWORKS: Final = "orchestra.dev/trusted-networks"
ROUTED_NETWORKS: Final = "orchestra.dev/routed-networks"
NETWORKS_MAX: Final = 256
# The annotations of a new cluster.
NEW_POLICY: Final[Mapping[str, str]] = {DEFAULT_SCOPE: sites_scope([DEFAULT_SITE])}


def parse_networks(text: str) -> tuple[Network, ...]:
    """Parses addresses and CIDRs that are separated by commas. Raises: ValueError."""
    words = split(text)
    if len(words) > NETWORKS_MAX:
        raise ValueError(f"at most {NETWORKS_MAX} networks can be listed")
    networks = []
    for word in words:
        try:
            # The part after "%" would be an IPv6 zone, which may have any characters.
            networks.append(ip_network(word.replace("%", "?"), strict=False))
        except ValueError:
            raise ValueError(f'"{word}" is not an IP address or a network such as 203.0.113.0/24') from None
    return tuple(dict.fromkeys(networks))


# The parser of each annotation, which raises ValueError for an invalid value.
ANNOTATIONS: Final[Mapping[str, Callable[[str], object]]] = {
    DEFAULT_SCOPE: str,
    INHERITED_SITES: split,
    INHERITED_UNTIL: str,
    TRUSTED_NETWORKS: parse_networks,
    ROUTED_NETWORKS: parse_networks,
}


@dataclass(frozen=True, slots=True)
class Policy:
    # The scope of the objects that have none recorded.
    default_scope: str
    # The sites that an upgraded cluster had before it kept anything private. There, the objects from that
    # time stay public, and pods and cluster IPs stay open, until the owner closes them.
    inherited_sites: frozenset[str] = frozenset()
    # The clients that are no strangers although they have public addresses.
    trusted_networks: tuple[Network, ...] = ()
    # The machines outside the cluster that may reach pods and cluster IPs.
    routed_networks: tuple[Network, ...] = ()
    # The creationTimestamp of the youngest node at that time.
    inherited_until: int = 0

    def is_inherited_at(self, node: NodePlace) -> bool:
        """Whether a node serves what the cluster served before its upgrade.

        For a public node, its site does not decide: a VM can join an old site through the owner's VPN, and
        a node of a release without sites gets its own only later.
        """
        if node.is_public:
            return bool(self.inherited_sites and node.sites) and node.joined_seconds <= self.inherited_until
        return not self.inherited_sites.isdisjoint(node.sites)

    def scope_to_record(self, nodes: Collection[NodePlace]) -> str:
        """Returns what admission records for a new port or name in a cluster with these nodes."""
        scope = scope_of_cluster(nodes) if nodes else self.default_scope
        return UNRECORDED if scope == self.default_scope and not self.inherited_sites else scope


def policy_of(annotations: Mapping[str, str]) -> Policy | None:
    """Returns the stored policy, or None if the annotations have none."""
    if not annotations.get(DEFAULT_SCOPE):
        return None
    until = annotations.get(INHERITED_UNTIL, "")
    return Policy(
        annotations[DEFAULT_SCOPE],
        frozenset(split(annotations.get(INHERITED_SITES, ""))),
        stored_networks(annotations.get(TRUSTED_NETWORKS, "")),
        stored_networks(annotations.get(ROUTED_NETWORKS, "")),
        int(until) if until.isdecimal() and len(until) < 20 else 0,
    )


def stored_policy(default: networking.ServiceCIDR | None) -> Policy | None:
    """Like `policy_of`, for the ServiceCIDR `kubernetes`, which may not be cached yet."""
    return None if default is None else policy_of(default.metadata.annotations)


def stored_networks(text: str) -> tuple[Network, ...]:
    """Parses a stored list. An invalid one, which only an older master can have accepted, admits nobody."""
    try:
        return parse_networks(text)
    except ValueError:
        return ()
