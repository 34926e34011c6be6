"""Fencing: keeps a StatefulSet's pod from being replaced while it may still run on an unreachable node.

Otherwise two pods with the same identity would run at once. The node agent is Orchestra's kubelet, and the
master is the control plane server to which it is connected. A lease here is not a Lease object, but the
agent's time-limited permission to run the pods that are marked "true" (see below). The master renews it by
confirming the agent's heartbeats.

The StatefulSet controller gives its pods the annotation AT_MOST_ONE, which has one of three values:

- "true": the pod runs only while its node's agent holds a lease. When the lease expires, the agent stops the
  pod. After the agent's connection has closed, the master waits for a whole lease duration plus a margin
  (`safe_after_ns`) before it replaces the pod. By then the lease has certainly expired.
- "pinned": the pod's data is on one node, so it could not run elsewhere. It needs no lease, and keeps running
  if its agent cannot reach a master. It is replaced only after the agent has reported its termination.
- "false": the pod is not fenced.

In a cluster of several sites, a node also holds a *site lease*: the permission to renew its own lease, for a
limited time, while its whole site is cut off from the masters. Each renewal needs an answer from a *witness*,
which is another node of the site that answers only while it reaches no master either. So if the witnesses are
connected, a lost node's lease expires as usual. A node that is alone at its site needs no witness.

A deletion that explicitly sets the grace period to 0, such as `delete --force`, bypasses fencing.
"""

from typing import Final, NamedTuple

from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core

AT_MOST_ONE: Final = "orchestra.dev/at-most-one"
PINNED: Final = "pinned"
# The status.reason of a pod that its agent has stopped, because the agent's lease expired.
LEASE_LOST: Final = "LeaseLost"
# The default duration of an agent's lease.
LEASE_MS: Final = 30_000
# The Node annotation with the node's site lease: its duration in milliseconds, and then its witnesses.
SITE_LEASE: Final = "orchestra.dev/site-lease"
# The default duration of a site lease, which is also how long a site that is cut off keeps its pods.
SITE_CUT_TIMEOUT_MS: Final = 900_000
# A node's own renewal lasts as long as this many leases, so that it outlasts a restart of the node's agent
# and a reboot of a witness.
SELF_RENEWAL_LEASES: Final = 4
# How much faster the master's clock may run than the agent's.
_CLOCK_DRIFT_PERCENT: Final = 2
# The time that the agent may take to kill the pods after its lease has expired.
_KILL_MARGIN_NS: Final = 2_000_000_000


class SiteLease(NamedTuple):
    """The terms on which a node may renew its own lease."""

    # Counted from the last heartbeat that a master has answered.
    duration_ms: int
    # Node names, sorted.
    witnesses: tuple[str, ...] = ()

    def annotation(self) -> str:
        """Returns the value of the annotation SITE_LEASE."""
        return ",".join((str(self.duration_ms), *self.witnesses))


def site_lease_of(node: core.Node) -> SiteLease | None:
    """Returns the site lease that a node may hold. A damaged annotation counts as one without witnesses."""
    text = node.metadata.annotations.get(SITE_LEASE)
    if text is None:
        return None
    duration, *witnesses = text.split(",")
    if not (duration.isascii() and duration.isdecimal() and len(duration) < 12):
        return SiteLease(SITE_CUT_TIMEOUT_MS)
    return SiteLease(int(duration), tuple(witnesses))


def needs_lease(pod: core.Pod) -> bool:
    """Whether the pod may run only while its node's agent holds a lease."""
    return pod.metadata.annotations.get(AT_MOST_ONE) == "true"


def is_pinned(pod: core.Pod) -> bool:
    """Whether the pod is pinned and has not finished, so that only its agent can confirm its termination."""
    return pod.metadata.annotations.get(AT_MOST_ONE) == PINNED and pod.status.phase not in FINISHED


def is_fenced(pod: core.Pod) -> bool:
    """Whether the pod's object must stay in the store for as long as the pod may be running."""
    return needs_lease(pod) or is_pinned(pod)


def fence(pod: core.Pod, *, has_local_data: bool) -> None:
    """Annotates a new pod as fenced, unless it has already inherited AT_MOST_ONE from its pod template.

    `has_local_data` says that the pod's data is on one node only.
    """
    if AT_MOST_ONE not in pod.metadata.annotations:
        pod.metadata.annotations[AT_MOST_ONE] = PINNED if has_local_data else "true"


def default_grace_seconds(pod: core.Pod) -> int:
    """Returns the grace period for a deletion that specifies none.

    For a fenced pod it is at least 1. With 0, the object would be removed before the agent stops the pod.
    """
    if pod.spec.terminationGracePeriodSeconds:
        return pod.spec.terminationGracePeriodSeconds
    return 1 if is_fenced(pod) else 0


def safe_after_ns(lease_ns: int) -> int:
    """Returns how long after an agent's disconnection its pods that need a lease have certainly stopped."""
    return with_clock_drift_ns(lease_ns) + _KILL_MARGIN_NS


def with_clock_drift_ns(duration_ns: int) -> int:
    """Returns the longest time that a master may measure while an agent measures `duration_ns`."""
    return duration_ns + duration_ns * _CLOCK_DRIFT_PERCENT // 100
