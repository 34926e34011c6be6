"""The agent's registration with the masters: whether they accept its name, and how long its lease lasts.

Times are CLOCK_BOOTTIME, which counts during sleep and cannot be set.
"""

import asyncio
import time
from collections.abc import Callable

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND

# Heartbeats per lease duration, while the agent needs a lease.
_HEARTBEATS_PER_LEASE = 6
# A refused agent registers again after ten seconds at most, so a refusal older than this is out of date.
_CONTESTED_NS = 60_000 * NS_PER_MS


def boot_time_ns() -> int:
    """Time since the machine booted, sleep included."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Registration:
    """Written by the session, read by the parts of the agent that depend on it.

    master: the one that accepted the agent last. supports_attend: it has the call Attend, see death_notice.
    taken: another agent has registered this name, and may be dead. displaced: that agent is alive.
    lease_until_ns: the end of the lease, 0 before the first one. lease_wanted: a pod here needs a lease.
    """

    def __init__(self, now: Callable[[], int] = boot_time_ns) -> None:
        self.now = now
        self.master = ""
        # The addresses of all masters, as that one has sent them.
        self.masters: tuple[str, ...] = ()
        self.supports_attend = False
        # How many sessions masters have accepted. A held agent keeps its `master` when the leader changes.
        self.sessions = 0
        self.taken = self.displaced = False
        self.lease_ns = self._refused_ns = 0
        self.lease_until_ns = 0
        self.lease_wanted = False
        # Counts changes, so that `wait_for_change` misses none.
        self.version = 0
        self._changed = asyncio.Event()

    async def wait_for_change(self, seen: int) -> None:
        """Returns once `version` differs from `seen`."""
        while self.version == seen:
            await self._changed.wait()

    def notify(self) -> None:
        """Wakes everything in `wait_for_change`."""
        self.version += 1
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def welcomed(self, master: str, lease_ms: int, *, supports_attend: bool = False) -> None:
        """A master has accepted the agent."""
        self.master = master
        self.supports_attend = supports_attend
        self.sessions += 1
        self.taken = self.displaced = False
        self.lease_ns = lease_ms * NS_PER_MS
        self.notify()

    def refused(self, *, taken: bool, displaced: bool) -> None:
        """A master has refused the agent."""
        self.taken = taken
        self.displaced = displaced
        self._refused_ns = self.now()
        self.notify()

    @property
    def contested(self) -> bool:
        """Whether a master said within the last minute that another agent has this name."""
        return self.taken and self.now() - self._refused_ns < _CONTESTED_NS

    def acknowledged(self, sent_ns: int, extension_ms: int = 0) -> None:
        """A master has acknowledged the heartbeat sent at `sent_ns`, which renews the lease."""
        self.lease_until_ns = max(self.lease_until_ns, sent_ns + self.lease_ns + extension_ms * NS_PER_MS)
        self.notify()

    def stop_at_ns(self, until_ns: int) -> int:
        """When pods are told to stop, if their lease ends at `until_ns`. That leaves them a third of one."""
        return until_ns - self.lease_ns // 3

    def heartbeat_interval_s(self, default_s: float) -> float:
        """How often to send a heartbeat: more often while a lease is needed."""
        if not self.lease_wanted or not self.lease_ns:
            return default_s
        return min(default_s, self.lease_ns / _HEARTBEATS_PER_LEASE / NS_PER_SECOND)
