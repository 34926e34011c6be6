"""Hands a member's leadership over when another one would lead better: by its disk, or by its latency."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.store.raft.core import RaftCore
from orchestra.store.raft.errors import NotCaughtUp
from orchestra.store.raft.model import NO_NODE, Role
from orchestra.store.replication.leader_placement import LeaderPlacement
from orchestra.store.replication.links import Links
from orchestra.store.replication.network.messages import Echo, Probe
from orchestra.store.replication.raft_loop.log_writer import LogWriter

# Between two attempts to leave a stalled disk: writes wait during each.
_RETRY_SECONDS: Final = 2.0

log = get_logger("cluster.leadership")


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
        leads = core.role is Role.LEADER
        voters = core.configuration.voters
        placement.ticked(now, late_seconds)
        self._links.send(placement.probes(now, voters, leads=leads))
        if not leads:
            self._slow_seconds.clear()
        elif self._writer.is_stalled:
            # If the others are no majority, they cannot elect. Then this leader at least serves reads.
            if now >= self._retry_at and core.is_dispensable:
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
