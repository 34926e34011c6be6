"""Aggregates and rate-limits the reports of packets that NetworkPolicies have dropped. It does no I/O.

The kernel counts dropped packets in nftables sets. Each report becomes an Event on the pod. Even a flood or a
port scan costs only a bounded amount of memory, and a bounded number of Events.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra_agent.network.netfilter.base_rules import PROTOCOL_NAMES

# A pod's pending reports list at most this many peer addresses, and this many ports for one peer and
# direction. Beyond that, they are merged into "other addresses" or "many ports".
_PEERS_MAX = 8
_PORTS_MAX = 4
# The shortest time between two reports of the same `Drop`. Packets dropped in between count toward the next.
_REPEAT_S: Final = 30.0
# The token buckets that limit reports, for each pod and for the node: (capacity, seconds to refill a token).
_POD_RATE = (12, 15.0)
_NODE_RATE = (100, 2.0)


class Drop(NamedTuple):
    """The key by which a pod's dropped packets are grouped. Each group gets its own reports."""

    # "ingress" or "egress".
    direction: str
    # The remote IP address, or "" for addresses beyond _PEERS_MAX.
    peer: str
    # The IP protocol number. Both it and the port are 0 if many ports were merged.
    protocol: int
    # The destination port. It is 0 if the protocol has no ports.
    port: int


def decode(direction: str, key: bytes) -> tuple[str, Drop]:
    """Decodes a key of an nftables set of drops into the name of the pod's network device and the drop.

    The key consists of the device's name (16 bytes), the peer's IP address (4 or 16), the protocol (1) and
    the port (2). The protocol and the port are each followed by padding, up to 4 bytes.
    """
    device = key[:16].rstrip(b"\0").decode()
    peer = str(ip_address(key[16:-8]))
    protocol = key[-8]
    port = int.from_bytes(key[-4:-2], "big") if protocol in PROTOCOL_NAMES else 0
    return device, Drop(direction, peer, protocol, port)


class _TokenBucket:
    def __init__(self, rate: tuple[int, float]) -> None:
        self._burst, self._refill_s = rate
        # The time at which the bucket is full again.
        self._full_at = 0.0

    def has_token(self, now: float) -> bool:
        return self._full_at - now <= (self._burst - 1) * self._refill_s

    def spend(self, now: float) -> None:
        self._full_at = max(self._full_at, now) + self._refill_s


@dataclass(slots=True)
class _PodDrops:
    # The number of unreported packets of each drop. The drop that has waited longest comes first.
    pending: Counter[Drop] = field(default_factory=Counter)
    # When each drop was last reported, if that was less than _REPEAT_S ago.
    reported: dict[Drop, float] = field(default_factory=dict)
    bucket: _TokenBucket = field(default_factory=lambda: _TokenBucket(_POD_RATE))


class DropAggregator:
    """Collects the drops of a node's pods, and decides when to report them."""

    def __init__(self) -> None:
        # By the pod's uid. The pod that has gone longest without a report comes first.
        self._pods: dict[str, _PodDrops] = {}
        self._node_bucket = _TokenBucket(_NODE_RATE)

    def add(self, uid: str, drop: Drop, packets: int) -> None:
        """Counts dropped packets of a pod."""
        pending = self._pods.setdefault(uid, _PodDrops()).pending
        peers = {each.peer for each in pending}
        if drop.peer not in peers and len(peers) >= _PEERS_MAX:
            drop = drop._replace(peer="")
        many_ports = drop._replace(protocol=0, port=0)
        same_peer = [each for each in pending if each.direction == drop.direction and each.peer == drop.peer]
        if many_ports in pending or (drop not in pending and len(same_peer) >= _PORTS_MAX):
            drop = many_ports
            packets += sum(pending.pop(each) for each in same_peer)
        pending[drop] += packets

    def due(self, uids: Collection[str], now: float) -> Iterator[tuple[str, Drop, int]]:
        """Yields the reports that are due, as (uid, drop, packets), and forgets the pods not in `uids`.

        `now` is in seconds on the monotonic clock.
        """
        self._pods = {uid: each for uid, each in self._pods.items() if uid in uids}
        for uid, pod in list(self._pods.items()):
            pod.reported = {drop: at for drop, at in pod.reported.items() if now - at < _REPEAT_S}
            for drop in [each for each in pod.pending if each not in pod.reported]:
                if pod.bucket.has_token(now) and self._node_bucket.has_token(now):
                    pod.bucket.spend(now)
                    self._node_bucket.spend(now)
                    pod.reported[drop] = now
                    # For fairness, the pod moves to the end of the order.
                    self._pods[uid] = self._pods.pop(uid)
                    yield uid, drop, pod.pending.pop(drop)
