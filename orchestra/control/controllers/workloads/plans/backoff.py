"""The rules for delaying the replacement of pods that end (finish or are deleted) soon after their creation.

A node may reject a pod or evict it at once, or a client may delete each new pod. The replacement will
probably end the same way, so it is *held* for a while: 1 s, 2 s, 4 s … 5 min, like the restart of a crashing
container in Kubernetes. Each such wait is a *round*. The first few replacements are not held. Nor is the
replacement of a pod that lived for 10 s or more, or whose node became not ready after the pod was created.
For a DaemonSet, a failed pod counts as having ended early whatever its age, and the waits grow to 15 min.

The *owner* is the workload. Times are monotonic, except for `wall_ns`.
"""

from dataclasses import dataclass, replace

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.times import ns_of
from orchestra.pb import core

# A pod that ends before it is this old has ended early.
EARLY_END_AGE_NS = 10 * NS_PER_SECOND
WAIT_MIN_NS = NS_PER_SECOND
WAIT_MAX_NS = 300 * NS_PER_SECOND
# A DaemonSet's longest wait after a failed pod, and how long it remembers one. Both are Kubernetes' values.
FAILURE_WAIT_MAX_NS = 900 * NS_PER_SECOND
FAILURE_MEMORY_NS = 2 * FAILURE_WAIT_MAX_NS
CAUSE_LENGTH_MAX = 300
# The first max(this number, the owner's replicas) pods that end early are replaced without a wait.
IMMEDIATE_REPLACEMENTS_MIN = 3

# The reason of the owner's condition and event while replacements wait.
REASON = "BackOff"
_MESSAGE = "Back-off creating pods, since they end soon after: "


@dataclass(frozen=True, slots=True)
class BackoffState:
    """The back-off of one owner. A DaemonSet has a separate one for each node."""

    # How many pods that ended early were replaced without a wait.
    immediate_replacements: int = 0
    # How many waits have begun. 0 means that no replacement was held yet.
    round: int = 0
    # How many replacements are held until `until_ns`.
    held: int = 0
    # When the current wait ends.
    until_ns: int = 0
    # When the state is forgotten, unless another pod ends early before then.
    reset_ns: int = 0
    # Why the most recent pod ended, as a text for users.
    cause: str = ""


NO_BACKOFF = BackoffState()


def wait_ns(round_: int, max_ns: int = WAIT_MAX_NS) -> int:
    """Returns the wait of a round, counted from 1: 1 s, 2 s, 4 s … `max_ns`."""
    return min(WAIT_MIN_NS << min(round_ - 1, 30), max_ns)


def after_early_end(
    state: BackoffState, desired_replicas: int, cause: str, now_ns: int, wait_max_ns: int = WAIT_MAX_NS
) -> BackoffState:
    """Returns the state after one more pod has ended early."""
    state = state_at(state, now_ns)
    if state.round == 0 and state.immediate_replacements < max(desired_replicas, IMMEDIATE_REPLACEMENTS_MIN):
        return replace(
            state,
            immediate_replacements=state.immediate_replacements + 1,
            reset_ns=now_ns + EARLY_END_AGE_NS,
            cause=cause,
        )
    if state.round and now_ns < state.until_ns:
        # A wait is running. This pod was probably created together with the one whose end began the wait, so
        # no new round begins.
        return replace(state, held=state.held + 1, cause=cause)
    wait = wait_ns(state.round + 1, wait_max_ns)
    return replace(
        state,
        round=state.round + 1,
        held=state.held + 1,
        until_ns=now_ns + wait,
        reset_ns=now_ns + wait + max(wait, EARLY_END_AGE_NS),
        cause=cause,
    )


def after_failure(state: BackoffState, age_ns: int, cause: str, now_ns: int) -> BackoffState:
    """Returns the state of a DaemonSet's node after a pod has failed there, however old the pod was.

    Age does not exempt a pod, because its replacement returns to the same node, where it may be evicted again
    after the same time. Instead, the time that the pod has run is subtracted from the wait.
    """
    state = after_early_end(
        state, desired_replicas=1, cause=cause, now_ns=now_ns, wait_max_ns=FAILURE_WAIT_MAX_NS
    )
    return replace(state, until_ns=state.until_ns - age_ns, reset_ns=now_ns + FAILURE_MEMORY_NS)


def state_at(state: BackoffState, now_ns: int) -> BackoffState:
    """Returns the state at a later time: no pod is held after `until_ns`, and all is reset at `reset_ns`."""
    if state is NO_BACKOFF or now_ns >= state.reset_ns:
        return NO_BACKOFF
    return replace(state, held=0) if state.held and now_ns >= state.until_ns else state


def next_change_ns(state: BackoffState) -> int | None:
    """Returns when the wait ends or the state is reset, for the next reconcile. None if no wait has begun."""
    if state.round == 0:
        return None
    return state.until_ns if state.held else state.reset_ns


def restored_state(age_ns: int, cause: str, now_ns: int) -> BackoffState:
    """Returns the state to assume for an owner that has been backing off for `age_ns`.

    The state is kept only in memory, so it must be rebuilt when another master becomes the leader. The first
    n waits add up to 2**n - 1 seconds, so the round is the largest n whose sum fits into `age_ns`. The next
    replacement is due at once, and the wait after it is that of the following round.
    """
    round_ = max(1, (max(0, age_ns) // WAIT_MIN_NS + 1).bit_length() - 1)
    return BackoffState(
        round=round_, until_ns=now_ns, reset_ns=now_ns + max(wait_ns(round_), EARLY_END_AGE_NS), cause=cause
    )


def has_ended_early(pod: core.Pod, node: core.Node | None, wall_ns: int) -> bool:
    """Whether a pod that ends now is too young, and its node has not become unready since its creation.

    `node` is the pod's node, or None if it has none or the Node is gone. `wall_ns` is the current time.
    """
    created_ns = ns_of(pod.metadata.creationTimestamp)
    if wall_ns - created_ns >= EARLY_END_AGE_NS:
        return False
    ready = next((c for c in node.status.conditions if c.type == "Ready"), None) if node is not None else None
    if ready is None or ready.status == "True":
        return True
    # The node is not ready. If it was so already when the pod was created, then pods are being assigned to a
    # node that cannot run them, and the replacement probably will be too. That counts as an early end.
    return ns_of(ready.lastTransitionTime) < created_ns


def cause_of(pod: core.Pod, node: core.Node | None) -> str:
    """Describes why a pod has ended. The text names no pod, so equal failures have equal texts."""
    name = pod.spec.nodeName
    if not is_finished(pod):
        if not name:
            return "another client deletes them"
        if node is None:
            return f'node "{name}" does not exist'
        return "another client deletes them" if is_ready(node) else f'node "{name}" is not ready'
    where = f"node {name}: " if name else ""
    reported = ": ".join(part for part in (pod.status.reason, pod.status.message) if part)
    return (where + (reported or f"the pod has {pod.status.phase.lower()}"))[:CAUSE_LENGTH_MAX]


def message_of(cause: str) -> str:
    """Returns the message for the owner's condition and event."""
    return _MESSAGE + cause


def cause_from_message(message: str) -> str:
    """Extracts the cause from a condition's message that `message_of` made, for `restored_state`."""
    return message.removeprefix(_MESSAGE)
