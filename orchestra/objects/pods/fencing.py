"""Fencing: keeps a pod from being replaced while it may still run on a lost node.

The annotation AT_MOST_ONE has one of three values:

- "true": the pod runs only while its node holds the *lease*, which the leader renews at each heartbeat. It is
  replaced `safe_after_ns` after the node's loss. That is fast, but an outage of the masters stops the pod.
- "pinned": the pod needs no lease, and is replaced only once it is known to have stopped.
- "false": the pod is not fenced.

A *witness* is another node that answers a node's question only while it reaches no master either. So if all
of a lost node's witnesses are connected, the leader can tell that the node has had no answer.

- A *site lease* lets a node renew its lease for a limited time, with the answer of a witness at its site. A
  node that is alone at its site needs no witness.
- The *long lease* covers the pods with the annotation LONG_LEASE. The leader and the witnesses both renew it,
  without a time limit. A node without witnesses never stops these pods.

A deletion that explicitly sets the grace period to 0, such as `delete --force`, bypasses fencing.
"""

from typing import Final, NamedTuple

from orchestra.base.units import NS_PER_MS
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
# "true" on a pod that stops when its node's long lease expires, and on a VolumeAttachment of leased pods.
LONG_LEASE: Final = "orchestra.dev/long-lease"
# The Node annotation with the terms of the long lease that the node has promised to enforce.
LONG_LEASE_TERMS: Final = "orchestra.dev/long-lease-terms"
# The shortest duration of a long lease, which is Kubernetes' default toleration.
LONG_LEASE_MS: Final = 300_000
# The time from a long lease's expiry, when its pods get their stop signal, until they are killed.
LONG_LEASE_GRACE_NS: Final = 10_000_000_000
# How many other nodes an agent proposes as its witnesses.
WITNESS_CANDIDATES_MAX: Final = 8
# How much faster the master's clock may run than the agent's.
_CLOCK_DRIFT_PERCENT: Final = 2
# The time that the agent may take to kill the pods after its lease has expired.
_KILL_MARGIN_NS: Final = 2_000_000_000


class LeaseTerms(NamedTuple):
    """The terms of a site lease or a long lease."""

    duration_ms: int
    # Node names, sorted.
    witnesses: tuple[str, ...] = ()

    def annotation(self) -> str:
        """Returns the value of the annotation SITE_LEASE or LONG_LEASE_TERMS."""
        return ",".join((str(self.duration_ms), *self.witnesses))


def _parse_terms(text: str) -> LeaseTerms | None:
    duration, *witnesses = text.split(",")
    if not (duration.isascii() and duration.isdecimal() and len(duration) < 12):
        return None
    return LeaseTerms(int(duration), tuple(witnesses))


def site_lease_of(node: core.Node) -> LeaseTerms | None:
    """Returns the site lease that a node may hold. A damaged annotation counts as one without witnesses."""
    text = node.metadata.annotations.get(SITE_LEASE)
    if text is None:
        return None
    return _parse_terms(text) or LeaseTerms(SITE_CUT_TIMEOUT_MS)


def long_lease_of(node: core.Node | None) -> LeaseTerms | None:
    """Returns the terms that a node enforces, or None if its long lease may never expire."""
    terms = None if node is None else _parse_terms(node.metadata.annotations.get(LONG_LEASE_TERMS, ""))
    return terms if terms and terms.witnesses and terms.duration_ms >= LONG_LEASE_MS else None


def needs_long_lease(pod: core.Pod) -> bool:
    """Whether the pod may run only while its node holds the long lease."""
    return pod.metadata.annotations.get(LONG_LEASE) == "true"


def needs_lease(pod: core.Pod) -> bool:
    """Whether the pod may run only while its node's agent holds a lease."""
    return pod.metadata.annotations.get(AT_MOST_ONE) == "true"


def is_pinned(pod: core.Pod) -> bool:
    """Whether the pod is pinned and has not finished."""
    return pod.metadata.annotations.get(AT_MOST_ONE) == PINNED and pod.status.phase not in FINISHED


def is_fenced(pod: core.Pod) -> bool:
    """Whether the pod's object must stay in the store for as long as the pod may be running."""
    return needs_lease(pod) or is_pinned(pod) or (needs_long_lease(pod) and pod.status.phase not in FINISHED)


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


def long_lease_safe_after_ns(duration_ms: int = LONG_LEASE_MS) -> int:
    """Returns how long after the last renewal of a long lease its pods have certainly stopped."""
    # A few more seconds cost little here, so the margin for clock drift is doubled.
    return safe_after_ns(with_clock_drift_ns(duration_ms * NS_PER_MS + LONG_LEASE_GRACE_NS))


def with_clock_drift_ns(duration_ns: int) -> int:
    """Returns the longest time that a master may measure while an agent measures `duration_ns`."""
    return duration_ns + duration_ns * _CLOCK_DRIFT_PERCENT // 100
