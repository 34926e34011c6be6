"""Chooses the pod and Service address ranges of a new cluster, and checks flags against a running cluster.

These functions do no I/O. A range that no flag sets is the first candidate that overlaps none of the
machine's networks. If no flag sets the pod range, it also gets a growth limit: the wider range into which
Orchestra may expand it when there are no subnets left for new nodes.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_network

from orchestra.base.errors import OrchestraError
from orchestra.master.networking.machine_networks import KernelRoute
from orchestra.objects.network.ranges import Address, ClusterRanges, Network, comma_separated, pool_networks
from orchestra.objects.network.sites import is_private
from orchestra.objects.pods.dns import DEFAULT_DOMAIN

# The flags for the two kinds of range. They also identify the kind in the functions below.
_PODS = "--pod-cidr"
_SERVICES = "--service-cidr"
# The shortest prefix length of a growth limit, by IP version. For example, an IPv4 /10 holds 16,384
# node subnets of /24, and an IPv6 /48 holds 65,536 of /64.
_WIDEST = {4: 10, 6: 48}
# A candidate pod range is preferred if it can grow to this many addresses, which are enough for 8,192 nodes.
_PREFERRED_GROWTH_ADDRESSES = 1 << 21


def _candidates(flag: str, version: int) -> Iterator[Network]:
    """Yields the ranges to try for a flag, the default first.

    Pod ranges avoid 10.96.0.0/12, kubeadm's Service range, since manifests hard-code cluster IPs there.
    """
    if flag == _PODS:
        second_octets = [*range(244, 255), *range(192, 244)]
        ipv6_length = 56
    else:
        second_octets = list(range(96, 160))
        ipv6_length = 112
    for number in second_octets:
        yield ip_network(f"10.{number}.0.0/16" if version == 4 else f"fd00:10:{number}::/{ipv6_length}")
    if version == 4:
        if flag == _PODS:
            yield ip_network("10.160.0.0/16")
        # For a machine with a route to all of 10.0.0.0/8.
        yield from (ip_network(f"172.{number}.0.0/16") for number in range(30, 19, -1))
        yield from (ip_network(f"100.{number}.0.0/16") for number in range(80, 96))


def default_versions(master: Address) -> list[int]:
    """Returns the IP versions of a new cluster whose first master has this address, the primary one first.

    Pods get IPv4 even if the master's machine has none, because nodes that join later may. IPv4 is primary,
    because many programs listen only there, unless the owner has built a private IPv6 network.
    """
    if master.version == 4:
        return [4]
    return [6, 4] if is_private(master) else [4, 6]


def with_api_family(ranges: ClusterRanges, master: Address) -> ClusterRanges:
    """Gives the Service `kubernetes` the IP family of the master, which is its endpoint."""
    is_secondary = any(each.version == master.version for each in ranges.services[1:])
    return replace(ranges, api_family=f"IPv{master.version}") if is_secondary else ranges


def choose(
    requested: ClusterRanges,
    versions: Sequence[int],
    routes: Sequence[KernelRoute],
    reserved: Sequence[Network],
) -> tuple[ClusterRanges, list[str]]:
    """Returns the ranges of a new cluster, and a log message for each default range that had to be avoided.

    `requested` has the ranges from the flags. `versions` are the IP versions to use if no flag names a range.
    `routes` is this machine's routing table, and `reserved` are the ranges of other clusters on this machine.

    Raises: OrchestraError.
    """
    if why := describe_overlap(requested, routes):
        raise OrchestraError(
            f"{why}, which pods could not reach: choose another range, or leave the flag out"
        )
    # The networks that a candidate range must not overlap, each with a description for messages.
    used = {route.network: _route_text(route) for route in routes}
    used |= dict.fromkeys(reserved, "a range of another cluster on this machine")
    own = (*requested.pods, *requested.services, *pool_networks(requested.pool))
    if requested.mesh is not None:
        own += (requested.mesh,)
    used |= dict.fromkeys(own, "another range of this cluster")
    versions = [int(each.version) for each in requested.pods or requested.services] or versions
    notes: list[str] = []
    # The networks that the growth limit of a pod range must avoid. Agent routes are left out, because they
    # lead to Orchestra's own pods.
    obstacles = [*(route.network for route in routes if not route.is_agent_route), *own]
    pods = requested.pods or tuple(
        _first_free_range(_PODS, each, used, notes, obstacles) for each in versions
    )
    used |= dict.fromkeys(pods, "the pod range")
    services = requested.services or tuple(
        _first_free_range(_SERVICES, each, used, notes) for each in versions
    )
    limits = () if requested.pods else tuple(_growth_limit(each, [*obstacles, *services]) for each in pods)
    domain = requested.domain or DEFAULT_DOMAIN
    return replace(requested, pods=pods, services=services, domain=domain, pod_limits=limits), notes


def _growth_limit(block: Network, obstacles: Sequence[Network]) -> Network:
    """Returns the widest private range around a pod range that overlaps none of the `obstacles`."""
    # A range in 172.16.0.0/12 must not grow beyond /12, since the addresses around that block are public.
    first_octet = block[0].packed[0]
    widest = 12 if first_octet == 172 else _WIDEST[block.version]
    while block.prefixlen > widest and not any(map(block.supernet().overlaps, obstacles)):
        block = block.supernet()
    return block


def _first_free_range(
    flag: str, version: int, used: Mapping[Network, str], notes: list[str], obstacles: Sequence[Network] = ()
) -> Network:
    """Returns the first free candidate, and appends to `notes` if that is not the default.

    For pods it prefers a range that has room to grow between the `obstacles`. Raises: OrchestraError.
    """

    def free() -> Iterator[Network]:
        return (each for each in _candidates(flag, version) if not any(map(each.overlaps, used)))

    default = next(_candidates(flag, version))
    # For pods, first look for a candidate in 10.0.0.0/8 with room to grow. The candidates 172.x and 100.x are
    # a last resort even if they have more room, since VPNs and container engines use those addresses.
    in_10_block = (each for each in free() if each[0].packed[0] == 10)
    with_room = (
        each
        for each in in_10_block
        if _growth_limit(each, obstacles).num_addresses >= _PREFERRED_GROWTH_ADDRESSES
    )
    preferred = next(with_room, None) if flag == _PODS else None
    chosen = preferred or next(free(), None)
    if chosen == default:
        return default
    conflict = next((what for block, what in used.items() if block.overlaps(default)), "")
    why = f"the default {flag} {default} " + (
        f"overlaps {conflict}" if conflict else "is too near to another network to grow with the cluster"
    )
    if chosen is None:
        raise OrchestraError(
            f"{why}, and no other default is free: give {flag} a range that nothing else uses"
        )
    notes.append(f"{why}: this cluster uses {chosen}")
    return chosen


def _route_text(route: KernelRoute) -> str:
    return f"this machine's network {route.network} ({route.device})"


def describe_overlap(ranges: ClusterRanges, routes: Sequence[KernelRoute]) -> str:
    """Returns a message about the first range that overlaps a network of the machine, or "" if none does."""
    mesh = () if ranges.mesh is None else (ranges.mesh,)
    for flag, blocks in ((_PODS, ranges.pods), (_SERVICES, ranges.services), ("--mesh-cidr", mesh)):
        for block in blocks:
            for route in routes:
                if not route.is_agent_route and block.overlaps(route.network):
                    return f"{flag} {block} overlaps {_route_text(route)}"
    return ""


def check_flags_match(requested: ClusterRanges, stored: ClusterRanges) -> None:
    """Raises OrchestraError if a master's flag contradicts the ranges that the cluster has stored."""
    for flag, wanted, actual in (
        (_PODS, comma_separated(requested.pods), comma_separated(stored.pods)),
        (_SERVICES, comma_separated(requested.services), comma_separated(stored.services)),
        ("--cluster-domain", requested.domain, stored.domain),
        ("--mesh-cidr", str(requested.mesh or ""), str(stored.mesh or "none")),
    ):
        if wanted and wanted != actual:
            raise OrchestraError(
                f"{flag} is {wanted}, but this cluster has {actual}: start the master without the flag. "
                "`orchestra edit servicecidr kubernetes` changes what the cluster has"
            )
