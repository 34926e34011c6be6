"""The facts about a node that decide what it serves to strangers."""

from enum import StrEnum
from typing import Final, NamedTuple

from orchestra.objects.network.sites import DEFAULT_SITE, SITE_LABEL, UPLINK_ANNOTATION, is_public
from orchestra.pb import core

# The Node label in which the agent reports its `PublicAddress`. An agent that does not set it serves
# everything to everybody.
PUBLIC_ADDRESS_LABEL: Final = "orchestra.dev/public-address"


class PublicAddress(StrEnum):
    """How the internet reaches a machine."""

    # The machine has a public address on a device of its own.
    OWN = "own"
    # The agent has the flag --public-address: a router or a cloud forwards some ports, or all.
    FORWARDED = "forwarded"
    # None is known. A router may still forward ports.
    NONE = "none"


class NodePlace(NamedTuple):
    """Where a node is."""

    # The names of its site: the label, and the masters' own choice, which survives a renaming.
    sites: frozenset[str] = frozenset()
    public_address: PublicAddress = PublicAddress.NONE
    # Whether it is the cluster's only node.
    is_alone: bool = False

    @property
    def is_public(self) -> bool:
        return self.public_address is not PublicAddress.NONE


def site_names(node: core.Node) -> frozenset[str]:
    """Returns `NodePlace.sites`."""
    # The masters write the site as the first word of the annotation.
    key, _, chosen = node.metadata.annotations.get(UPLINK_ANNOTATION, "").partition(" ")[0].partition("=")
    names = {node.metadata.labels.get(SITE_LABEL, ""), chosen if key == "site" else ""}
    # A node can edit its annotation, and a scope separates names by commas.
    return frozenset(name for name in names if name and "," not in name) or frozenset([DEFAULT_SITE])


def public_address_of(node: core.Node) -> PublicAddress:
    """Returns what the node's agent has reported, or for an older agent what the Node's addresses show."""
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
    return NodePlace(site_names(node), public_address_of(node), is_alone)


def guarded_public_place(node: core.Node) -> NodePlace | None:
    """Returns the place of a public node that keeps things private, as if it were not alone, or else None.

    The status of something that is private at such a node should not point to the node's public address.
    """
    place = place_of(node, is_alone=False)
    return place if place.is_public and PUBLIC_ADDRESS_LABEL in node.metadata.labels else None
