"""The state of the agent's registration with the masters: whether they accept its name, and its leases.

`objects/pods/fencing.py` has the rules of the leases. All times are by CLOCK_BOOTTIME, which counts during a
suspend and cannot be set.
"""

import asyncio
import time
from collections.abc import Callable

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire

# Heartbeats per lease duration, while the agent needs a lease.
_HEARTBEATS_PER_LEASE = 6
# A refused agent retries within ten seconds, so a refusal that was not repeated for this long is obsolete.
_REFUSAL_LIFETIME_NS = 60_000 * NS_PER_MS
_STALL_NS = 60_000 * NS_PER_MS


def boot_time_ns() -> int:
    """Returns the time since the machine booted, including time in suspend."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Registration:
    """What the masters last answered to this agent's registration and heartbeats."""

    def __init__(self, now: Callable[[], int] = boot_time_ns) -> None:
        self.now = now
        # The address of the master that accepted the agent last.
        self.master = ""
        # The addresses of all masters, as that master has sent them.
        self.masters: tuple[str, ...] = ()
        # How many sessions masters have accepted. It shows a reconnection even if `master` stays the same.
        self.sessions = 0
        # Whether the agent was refused because another agent, possibly dead, is registered under its name.
        self.taken = False
        # Whether that other agent is certainly alive: it has sent the master a message since this agent first
        # tried to register. Two machines then use one name, and this agent stops its non-static pods.
        self.displaced = False
        # The duration of a lease.
        self.lease_ns = 0
        # When a master last refused the agent.
        self._refused_ns = 0
        # When the current lease ends, or 0 before the first lease.
        self.lease_until_ns = 0
        # Whether a pod on this node needs a lease. Otherwise heartbeats do not ask for one.
        self.lease_wanted = False
        # The terms on which the node may renew the lease itself while its site is cut off, or None.
        self.site_lease: wire.SiteLease | None = None
        # When the agent sent the last heartbeat that a master has acknowledged. `site_lease` counts from
        # then.
        self.acknowledged_ns = 0
        # When the agent last answered as a witness of another node's site lease. An earlier agent process may
        # have done that until this one started.
        self.witnessed_ns = now()
        # Whether the leader has made this node a witness of a long lease.
        self.is_witness = False
        # The terms of the long lease in the last answer, or None if no answer to this process has had any.
        self.long_lease: wire.LongLease | None = None
        self.long_lease_wanted = False
        # Sent with each heartbeat.
        self.long_lease_report: wire.LongLeaseReport | None = None
        # When the oldest unanswered heartbeat asked for an answer, or None.
        self.unanswered_since_ns: int | None = None
        # Counts changes, so that `wait_for_change` misses none.
        self.version = 0
        self._changed = asyncio.Event()

    async def wait_for_change(self, seen: int) -> None:
        """Returns once `version` differs from `seen`."""
        while self.version == seen:
            await self._changed.wait()

    def notify(self) -> None:
        self.version += 1
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def on_welcome(self, master: str, lease_ms: int) -> None:
        self.master = master
        self.sessions += 1
        self.taken = self.displaced = False
        self.lease_ns = lease_ms * NS_PER_MS
        self.notify()

    def on_refusal(self, *, taken: bool, displaced: bool) -> None:
        self.taken = taken
        self.displaced = displaced
        self._refused_ns = self.now()
        self.notify()

    @property
    def is_name_contested(self) -> bool:
        """Whether a master has reported within the last minute that another agent has this node's name."""
        return self.taken and self.now() - self._refused_ns < _REFUSAL_LIFETIME_NS

    @property
    def wants_answers(self) -> bool:
        """Whether heartbeats ask the leader for the message Heard."""
        return self.lease_wanted or self.long_lease_wanted or self.is_witness

    @property
    def is_leader_stalled(self) -> bool:
        """Whether the leader has stopped answering heartbeats, as it does when its store hangs."""
        return self.unanswered_since_ns is not None and self.now() - self.unanswered_since_ns > _STALL_NS

    def renew_lease(
        self, sent_ns: int, extension_ms: int = 0, site_lease: wire.SiteLease | None = None
    ) -> None:
        """Renews the lease, because a master has acknowledged the heartbeat that was sent at `sent_ns`.

        `extension_ms` is extra time that the leader of a large cluster grants, because its many agents need
        longer to reach a new leader. `site_lease` replaces the node's site lease.
        """
        self.site_lease = site_lease
        self.acknowledged_ns = sent_ns
        self.unanswered_since_ns = None
        self.lease_until_ns = max(self.lease_until_ns, sent_ns + self.lease_ns + extension_ms * NS_PER_MS)
        self.notify()

    def is_outlasted(self, sent_ns: int, extension_ms: int) -> bool:
        """Whether the node's lease ends later than the one that a master grants with these arguments."""
        return self.lease_until_ns > sent_ns + self.lease_ns + extension_ms * NS_PER_MS

    def stop_at_ns(self, until_ns: int) -> int:
        """Returns when to begin stopping pods: a third of a lease's duration before its end, `until_ns`."""
        return until_ns - self.lease_ns // 3

    def heartbeat_interval_s(self, default_s: float) -> float:
        """Returns the interval between heartbeats, which is shorter while a lease is needed."""
        if not self.lease_wanted or not self.lease_ns:
            return default_s
        return min(default_s, self.lease_ns / _HEARTBEATS_PER_LEASE / NS_PER_SECOND)
