"""Finds the pods to kill because a lease of the node has expired. All times are by CLOCK_BOOTTIME."""

from __future__ import annotations

import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox
    from orchestra_agent.runtime.spawner.protocol.requests import LongLease

# CLOCK_BOOTTIME advances while the machine is suspended, but no timeout of epoll does. So the lease is
# checked this often while a leased pod runs.
_CHECK_S = 1.0


def remaining_s(until_ns: int) -> float:
    """Returns the seconds until CLOCK_BOOTTIME reaches `until_ns`."""
    return (until_ns - time.clock_gettime_ns(time.CLOCK_BOOTTIME)) / 1e9


def deadlines(
    sandboxes: dict[str, Sandbox], lease_ns: int, long_lease: LongLease | None
) -> list[tuple[Sandbox, int]]:
    """Returns the sandboxes that a lease may still end, each with the time to kill its pod."""
    leased: list[tuple[Sandbox, int]] = []
    if long_lease is not None and long_lease["duration_ms"]:
        leased += [
            (sandboxes[uid], long_lease["kill_at_ns"]) for uid in long_lease["pods"] if uid in sandboxes
        ]
    # For a pod with both leases, the shorter one comes last.
    leased += [(sandbox, lease_ns) for sandbox in sandboxes.values() if sandbox.leased]
    return [(sandbox, until_ns) for sandbox, until_ns in leased if not sandbox.lease_over]


def timeouts(leased: list[tuple[Sandbox, int]]) -> list[float]:
    """Returns a list with the seconds until `expire` is due. It is empty if no pod needs a lease."""
    return [min(_CHECK_S, remaining_s(min(until_ns for _, until_ns in leased)))] if leased else []


def expire(leased: list[tuple[Sandbox, int]]) -> set[str]:
    """Marks the sandboxes whose time has come, and returns the uids of their pods."""
    expired = [sandbox for sandbox, until_ns in leased if remaining_s(until_ns) <= 0]
    for sandbox in expired:
        sandbox.lease_over = True
    return {sandbox.pod for sandbox in expired}
