"""Diagnoses the network path to one other node from the results of probes. This module does no I/O.

"Routed" probes go to the other node's pod CIDR the same way as pods' packets: by a direct route or through a
VXLAN tunnel, whichever this node's routing table says. A sample is "silent" if no routed probe got a reply.
Until the first routed probe of a sample is answered, the prober also sends probes explicitly through the
tunnel, and to the other node's InternalIP (its "node address").
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from orchestra.objects.pods.path_faults import PathFault, PathFaultType

# A fault is reported after this many silent samples in a row. If the other node is simply down, the delay
# lets the leader mark it as not ready first, so that no network fault is reported for it.
_SILENT_SAMPLES_FOR_FAULT: Final = 3
# Fewer packets than this prove nothing: they may have passed just as an outage began or ended.
_PACKETS_MIN: Final = 3
# Packet loss is computed over at least this many, and at most this many, of the latest samples.
_LOSS_SAMPLES_MIN = 3
_LOSS_SAMPLES_MAX = 5
# Loss below this percentage is no fault.
_LOSS_PERCENT_MIN: Final = 10
# Loss counts only if it has this many separate runs of lost probes. A short outage causes just one run.
_LOSS_RUNS_MIN: Final = 5


@dataclass(frozen=True, slots=True)
class PathSample:
    """The results of about two seconds of probes."""

    # For each small routed probe, in order, whether it got a reply.
    routed: Sequence[bool]
    # The number of replies to routed probes of the full MTU size.
    large_replies: int = 0
    # The number of replies to probes through the tunnel.
    tunnel_replies: int = 0
    # The number of replies to probes to the node address.
    node_address_replies: int = 0
    # The number of probes that the other node has sent to this node meanwhile.
    probes_from_peer: int = 0

    @property
    def is_silent(self) -> bool:
        """Whether no routed probe got a reply."""
        return not any(self.routed)

    @property
    def is_one_way(self) -> bool:
        """Whether the other node's packets arrive here, while none of this node's packets arrive there."""
        return self.is_silent and self.probes_from_peer >= _PACKETS_MIN and not self.node_address_replies

    @property
    def needs_tunnel(self) -> bool:
        """Whether probes through the tunnel got replies, although no routed probe did."""
        return self.is_silent and self.tunnel_replies >= _PACKETS_MIN

    @property
    def loses_large_packets(self) -> bool:
        """Whether at least three quarters of the small probes got a reply, but no large probe did."""
        return not self.large_replies and sum(self.routed) >= len(self.routed) * 3 // 4


class PathHealth:
    """The recent samples of the path to the node named `peer`, and the fault that they show."""

    def __init__(self, peer: str, *, is_encrypted: bool = False) -> None:
        self._is_encrypted = is_encrypted
        self._peer = peer
        self.fault: PathFault | None = None
        # How many of the latest samples in a row were silent.
        self.silent_samples = 0
        # Whether any of these silent samples was one-way.
        self._is_one_way = False
        # The field `routed` of the latest samples. Empty whenever `silent_samples` is not 0.
        self._window: deque[Sequence[bool]] = deque(maxlen=_LOSS_SAMPLES_MAX)

    @property
    def is_healthy(self) -> bool:
        """Whether there is no fault, and the last sample has lost no routed probe."""
        if self.fault is not None or self.silent_samples:
            return False
        return not self._window or all(self._window[-1])

    def add(self, sample: PathSample, *, can_route_directly: bool, has_no_usable_mtu: bool = False) -> None:
        """Adds the next sample, and updates `fault`.

        `can_route_directly` means that a direct route to the other node's pod CIDR is possible and allowed.
        `has_no_usable_mtu` means that small probes pass, but not even packets of the least MTU that IP allows
        (576 bytes in IPv4, 1280 in IPv6).
        """
        if sample.is_silent:
            self._add_silent(sample, can_route_directly)
            return
        self.silent_samples = 0
        self._is_one_way = False
        self._window.append(sample.routed)
        if has_no_usable_mtu:
            self.fault = PathFault(PathFaultType.LargePacketsLost, self._peer)
        else:
            self.fault = self._packet_loss_fault()

    def _add_silent(self, sample: PathSample, can_route_directly: bool) -> None:
        self.silent_samples += 1
        self._window.clear()
        # Later samples may no longer look one-way: the other node gets no ARP replies from this one, so its
        # probes stop arriving once its ARP entry expires.
        self._is_one_way |= sample.is_one_way
        if self.silent_samples < _SILENT_SAMPLES_FOR_FAULT:
            return
        if self._is_encrypted:
            self.fault = PathFault(PathFaultType.NoEncryptedPath, self._peer)
        elif sample.node_address_replies >= _PACKETS_MIN:
            # The other node is up, but its pod CIDR is unreachable. If the tunnel is the only way there, the
            # tunnel is blocked. Otherwise, the network is assumed to drop packets with pod IP addresses.
            kind = PathFaultType.PodAddressesDropped if can_route_directly else PathFaultType.TunnelBlocked
            self.fault = PathFault(kind, self._peer)
        elif not sample.node_address_replies:
            kind = PathFaultType.PacketsDoNotArrive if self._is_one_way else PathFaultType.NoAnswer
            self.fault = PathFault(kind, self._peer)

    def _packet_loss_fault(self) -> PathFault | None:
        has_enough_samples = len(self._window) >= _LOSS_SAMPLES_MIN
        if self.fault is not None and self.fault.type is PathFaultType.PacketLoss:
            # The percentage is not updated, because each change would cause a write of the Node object.
            latest = list(self._window)[-_LOSS_SAMPLES_MIN:]
            has_ended = has_enough_samples and all(all(routed) for routed in latest)
            return None if has_ended else self.fault
        replies = [got_reply for routed in self._window for got_reply in routed]
        percent = 100 * replies.count(False) / len(replies)
        loss_runs = sum(1 for before, after in pairwise(replies) if before and not after)
        if not has_enough_samples or percent < _LOSS_PERCENT_MIN or loss_runs < _LOSS_RUNS_MIN:
            return None
        return PathFault(PathFaultType.PacketLoss, self._peer, int(round(percent, -1)))
