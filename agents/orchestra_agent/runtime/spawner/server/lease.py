"""Finds the pods to kill when the node has been out of contact with the control plane for too long.

The control plane grants each node a "lease" (not a Kubernetes Lease object): a promise not to replace the
node's "leased" pods before a certain time. A pod is leased if it has the annotation
`orchestra.dev/at-most-one: "true"`. When the lease expires, these pods are killed, so that none of them runs
at the same time as its replacement on another node.

The spawner, the parent process of all containers, kills them even if the node agent (the kubelet) is down.

A `Sandbox` is the spawner's record of one pod, whose uid is in `pod`. `expire` sets its `lease_over`, so that
each pod is returned only once. `until_ns` is the end of the lease, as a time of CLOCK_BOOTTIME.
"""

import time
from collections.abc import Iterable

from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox

# CLOCK_BOOTTIME advances while the machine is suspended, but no timeout of epoll does. So the lease is
# checked this often while a leased pod runs.
_CHECK_S = 1.0


def remaining_s(until_ns: int) -> float:
    """Returns the seconds until CLOCK_BOOTTIME reaches `until_ns`."""
    return (until_ns - time.clock_gettime_ns(time.CLOCK_BOOTTIME)) / 1e9


def timeouts(sandboxes: Iterable[Sandbox], until_ns: int) -> list[float]:
    """Returns a list with the seconds until `expire` is due. It is empty if no pod needs the lease."""
    needed = any(sandbox.leased and not sandbox.lease_over for sandbox in sandboxes)
    return [min(_CHECK_S, remaining_s(until_ns))] if needed else []


def expire(sandboxes: Iterable[Sandbox], until_ns: int) -> set[str]:
    """If the lease has expired, marks the leased sandboxes, and returns the uids of the newly marked pods."""
    leased = [sandbox for sandbox in sandboxes if sandbox.leased and not sandbox.lease_over]
    if not leased or remaining_s(until_ns) > 0:
        return set()
    for sandbox in leased:
        sandbox.lease_over = True
    return {sandbox.pod for sandbox in leased}
