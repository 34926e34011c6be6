"""When to replace pods that end soon after their creation.

A node may reject a pod or evict it at once, or a client may delete each new pod. Its replacement will
probably end the same way, so it waits: 1 s, 2 s, 4 s … 5 min, as a crashing container waits for its restart
in Kubernetes. The first replacements do not wait. Nor do those of pods that end for another reason, for
instance with their node. For a DaemonSet every failed pod counts, and the waits grow to 15 min.

Times named *_ns are monotonic unless they are wall time.
"""

from dataclasses import replace

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.times import ns_of
from orchestra.pb import core

# A pod that ends before it is this old has ended early.
EARLY_NS = 10 * NS_PER_SECOND
WAIT_MIN_NS = NS_PER_SECOND
WAIT_MAX_NS = 300 * NS_PER_SECOND
# A DaemonSet's longest wait after a failed pod, and how long it remembers one. Both are Kubernetes' values.
FAILURE_WAIT_MAX_NS = 900 * NS_PER_SECOND
FAILURE_MEMORY_NS = 2 * FAILURE_WAIT_MAX_NS
CAUSE_LENGTH_MAX = 300
# So many pods are replaced at once before any waits, or one for each replica where more are wanted.
FREE_MIN = 3

# The reason of the owner's condition and event while replacements wait.
REASON = "BackOff"
_MESSAGE = "Back-off creating pods, since they end soon after: "


@dataclass(frozen=True, slots=True)
class BackoffState:
    """The back-off of one owner.

    free: how many pods were replaced at once. round: how many waits there were.
    held: how many pods wait for their replacement, until until_ns.
    reset_ns: when the state is forgotten if no other pod ends early. cause: why the newest pod ended.
    """

    free: int = 0
    round: int = 0
    held: int = 0
    until_ns: int = 0
    reset_ns: int = 0
    cause: str = ""


NONE = BackoffState()


def wait_ns(round_: int, max_ns: int = WAIT_MAX_NS) -> int:
    """How long the pods of a round wait for their replacements: 1 s, 2 s, 4 s … `max_ns`."""
    return min(WAIT_MIN_NS << min(round_ - 1, 30), max_ns)


def after_early_end(
    state: BackoffState, wanted: int, cause: str, now_ns: int, wait_max_ns: int = WAIT_MAX_NS
) -> BackoffState:
    """The state after one more pod has ended early. wanted: how many pods the owner is to have."""
    state = at(state, now_ns)
    if state.round == 0 and state.free < max(wanted, FREE_MIN):
        return replace(state, free=state.free + 1, reset_ns=now_ns + EARLY_NS, cause=cause)
    if state.round and now_ns < state.until_ns:
        # It was created in the same round as the pod that began this wait.
        return replace(state, held=state.held + 1, cause=cause)
    wait = wait_ns(state.round + 1, wait_max_ns)
    return replace(
        state,
        round=state.round + 1,
        held=state.held + 1,
        until_ns=now_ns + wait,
        reset_ns=now_ns + wait + max(wait, EARLY_NS),
        cause=cause,
    )


def after_failure(state: BackoffState, age_ns: int, cause: str, now_ns: int) -> BackoffState:
    """The state of a DaemonSet's node after a pod has failed there, at whatever age.

    Its replacement returns to the same node, where it may be evicted after the same time again. The time
    that the pod has run counts towards the wait.
    """
    state = after_early_end(state, 1, cause, now_ns, FAILURE_WAIT_MAX_NS)
    return replace(state, until_ns=state.until_ns - age_ns, reset_ns=now_ns + FAILURE_MEMORY_NS)


def at(state: BackoffState, now_ns: int) -> BackoffState:
    """The state at a later time: after the wait no pod is held, and after reset_ns it is NONE."""
    if state is NONE or now_ns >= state.reset_ns:
        return NONE
    return replace(state, held=0) if state.held and now_ns >= state.until_ns else state


def next_ns(state: BackoffState) -> int | None:
    """When the state changes by itself, so that the owner has to be reconciled; None if it does not."""
    if state.round == 0:
        return None
    return state.until_ns if state.held else state.reset_ns


def restored(age_ns: int, cause: str, now_ns: int) -> BackoffState:
    """The state that a new leader assumes for an owner that has backed off for age_ns.

    The waits double, so their sum gives the round. The next replacement is due at once, and the wait after it
    is as long as it would have been.
    """
    round_ = max(1, (max(0, age_ns) // WAIT_MIN_NS + 1).bit_length() - 1)
    return BackoffState(
        round=round_, until_ns=now_ns, reset_ns=now_ns + max(wait_ns(round_), EARLY_NS), cause=cause
    )


def ended_early(pod: core.Pod, node: core.Node | None, wall_ns: int) -> bool:
    """Whether a pod that ends now has ended early, and not because its node was lost.

    node: the pod's, None if there is none. wall_ns: the present time.
    """
    created_ns = ns_of(pod.metadata.creationTimestamp)
    if wall_ns - created_ns >= EARLY_NS:
        return False
    ready = next((c for c in node.status.conditions if c.type == "Ready"), None) if node is not None else None
    if ready is None or ready.status == "True":
        return True
    # If the node was lost before the pod was created, each replacement may meet the same fate.
    return ns_of(ready.lastTransitionTime) < created_ns


def cause_of(pod: core.Pod, node: core.Node | None) -> str:
    """Why a pod has ended, for people. It names no pod, so that equal failures have equal texts."""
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
    """The message of the owner's condition and event."""
    return _MESSAGE + cause


def cause_in(message: str) -> str:
    """The cause in a message of message_of()."""
    return message.removeprefix(_MESSAGE)
