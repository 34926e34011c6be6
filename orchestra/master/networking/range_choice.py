"""Chooses a new cluster's ranges, and compares a master's flags with those of a running one. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_network

from orchestra.base.errors import OrchestraError
from orchestra.master.networking.machine_networks import Route
from orchestra.objects.network.ranges import ClusterRanges, Network, joined, pool_networks
from orchestra.objects.pods.dns import DEFAULT_DOMAIN

_PODS = "--pod-cidr"
_SERVICES = "--service-cidr"
# The prefixes to which a default pod range may grow, by IP version: room for 16,384 and 65,536 nodes.
_WIDEST = {4: 10, 6: 48}
# A default pod range is preferred if it can grow to this many addresses, which are enough for 8,192 nodes.
_ROOMY = 1 << 21


def _candidates(flag: str, version: int) -> Iterator[Network]:
    """Yields the ranges to try for a flag, the default first.

    Pod ranges stay out of 10.96.0.0/12, because manifests name cluster IPs there.
    """
    for number in (*range(244, 255), *range(192, 244)) if flag == _PODS else range(96, 160):
        length = 56 if flag == _PODS else 112
        yield ip_network(f"10.{number}.0.0/16" if version == 4 else f"fd00:10:{number}::/{length}")
    if version == 4:
        if flag == _PODS:
            yield ip_network("10.160.0.0/16")
        # For a machine with a route to all of 10.0.0.0/8.
        yield from (ip_network(f"172.{number}.0.0/16") for number in range(30, 19, -1))
        yield from (ip_network(f"100.{number}.0.0/16") for number in range(80, 96))


def choose(
    asked: ClusterRanges, versions: Sequence[int], routes: Sequence[Route], reserved: Sequence[Network]
) -> tuple[ClusterRanges, list[str]]:
    """Returns the ranges of a new cluster, and a note for each default range that was taken.

    `versions` are the IP versions to use if no flag names a range. `reserved` are the ranges of other
    clusters on this machine.

    Raises: OrchestraError.
    """
    if why := overlap(asked, routes):
        raise OrchestraError(
            f"{why}, which pods could not reach: choose another range, or leave the flag out"
        )
    used = {route.network: _route_text(route) for route in routes}
    used |= dict.fromkeys(reserved, "a range of another cluster on this machine")
    own = (*asked.pods, *asked.services, *pool_networks(asked.pool))
    used |= dict.fromkeys(own, "another range of this cluster")
    versions = [int(each.version) for each in asked.pods or asked.services] or versions
    notes: list[str] = []
    outside = [*(route.network for route in routes if not route.is_agents), *own]
    pods = asked.pods or tuple(_free(_PODS, each, used, notes, outside) for each in versions)
    used |= dict.fromkeys(pods, "the pod range")
    services = asked.services or tuple(_free(_SERVICES, each, used, notes) for each in versions)
    limits = () if asked.pods else tuple(_limit(each, [*outside, *services]) for each in pods)
    return ClusterRanges(pods, services, asked.domain or DEFAULT_DOMAIN, asked.pool, limits), notes


def _limit(block: Network, outside: Sequence[Network]) -> Network:
    """Returns the widest private range around a pod range that overlaps none of the networks `outside`."""
    # 172.16.0.0/12 ends before the usual limit.
    widest = 12 if block[0].packed[0] == 172 else _WIDEST[block.version]
    while block.prefixlen > widest and not any(map(block.supernet().overlaps, outside)):
        block = block.supernet()
    return block


def _free(
    flag: str, version: int, used: Mapping[Network, str], notes: list[str], outside: Sequence[Network] = ()
) -> Network:
    """Returns the first free default. It prefers one that can grow without meeting a network `outside`."""

    def free() -> Iterator[Network]:
        return (each for each in _candidates(flag, version) if not any(map(each.overlaps, used)))

    default = next(_candidates(flag, version))
    # Growth is no reason to leave 10.0.0.0/8, since VPNs and container engines use the other defaults.
    near = (each for each in free() if each[0].packed[0] == 10)
    roomy = (each for each in near if _limit(each, outside).num_addresses >= _ROOMY)
    preferred = next(roomy, None) if flag == _PODS else None
    chosen = preferred or next(free(), None)
    if chosen == default:
        return default
    user = next((what for block, what in used.items() if block.overlaps(default)), "")
    why = f"the default {flag} {default} " + (
        f"overlaps {user}" if user else "is too near to another network to grow with the cluster"
    )
    if chosen is None:
        raise OrchestraError(
            f"{why}, and no other default is free: give {flag} a range that nothing else uses"
        )
    notes.append(f"{why}: this cluster uses {chosen}")
    return chosen


def _route_text(route: Route) -> str:
    return f"this machine's network {route.network} ({route.device})"


def overlap(ranges: ClusterRanges, routes: Sequence[Route]) -> str:
    """Says which range overlaps which network of the machine, or returns "" if none does."""
    for flag, blocks in ((_PODS, ranges.pods), (_SERVICES, ranges.services)):
        for block in blocks:
            for route in routes:
                if not route.is_agents and block.overlaps(route.network):
                    return f"{flag} {block} overlaps {_route_text(route)}"
    return ""


def check_agrees(asked: ClusterRanges, stored: ClusterRanges) -> None:
    """Raises OrchestraError if a master's flag contradicts the ranges that the cluster has stored."""
    for flag, wanted, has in (
        (_PODS, joined(asked.pods), joined(stored.pods)),
        (_SERVICES, joined(asked.services), joined(stored.services)),
        ("--cluster-domain", asked.domain, stored.domain),
    ):
        if wanted and wanted != has:
            raise OrchestraError(
                f"{flag} is {wanted}, but this cluster has {has}: start the master without the flag. "
                "`orchestra edit servicecidr kubernetes` changes what the cluster has"
            )
