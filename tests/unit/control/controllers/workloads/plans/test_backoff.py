"""How long the replacements of pods wait that end soon after their creation."""

from itertools import pairwise

import pytest

from orchestra.control.controllers.workloads.plans import backoff
from orchestra.control.controllers.workloads.plans.backoff import NO_BACKOFF, BackoffState
from orchestra.pb import core

S = 10**9


def _created_at(seconds: int, wanted: int = 1) -> list[float]:
    """When pods are created, in seconds, if each ends 10 ms after its creation."""
    made, now_ns, state = [], 0, NO_BACKOFF
    while now_ns < seconds * S:
        made.append(now_ns / S)
        now_ns += S // 100
        state = backoff.after_early_end(state, wanted, "cause", now_ns)
        if state.held:
            now_ns = state.until_ns
            assert backoff.state_at(state, now_ns).held == 0
    return made


def test_the_first_pods_are_replaced_at_once_and_later_ones_ever_later() -> None:
    made = _created_at(3600)
    waits = [round(after - before) for before, after in pairwise(made)]
    assert waits[:13] == [0, 0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300]
    assert set(waits[13:]) == {300}


def test_each_replica_may_end_once_before_any_waits() -> None:
    state = NO_BACKOFF
    for _ in range(100):
        state = backoff.after_early_end(state, 100, "cause", S)
        assert state.held == 0
    for held in range(1, 101):
        state = backoff.after_early_end(state, 100, "cause", 2 * S)
        assert (state.held, state.round, state.until_ns) == (held, 1, 3 * S)
    assert backoff.state_at(state, 3 * S - 1).held == 100
    assert backoff.state_at(state, 3 * S).held == 0


def test_the_state_is_reset_after_a_while() -> None:
    state = BackoffState(round=7, held=1, until_ns=64 * S, reset_ns=128 * S)
    assert backoff.next_change_ns(state) == 64 * S
    later = backoff.state_at(state, 64 * S)
    assert (later.round, backoff.next_change_ns(later)) == (7, 128 * S)
    assert backoff.state_at(later, 128 * S) is NO_BACKOFF
    assert backoff.next_change_ns(NO_BACKOFF) is None


@pytest.mark.parametrize(
    ("age_s", "next_wait_s"), [(0, 2), (1, 2), (3, 4), (60, 32), (300, 256), (9000, 300)]
)
def test_a_new_leader_replaces_at_once_and_then_waits_as_long_as_the_old_one(
    age_s: int, next_wait_s: int
) -> None:
    state = backoff.restored_state(age_s * S, "cause", 5 * S)
    assert state.held == 0
    state = backoff.after_early_end(state, 1, "cause", 6 * S)
    assert (state.held, state.until_ns) == (1, (6 + next_wait_s) * S)


def _pod(created_s: int) -> core.Pod:
    pod = core.Pod()
    pod.metadata.creationTimestamp.seconds = created_s
    pod.spec.nodeName = "n1"
    pod.status.phase = "Failed"
    pod.status.reason = "OutOfcpu"
    return pod


def _node(status: str, since_s: int) -> core.Node:
    node = core.Node()
    node.status.conditions.add(type="Ready", status=status).lastTransitionTime.seconds = since_s
    return node


@pytest.mark.parametrize(
    ("created_s", "node", "counts"),
    [
        (95, _node("True", 0), True),
        (90, _node("True", 0), False),
        (95, None, True),
        # It was lost with its node.
        (95, _node("Unknown", 98), False),
        # It was made for a node that was lost already.
        (95, _node("Unknown", 50), True),
    ],
)
def test_early_ends(created_s: int, node: core.Node | None, counts: bool) -> None:
    assert backoff.has_ended_early(_pod(created_s), node, 100 * S) is counts


def test_causes() -> None:
    pod = _pod(0)
    assert backoff.cause_of(pod, None) == "node n1: OutOfcpu"
    pod.status.message = "x" * 9999
    assert len(backoff.cause_of(pod, None)) == backoff.CAUSE_LENGTH_MAX
    pod.status.phase = "Running"
    assert backoff.cause_of(pod, None) == 'node "n1" does not exist'
    assert backoff.cause_of(pod, _node("Unknown", 0)) == 'node "n1" is not ready'
    assert backoff.cause_of(pod, _node("True", 0)) == "another client deletes them"


def test_a_daemon_pod_that_is_evicted_again_and_again_returns_less_and_less_often() -> None:
    age_ns, created, now_ns, state = 15 * S, [], 0, NO_BACKOFF
    for _ in range(16):
        created.append(now_ns // S)
        now_ns += age_ns
        state = backoff.after_failure(state, age_ns, "evicted", now_ns)
        now_ns = max(now_ns, state.until_ns)
    gaps = [later - earlier for earlier, later in pairwise(created)]
    assert gaps == [15] * 7 + [16, 32, 64, 128, 256, 512, 900, 900]
    assert backoff.state_at(state, now_ns + backoff.FAILURE_MEMORY_NS) is NO_BACKOFF
