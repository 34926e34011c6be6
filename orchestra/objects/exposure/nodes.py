"""The facts about a node that decide what it serves to strangers."""

from enum import StrEnum
from typing import Final, NamedTuple

from orchestra.objects.names import label_value
from orchestra.objects.network.sites import DEFAULT_SITE, SITE_LABEL, UPLINK_ANNOTATION, is_public
from orchestra.pb import core

# The Node label in which the agent reports its `PublicAddress`. An agent that does not set it serves
# everything to everybody.
PUBLIC_ADDRESS_LABEL: Final = "orchestra.dev/public-address"
# The values of `nat` in UPLINK_ANNOTATION: the internet may reach the machine's private address. A guest has
# joined a site without such machines, as a cloud's VM does through the owner's VPN.
OPEN_NAT: Final = "open"
GUEST_NAT: Final = "guest"


class PublicAddress(StrEnum):
    """How the internet reaches a machine."""

    # The machine has a public address on a device of its own.
    OWN = "own"
    # The agent has the flag --public-address: a router or a cloud forwards some ports, or all.
    FORWARDED = "forwarded"
    # The masters have found that the internet may reach the machine through NAT. No agent reports this.
    NAT = "nat"
    # None is known. A router may still forward ports.
    NONE = "none"


class NodePlace(NamedTuple):
    """Where a node is."""

    # The names of its site: the label, and the masters' own choice, which survives a renaming.
    sites: frozenset[str] = frozenset()
    public_address: PublicAddress = PublicAddress.NONE
    # Whether it is the cluster's only node.
    is_alone: bool = False
    # The creationTimestamp of a public node, and otherwise 0.
    joined_seconds: int = 0

    @property
    def is_public(self) -> bool:
        return self.public_address is not PublicAddress.NONE


def site_names(node: core.Node) -> frozenset[str]:
    """Returns `NodePlace.sites`."""
    # The masters write the site as the first word of the annotation.
    key, _, chosen = node.metadata.annotations.get(UPLINK_ANNOTATION, "").partition(" ")[0].partition("=")
    names = {node.metadata.labels.get(SITE_LABEL, ""), chosen if key == "site" else ""}
    # A node can edit its annotation, and the names become part of other objects' scopes.
    valid = frozenset(name for name in names if name and label_value(name) is None)
    return valid or frozenset([DEFAULT_SITE])


def public_address_of(node: core.Node) -> PublicAddress:
    reported = _reported_address(node)
    if reported is not PublicAddress.NONE:
        return reported
    words = node.metadata.annotations.get(UPLINK_ANNOTATION, "").split()
    if f"nat={GUEST_NAT}" in words:
        # It must not serve what is at home, although it has the home's site.
        return PublicAddress.OWN
    return PublicAddress.NAT if f"nat={OPEN_NAT}" in words else reported


def _reported_address(node: core.Node) -> PublicAddress:
    """Returns what the node's agent has reported, or without an agent what the Node's addresses show."""
    label = node.metadata.labels.get(PUBLIC_ADDRESS_LABEL)
    if label in tuple(PublicAddress):
        return PublicAddress(label)
    public = [each for each in node.status.addresses if is_public(each.address)]
    # Machines at home have public IPv6 addresses too.
    if any(each.type == "InternalIP" and ":" not in each.address for each in public):
        return PublicAddress.OWN
    return (
        PublicAddress.FORWARDED if any(each.type == "ExternalIP" for each in public) else PublicAddress.NONE
    )


def place_of(node: core.Node, *, is_alone: bool) -> NodePlace:
    place = NodePlace(site_names(node), public_address_of(node), is_alone)
    return (
        place._replace(joined_seconds=node.metadata.creationTimestamp.seconds) if place.is_public else place
    )


def guarded_public_place(node: core.Node) -> NodePlace | None:
    """Returns the place of a public node that keeps things private, as if it were not alone, or else None.

    The status of something that is private at such a node should not point to the node's public address.
    """
    place = place_of(node, is_alone=False)
    return place if place.is_public and PUBLIC_ADDRESS_LABEL in node.metadata.labels else None
