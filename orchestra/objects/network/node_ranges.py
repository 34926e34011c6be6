"""Divides the cluster's pod CIDR into one range for each node (Node.spec.podCIDRs).

A parameter named `cluster` is the cluster's whole pod range for one IP family, and a `block` is one node's
range.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable

from orchestra.objects.network.ranges import Network


def node_prefix(cluster: Network) -> int:
    """Returns the prefix length of one node's range, which is normally /24 (IPv4) or /64 (IPv6).

    In a small cluster range, node ranges are smaller, so that 8 (IPv4) or 256 (IPv6) of them fit.
    """
    return max(24, cluster.prefixlen + 3) if cluster.version == 4 else max(64, cluster.prefixlen + 8)


class TakenRanges:
    """The ranges that are assigned to nodes, sorted so that an overlap check is a binary search.

    Users can set a node's podCIDRs themselves, so ranges may have any size, overlap, or occur several times.
    """

    def __init__(self, blocks: Iterable[Network] = ()) -> None:
        # Maps (IP version, number of addresses) to the sorted first addresses of all such ranges.
        self._starts: dict[tuple[int, int], list[int]] = {}
        # The cluster ranges in which `next_free` has found nothing since a node range was last freed.
        self._full: set[Network] = set()
        for block in blocks:
            self.add(block)

    def add(self, block: Network) -> None:
        """Records that one more node has this range."""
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

    def first_free_of(self, cluster: Network, candidates: Iterable[Network]) -> Network | None:
        """Returns the first candidate that is within `cluster`, free and of a node range's size, or None."""
        fitting = (
            each for each in candidates if each[0] in cluster and each.prefixlen == node_prefix(cluster)
        )
        return next((each for each in fitting if not self.count(each)), None)

    def next_free(self, cluster: Network, last_assigned: Iterable[Network]) -> Network | None:
        """Returns the next free node range in `cluster`, or None if all are taken.

        `last_assigned` has the most recently assigned range of each IP family. The search begins after it and
        wraps around. This reuses a range as late as possible, since a deleted node's pods may still run.
        """
        if cluster in self._full:
            return None
        prefix = node_prefix(cluster)
        base = int(cluster[0])
        end = int(cluster[-1])
        size = 1 << (cluster.max_prefixlen - prefix)
        last_starts = (int(each[0]) for each in last_assigned if each[0] in cluster)
        after_last = next((first // size * size + size for first in last_starts), base)
        for start in (after_last, base):
            while start <= end:
                taken_until = self._taken_until(cluster.version, start, start + size - 1)
                if taken_until < start:
                    return type(cluster)((start, prefix))
                start = taken_until // size * size + size
        self._full.add(cluster)
        return None

    def _taken_until(self, version: int, first: int, last: int) -> int:
        """Returns the highest address of the taken ranges that overlap the addresses `first` to `last`.

        The result is `first - 1` if no range overlaps them.
        """
        until = first - 1
        for (family, size), starts in self._starts.items():
            if family != version:
                continue
            index = bisect_right(starts, last)
            if index:
                until = max(until, starts[index - 1] + size - 1)
        return until


def doubled_range(cluster: Network, limits: Iterable[Network]) -> Network | None:
    """Returns the supernet of twice the size of `cluster`, or None if it fits into none of `limits`.

    Unlike Kubernetes, Orchestra enlarges the cluster's pod range when it is full. `limits` are the CIDRs that
    it must stay within: with the limit 10.0.0.0/14, 10.0.0.0/16 can become a /15 and then a /14.
    """
    has_room = any(cluster[0] in limit and limit.prefixlen < cluster.prefixlen for limit in limits)
    return cluster.supernet() if has_room else None
