"""Divides the cluster's pod range among nodes."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable

from orchestra.objects.network.ranges import Network


def node_prefix(cluster: Network) -> int:
    """Returns the prefix length of one node's range, which is normally /24 (IPv4) or /64 (IPv6).

    It is longer if the cluster's range would otherwise have room for fewer than 8 (IPv4) or 256 (IPv6) nodes.
    """
    return max(24, cluster.prefixlen + 3) if cluster.version == 4 else max(64, cluster.prefixlen + 8)


class TakenRanges:
    """The ranges that nodes have, sorted so that a question about one range reads no others.

    A range may be taken several times, and one that was set by hand may have any size.
    """

    def __init__(self, blocks: Iterable[Network] = ()) -> None:
        # The first addresses of the ranges, by their IP version and their size.
        self._starts: dict[tuple[int, int], list[int]] = {}
        # The pod ranges in which a search has found nothing since a range was last freed.
        self._full: set[Network] = set()
        for block in blocks:
            self.add(block)

    def add(self, block: Network) -> None:
        """Takes a range once more."""
        insort(self._starts.setdefault((block.version, block.num_addresses), []), int(block[0]))

    def remove(self, block: Network) -> None:
        """Undoes one `add`."""
        starts = self._starts[block.version, block.num_addresses]
        del starts[bisect_left(starts, int(block[0]))]
        if not self.count(block):
            self._full.clear()

    def count(self, block: Network) -> int:
        """Returns how many taken ranges overlap a range."""
        first = int(block[0])
        last = int(block[-1])
        return sum(
            bisect_right(starts, last) - bisect_right(starts, first - size)
            for (version, size), starts in self._starts.items()
            if version == block.version
        )

    def wished(self, cluster: Network, wished: Iterable[Network]) -> Network | None:
        """Returns the first range of `wished` that is a free node range within `cluster`, or None."""
        fitting = (each for each in wished if each[0] in cluster and each.prefixlen == node_prefix(cluster))
        return next((each for each in fitting if not self.count(each)), None)

    def next_free(self, cluster: Network, last: Iterable[Network]) -> Network | None:
        """Returns the first free range after the one that was given last, or None if all are taken.

        Going round reuses a range as late as possible: a deleted node's pods may still run.
        """
        if cluster in self._full:
            return None
        prefix = node_prefix(cluster)
        base = int(cluster[0])
        end = int(cluster[-1])
        size = 1 << (cluster.max_prefixlen - prefix)
        after = next((int(each[0]) // size * size + size for each in last if each[0] in cluster), base)
        for start in (after, base):
            while start <= end:
                if (taken_until := self._taken_until(cluster.version, start, start + size - 1)) < start:
                    return type(cluster)((start, prefix))
                start = taken_until // size * size + size
        self._full.add(cluster)
        return None

    def _taken_until(self, version: int, first: int, last: int) -> int:
        """Returns the highest address of the taken ranges that begin at or below `last`, or `first - 1`."""
        until = first - 1
        for (family, size), starts in self._starts.items():
            if family == version and (at := bisect_right(starts, last)):
                until = max(until, starts[at - 1] + size - 1)
        return until


def doubled(cluster: Network, limits: Iterable[Network]) -> Network | None:
    """Returns the range of twice the size that holds `cluster`, or None if it would pass its limit."""
    has_room = any(cluster[0] in limit and limit.prefixlen < cluster.prefixlen for limit in limits)
    return cluster.supernet() if has_room else None
