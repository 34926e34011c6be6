"""Turns the kernel's counts of dropped packets into few reports. Pure.

A flood costs a bounded amount of memory, and of writes to the masters' store.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import field
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra_agent.network.netfilter.base_rules import PROTOCOL_NAMES

# A pod's reports name so many peers at a time, and so many ports of one peer. More than that is a scan.
_PEERS_MAX = 8
_PORTS_MAX = 4
# The same drop is reported again after this time, with all packets since.
_REPEAT_S: Final = 30.0
# The reports that a pod and the node may make at once, and the seconds after which they may make one more.
_POD_RATE = (12, 15.0)
_NODE_RATE = (100, 2.0)


class Drop(NamedTuple):
    """A kind of dropped packets of one pod."""

    direction: str
    # The address of the other end, or "" for many.
    peer: str
    # The protocol's number, or 0 for many ports.
    protocol: int
    # It is 0 if the protocol has no ports.
    port: int


def decode(direction: str, key: bytes) -> tuple[str, Drop]:
    """Returns the pod's device and the drop that a key of the table's sets stands for."""
    protocol = key[-8]
    port = int.from_bytes(key[-4:-2], "big") if protocol in PROTOCOL_NAMES else 0
    return key[:16].rstrip(b"\0").decode(), Drop(direction, str(ip_address(key[16:-8])), protocol, port)


class _Allowance:
    """A token bucket."""

    def __init__(self, rate: tuple[int, float]) -> None:
        self._burst, self._refill_s = rate
        # The time at which the bucket is full again.
        self._full_at = 0.0

    def has_one(self, now: float) -> bool:
        return self._full_at - now <= (self._burst - 1) * self._refill_s

    def spend(self, now: float) -> None:
        self._full_at = max(self._full_at, now) + self._refill_s


@dataclass(slots=True)
class _Account:
    waiting: Counter[Drop] = field(default_factory=Counter)
    # When each drop was last reported, if that is recent.
    reported: dict[Drop, float] = field(default_factory=dict)
    allowance: _Allowance = field(default_factory=lambda: _Allowance(_POD_RATE))


class Tally:
    """Collects the drops of a node's pods, by their uids."""

    def __init__(self) -> None:
        self._accounts: dict[str, _Account] = {}
        self._allowance = _Allowance(_NODE_RATE)

    def add(self, uid: str, drop: Drop, packets: int) -> None:
        """Counts packets."""
        waiting = self._accounts.setdefault(uid, _Account()).waiting
        peers = {each.peer for each in waiting}
        if drop.peer not in peers and len(peers) >= _PEERS_MAX:
            drop = drop._replace(peer="")
        scan = drop._replace(protocol=0, port=0)
        ports = [each for each in waiting if each[:2] == drop[:2]]
        if scan in waiting or (drop not in waiting and len(ports) >= _PORTS_MAX):
            drop = scan
            packets = packets + sum(map(waiting.pop, ports))
        waiting[drop] += packets

    def due(self, uids: Collection[str], now: float) -> Iterator[tuple[str, Drop, int]]:
        """Yields the reports to make now, each with its packets, and forgets all pods but these."""
        self._accounts = {uid: each for uid, each in self._accounts.items() if uid in uids}
        for uid, account in list(self._accounts.items()):
            account.reported = {drop: at for drop, at in account.reported.items() if now - at < _REPEAT_S}
            # A drop that has been reported goes to the end of its pod's queue, and the pod to the node's.
            for drop in [each for each in account.waiting if each not in account.reported]:
                if account.allowance.has_one(now) and self._allowance.has_one(now):
                    account.allowance.spend(now)
                    self._allowance.spend(now)
                    account.reported[drop] = now
                    self._accounts[uid] = self._accounts.pop(uid)
                    yield uid, drop, account.waiting.pop(drop)
