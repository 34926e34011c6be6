"""Transfers Raft's leadership when the leader's disk has stalled, or another member has a much lower latency.

A member's "quorum latency" is the time in which enough peers answer it to form a majority with it: among five
members, the round trip to its second-fastest peer. While that member leads, every write and every
linearizable read takes at least that long. The leader measures its quorum latency with probes, which the
peers answer with echoes. If it is high, the other members measure theirs too, and the leader transfers its
leadership to a member whose quorum latency is much lower.

`LeaderPlacement` decides without I/O, and `LeaderTransferrer` carries out its decisions.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotCaughtUp
from orchestra.store.raft.model import NO_NODE, RaftRole
from orchestra.store.replication.network.messages import LatencyEcho, LatencyProbe
from orchestra.store.replication.network.transport import MemberLinks
from orchestra.store.replication.raft_loop.log_writer import LogWriter

# The interval between latency probes.
PROBE_SECONDS: Final = 1.0
# How many round trips are kept for each peer. The shortest counts, because load can delay any single probe.
SAMPLES: Final = 5
# A leader with a quorum latency below this keeps its leadership. A transfer would gain little, because each
# write also waits for an fsync, which can take just as long.
HIGH_LATENCY_SECONDS: Final = 0.05
# A member whose tick is this late is overloaded. For the next PROBE_SECONDS, it ignores long round trips,
# which may be caused by that load and not by the network.
LATE_TICK_SECONDS: Final = HIGH_LATENCY_SECONDS / 10
# A successor's quorum latency has to be lower than the leader's by at least this factor.
IMPROVEMENT_FACTOR: Final = 2
# How long a member has to lead before it may hand over to one with a lower latency. This time doubles with
# each attempt, up to the maximum.
COOLDOWN_SECONDS: Final = 10.0
COOLDOWN_SECONDS_MAX: Final = 3600.0
# How long a peer's report of its quorum latency stays valid.
_REPORT_VALID_SECONDS: Final = 3 * PROBE_SECONDS

# The pause between two attempts to transfer away from a stalled disk. Writes wait during each attempt.
_RETRY_SECONDS: Final = 2.0
# A leader keeps its role during a sync of up to this length. An SD card that a pod saturates can need 10 s.
_SYNC_SECONDS_MAX: Final = 30.0

log = get_logger("cluster.leadership")


class LeaderPlacement:
    """One member's latency measurements, and its choice of a successor while it leads.

    It does no I/O. All times are passed in, in seconds of one monotonic clock. Peers are member ids.
    """

    def __init__(self, own_id: int) -> None:
        self._own_id = own_id
        # The last SAMPLES round-trip times to each peer.
        self._round_trips: dict[int, deque[float]] = {}
        # For each peer: the quorum latency that it has reported, and when the report arrived.
        self._peer_latencies: dict[int, tuple[float, float]] = {}
        self._next_probe_at = 0.0
        # Until this time, this member counts as overloaded; see LATE_TICK_SECONDS.
        self._overloaded_until = 0.0
        # Until this time, this member sends probes even as a follower, because a peer has a high latency.
        self._measure_until = 0.0
        # When this member became the leader or last tried a transfer; None while it does not lead.
        self._leads_since: float | None = None
        # How long after `_leads_since` the next transfer may start.
        self._cooldown_seconds = COOLDOWN_SECONDS

    def quorum_latency(self, voters: Collection[int]) -> float:
        """Returns this member's quorum latency, or 0 if it is not known yet or there is no other voter."""
        times = sorted(
            min(self._round_trips[peer]) for peer in voters if len(self._round_trips.get(peer, ())) == SAMPLES
        )
        # This many peers form a majority together with this member.
        needed = len(voters) // 2
        return times[needed - 1] if 0 < needed <= len(times) else 0.0

    def due_probes(self, now: float, voters: Collection[int], *, leads: bool) -> Sequence[LatencyProbe]:
        """Returns the probes to send now. Call it at every tick, with `leads` True on the leader."""
        if not leads:
            self._leads_since = None
        elif self._leads_since is None:
            self._leads_since = now
        should_measure = leads or now < self._measure_until
        if now < self._next_probe_at or not should_measure or self._own_id not in voters:
            return ()
        self._next_probe_at = now + PROBE_SECONDS
        peers = sorted(set(voters) - {self._own_id})
        self._round_trips = {peer: times for peer, times in self._round_trips.items() if peer in peers}
        self._peer_latencies = {
            peer: report for peer, report in self._peer_latencies.items() if peer in peers
        }
        latency_us = _microseconds(self.quorum_latency(voters))
        return [
            LatencyProbe(frm=self._own_id, to=peer, sent_us=_microseconds(now), latency_us=latency_us)
            for peer in peers
        ]

    def handle_probe(self, probe: LatencyProbe, now: float, voters: Collection[int]) -> LatencyEcho:
        """Answers a peer's probe. If that peer's latency is high, this member starts to measure its own."""
        if probe.latency_us >= _microseconds(HIGH_LATENCY_SECONDS):
            self._measure_until = now + _REPORT_VALID_SECONDS
        return LatencyEcho(self._own_id, probe.frm, probe.sent_us, _microseconds(self.quorum_latency(voters)))

    def record_tick(self, now: float, late_seconds: float) -> None:
        """Marks this member as overloaded if a tick was late.

        Delays from overload must not cause a transfer: the new leader would get the same requests, and be
        overloaded too.
        """
        if late_seconds > LATE_TICK_SECONDS:
            self._overloaded_until = now + PROBE_SECONDS

    def handle_echo(self, echo: LatencyEcho, now: float) -> None:
        """Records the round-trip time of a probe, and the quorum latency that the peer reports."""
        times = self._round_trips.setdefault(echo.frm, deque(maxlen=SAMPLES))
        seconds = max(now - echo.sent_us / 1_000_000, 0.0)
        if now >= self._overloaded_until or seconds < HIGH_LATENCY_SECONDS:
            times.append(seconds)
        if echo.latency_us:
            self._peer_latencies[echo.frm] = echo.latency_us / 1_000_000, now

    def successor(self, now: float, voters: Collection[int]) -> int:
        """Returns the member that this leader should transfer its leadership to, or NO_NODE."""
        own_latency = self.quorum_latency(voters)
        if own_latency < HIGH_LATENCY_SECONDS:
            return NO_NODE
        if self._leads_since is None or now - self._leads_since < self._cooldown_seconds:
            return NO_NODE
        valid_since = now - _REPORT_VALID_SECONDS
        candidates = [
            (latency, peer)
            for peer, (latency, received_at) in self._peer_latencies.items()
            if peer in voters and received_at >= valid_since and latency * IMPROVEMENT_FACTOR <= own_latency
        ]
        if not candidates:
            return NO_NODE
        _, nearest = min(candidates)
        return nearest

    def record_transfer(self, now: float) -> None:
        """Records an attempt to transfer the leadership. The next attempt has to wait twice as long."""
        self._leads_since = now
        self._cooldown_seconds = min(self._cooldown_seconds * 2, COOLDOWN_SECONDS_MAX)


def _microseconds(seconds: float) -> int:
    return round(seconds * 1_000_000)


class LeaderTransferrer:
    """Exchanges latency probes with the other members, and starts leadership transfers."""

    def __init__(self, core: RaftCore, links: MemberLinks, writer: LogWriter) -> None:
        self._core = core
        self._links = links
        self._writer = writer
        self._time = asyncio.get_running_loop().time
        self._placement = LeaderPlacement(core.node)
        # The earliest time for the next attempt to transfer away from this member's stalled disk.
        self._retry_at = 0.0
        self._slow_disks: dict[int, float] = {}

    @property
    def slow_disks(self) -> Mapping[int, float]:
        """On the leader: for each follower with a slow disk, the seconds of its slowest recent write.

        It is only used to report the followers' conditions, and does not affect transfers.
        """
        return self._slow_disks

    def handle_probe(self, probe: LatencyProbe) -> None:
        """Answers a peer's probe. The echo also reports whether this member's disk is slow."""
        now = self._time()
        echo = self._placement.handle_probe(probe, now, self._core.configuration.voters)
        self._links.send(
            (replace(echo, slow_write_ms=round(self._writer.latency.slowest_recent_seconds(now) * 1000)),)
        )

    def handle_echo(self, echo: LatencyEcho) -> None:
        """Records the latency and the state of the disk that a peer's echo reports."""
        self._placement.handle_echo(echo, self._time())
        self._slow_disks.pop(echo.frm, None)
        if echo.slow_write_ms:
            self._slow_disks[echo.frm] = echo.slow_write_ms / 1000

    def tick(self, late_seconds: float) -> None:
        """Sends the probes that are due, and starts a transfer if there is a reason for one.

        `late_seconds` is how long after its scheduled time this tick happened.
        """
        core = self._core
        placement = self._placement
        now = self._time()
        leads = core.role is RaftRole.LEADER
        voters = core.configuration.voters
        placement.record_tick(now, late_seconds)
        self._links.send(placement.due_probes(now, voters, leads=leads))
        if not leads:
            self._slow_disks.clear()
        elif self._writer.is_stalled and not self._may_wait_for_disk(now):
            # The disk is full or hangs. Transfer only if the healthy followers are a majority of the cluster.
            # Otherwise none of them could be elected, whereas this leader can still serve reads.
            if now >= self._retry_at and core.has_quorum_without_self:
                self._retry_at = now + _RETRY_SECONDS
                self._transfer(NO_NODE, "this member's disk is full, or hangs")
        elif successor := placement.successor(now, voters):
            placement.record_transfer(now)
            self._transfer(successor, f"member {successor:x} has a lower latency")

    def _may_wait_for_disk(self, now: float) -> bool:
        """Whether a stalled disk may be only saturated. The followers' disks commit the writes meanwhile."""
        return (
            not self._writer.is_blocked
            and self._writer.latency.current_write_seconds(now) < _SYNC_SECONDS_MAX
            and not self._core.is_disk_far_behind
        )

    def _transfer(self, to: int, why: str) -> None:
        """Starts a transfer to the member `to`, or with NO_NODE to a follower that keeps up with the log."""
        log.info("transferring leadership", why=why)
        try:
            self._core.transfer_leadership(to)
        except NotCaughtUp as error:
            # The successor is too far behind this member's log.
            log.info("could not transfer leadership", why=error)
