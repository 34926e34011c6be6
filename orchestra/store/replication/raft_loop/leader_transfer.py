"""Transfers the leadership when the leader's disk has stalled, or another member has a much lower latency.

A member's quorum latency is the round-trip time to the nearest peers that form a majority with it. While it
leads, every write and every linearizable read takes at least that long. The leader measures its own. If it is
high the other members measure theirs too, and the leader transfers its leadership to one whose latency is
much lower.

`LeaderPlacement` decides without I/O. The driver calls `Leadership`, which carries the decisions out.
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
from orchestra.store.replication.network.messages import Echo, Probe
from orchestra.store.replication.network.transport import Links
from orchestra.store.replication.raft_loop.log_writer import LogWriter

PROBE_SECONDS: Final = 1.0
# The shortest of the last samples counts: a busy machine delays single ones.
SAMPLES: Final = 5
# With a lower latency a leader keeps its leadership: a sync of the disk takes as long.
HIGH_SECONDS: Final = 0.05
# A member whose tick comes this late is busy. For PROBE_SECONDS its round trips say nothing of the network.
LATE_SECONDS: Final = HIGH_SECONDS / 10
# The successor's latency is lower by this factor at least.
FACTOR: Final = 2
# How long a member leads at least before it transfers; doubled with each transfer.
REST_SECONDS: Final = 10.0
REST_SECONDS_MAX: Final = 3600.0

# Between two attempts to leave a stalled disk: writes wait during each.
_RETRY_SECONDS: Final = 2.0

log = get_logger("cluster.leadership")


class LeaderPlacement:
    """One member's measurements, and its decisions while it leads. Pure: time and messages are passed in.

    Times are in seconds of one monotonic clock. Bound: SAMPLES samples of each peer.
    """

    def __init__(self, own: int) -> None:
        self._own = own
        self._round_trips: dict[int, deque[float]] = {}
        # Each peer's own quorum latency, and when it was received.
        self._peers: dict[int, tuple[float, float]] = {}
        self._probe_at = self._busy_until = 0.0
        self._wanted_until = 0.0
        self._leads_since: float | None = None
        self._rest = REST_SECONDS

    def quorum_latency(self, voters: Collection[int]) -> float:
        """This member's. 0 if it is not known yet, or if this member is a majority by itself."""
        times = sorted(
            min(self._round_trips[peer]) for peer in voters if len(self._round_trips.get(peer, ())) == SAMPLES
        )
        # This member is one of the majority.
        needed = len(voters) // 2
        return times[needed - 1] if 0 < needed <= len(times) else 0.0

    def probes(self, now: float, voters: Collection[int], *, leads: bool) -> Sequence[Probe]:
        """The probes to send now. Called at every tick."""
        if not leads:
            self._leads_since = None
        elif self._leads_since is None:
            self._leads_since = now
        if now < self._probe_at or not (leads or now < self._wanted_until) or self._own not in voters:
            return ()
        self._probe_at = now + PROBE_SECONDS
        peers = sorted(set(voters) - {self._own})
        self._round_trips = {peer: times for peer, times in self._round_trips.items() if peer in peers}
        self._peers = {peer: latency for peer, latency in self._peers.items() if peer in peers}
        latency = _us(self.quorum_latency(voters))
        return [Probe(self._own, peer, _us(now), latency) for peer in peers]

    def probed(self, probe: Probe, now: float, voters: Collection[int]) -> Echo:
        """Answers a peer's probe. If that peer's latency is high, this member starts to measure its own."""
        if probe.latency_us >= _us(HIGH_SECONDS):
            self._wanted_until = now + 3 * PROBE_SECONDS
        return Echo(self._own, probe.frm, probe.sent_us, _us(self.quorum_latency(voters)))

    def ticked(self, now: float, late_seconds: float) -> None:
        """Notes how late a tick was. The work that delays a leader would delay its successor too."""
        if late_seconds > LATE_SECONDS:
            self._busy_until = now + PROBE_SECONDS

    def echoed(self, echo: Echo, now: float) -> None:
        """Takes the answer to a probe."""
        times = self._round_trips.setdefault(echo.frm, deque(maxlen=SAMPLES))
        seconds = max(now - echo.sent_us / 1_000_000, 0.0)
        if now >= self._busy_until or seconds < HIGH_SECONDS:
            times.append(seconds)
        if echo.latency_us:
            self._peers[echo.frm] = echo.latency_us / 1_000_000, now

    def successor(self, now: float, voters: Collection[int]) -> int:
        """The member that this leader should transfer its leadership to, 0 for none."""
        own = self.quorum_latency(voters)
        if own < HIGH_SECONDS or self._leads_since is None or now - self._leads_since < self._rest:
            return 0
        fresh = now - 3 * PROBE_SECONDS
        candidates = [
            (latency, peer)
            for peer, (latency, received_at) in self._peers.items()
            if peer in voters and received_at >= fresh and latency * FACTOR <= own
        ]
        return min(candidates, default=(0.0, 0))[1]

    def transferred(self, now: float) -> None:
        """Called when a transfer was tried: the next one has to wait longer."""
        self._leads_since = now
        self._rest = min(self._rest * 2, REST_SECONDS_MAX)

    def round_trips(self) -> Mapping[int, float]:
        """The shortest recent round trip to each peer."""
        return {peer: min(times) for peer, times in self._round_trips.items() if times}


def _us(seconds: float) -> int:
    return round(seconds * 1_000_000)


class Leadership:
    """Exchanges probes with the other members, and starts transfers. The driver calls it."""

    def __init__(self, core: RaftCore, links: Links, writer: LogWriter) -> None:
        self._core = core
        self._links = links
        self._writer = writer
        self._time = asyncio.get_running_loop().time
        self._placement = LeaderPlacement(core.node)
        self._retry_at = 0.0
        self._slow_seconds: dict[int, float] = {}

    @property
    def slow_disks(self) -> Mapping[int, float]:
        """The longest recent write of each follower with a slow disk. Only the leader knows."""
        return self._slow_seconds

    def probed(self, probe: Probe) -> None:
        """Answers a peer's probe."""
        now = self._time()
        echo = self._placement.probed(probe, now, self._core.configuration.voters)
        self._links.send((replace(echo, slow_write_ms=round(self._writer.pace.slowest(now) * 1000)),))

    def echoed(self, echo: Echo) -> None:
        """Takes the answer to a probe."""
        self._placement.echoed(echo, self._time())
        self._slow_seconds.pop(echo.frm, None)
        if echo.slow_write_ms:
            self._slow_seconds[echo.frm] = echo.slow_write_ms / 1000

    def tick(self, late_seconds: float) -> None:
        """Sends the probes that are due, and hands the leadership over if there is a reason."""
        core = self._core
        placement = self._placement
        now = self._time()
        leads = core.role is RaftRole.LEADER
        voters = core.configuration.voters
        placement.ticked(now, late_seconds)
        self._links.send(placement.probes(now, voters, leads=leads))
        if not leads:
            self._slow_seconds.clear()
        elif self._writer.is_stalled:
            # If the others are no majority, they cannot elect. Then this leader at least serves reads.
            if now >= self._retry_at and core.has_quorum_without_self:
                self._retry_at = now + _RETRY_SECONDS
                self._transfer(NO_NODE, "this member's disk is full, or hangs")
        elif successor := placement.successor(now, voters):
            placement.transferred(now)
            self._transfer(successor, f"member {successor:x} has a lower latency")

    def _transfer(self, to: int, why: str) -> None:
        log.info("transferring leadership", why=why)
        try:
            self._core.transfer_leadership(to)
        except NotCaughtUp as error:
            log.info("could not transfer leadership", why=error)
