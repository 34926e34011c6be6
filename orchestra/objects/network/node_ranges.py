"""Divides the cluster's pod range among nodes."""

from collections.abc import Iterable, Sequence

from orchestra.objects.network.ranges import Network


def node_prefix(cluster: Network) -> int:
    """Returns the prefix length of one node's range, which is normally /24 (IPv4) or /64 (IPv6).

    It is longer if the cluster's range would otherwise have room for fewer than 8 (IPv4) or 256 (IPv6) nodes.
    """
    return max(24, cluster.prefixlen + 3) if cluster.version == 4 else max(64, cluster.prefixlen + 8)


def wished_range(cluster: Network, taken: Sequence[Network], wished: Iterable[Network]) -> Network | None:
    """Returns the first range of `wished` that is a free node range within `cluster`, or None."""
    fitting = (each for each in wished if each[0] in cluster and each.prefixlen == node_prefix(cluster))
    return next((each for each in fitting if not any(map(each.overlaps, taken))), None)


def next_range(cluster: Network, taken: Sequence[Network], last: Iterable[Network]) -> Network | None:
    """The first free range after the one that was given last; None if all are taken.

    Going round reuses a range as late as possible: a deleted node's pods may still run.
    """
    prefix, base = node_prefix(cluster), int(cluster[0])
    size = 1 << (cluster.max_prefixlen - prefix)
    # The taken ranges are counted in units of one node's range. A range that was set by hand may cover
    # several.
    used = sorted(
        ((int(each.network_address) - base) // size, (int(each.broadcast_address) - base) // size)
        for each in taken
        if each.overlaps(cluster)
    )
    after = next(((int(each[0]) - base) // size + 1 for each in last if each[0] in cluster), 0)
    for start in (after, 0):
        index = start
        for first, end in used:
            if first <= index <= end:
                index = end + 1
        if index < cluster.num_addresses // size:
            return type(cluster)((base + index * size, prefix))
    return None
