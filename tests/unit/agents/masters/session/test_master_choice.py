"""Which master an agent dials next, and how soon."""

import random

import pytest

from orchestra.control.agents.health.crash_detection import RETURN_SECONDS, RETURN_SLACKS
from orchestra.control.agents.heartbeat_intervals import pace_of
from orchestra_agent.masters.session.master_choice import Masters

A, B, C = "10.0.0.1:7070", "10.0.0.2:7070", "10.0.0.3:7070"


def masters(*own: str) -> Masters:
    return Masters(own or (A, B, C), random.Random(1))


def test_every_master_is_tried_before_backing_off() -> None:
    ways = masters()
    waits = []
    for expected in (A, B, C, A):
        assert ways.take() == expected
        waits.append(ways.failed(expected))
    assert waits[:2] == [0, 0]
    assert 0 < waits[2] <= 50
    assert waits[3] == 0


def test_unreachable_leader_is_reported_to_the_next_master() -> None:
    ways = masters()
    ways.take()
    ways.reached(B)
    assert ways.lost == ""
    ways.redirected(C)
    assert ways.take() == C
    ways.reached(C)
    assert ways.lost == ""
    ways.redirected(C)
    ways.take()
    ways.reached(A)
    assert ways.lost == C


def test_back_off_when_no_master_answers() -> None:
    ways = masters()
    waits = [ways.unreached() for _ in range(12)]
    assert all(wait > 0 for wait in waits)
    assert max(waits) > 900


def test_back_off_grows() -> None:
    ways = masters(A)
    waits = [ways.failed(ways.take()) for _ in range(12)]
    assert max(waits) > 900
    assert all(0 < wait <= 2000 for wait in waits)


def test_lost_master_is_dialled_again_first() -> None:
    ways = masters()
    ways.take()
    ways.welcomed([])
    ways.synced()
    assert ways.ended(A, synced=True) == 0
    assert ways.take() == A
    assert ways.others(A) == [B, C]
    ways.reached(B)
    assert ways.lost == A
    assert ways.redirected(C) == 0
    assert ways.take() == C
    ways.welcomed([])
    assert ways.lost == ""


def test_session_without_sync_backs_off() -> None:
    ways = masters(A)
    ways.take()
    assert ways.ended(A, synced=False) > 0


def test_redirects_in_circles_back_off() -> None:
    ways = masters()
    waits = []
    for leader in (B, A, B, A, B):
        ways.take()
        waits.append(ways.redirected(leader))
    assert waits[:3] == [0, 0, 0]
    assert all(0 < wait <= 200 for wait in waits[3:])


def test_short_jittered_wait_without_a_leader() -> None:
    ways = masters()
    waits = [ways.refused(100) for _ in range(50)]
    assert all(25 <= wait <= 200 for wait in waits)
    assert len(set(waits)) > 10
    assert ways.refused(1000) == 1000


def test_masters_addresses_are_learnt() -> None:
    ways = masters(A)
    assert ways.take() == A
    assert ways.connect_seconds() == 10
    ways.welcomed([A, B, "nonsense"])
    ways.ended(A, synced=True)
    assert [ways.take() for _ in range(4)] == [A, B, A, B]
    ways.welcomed([C])
    assert {ways.take() for _ in range(4)} == {A, C}
    assert ways.redirected("nonsense") > 0


def test_a_slow_leader_that_is_named_again_is_dialled_alone() -> None:
    masters = Masters(["a:1", "b:1"], random.Random(1))
    rivals = []
    for _ in range(2):
        masters.redirected("b:1")
        rivals.append(list(masters.others(masters.take())))
        masters.reached("a:1")
    assert rivals == [["a:1"], []]


def held(nodes: int, seed: int = 1) -> Masters:
    ways = Masters((A, B, C), random.Random(seed))
    ways.follow_pace(pace_of(nodes).message())
    return ways


def test_the_agents_of_a_lost_master_of_a_large_cluster_dial_it_last() -> None:
    orders = set()
    for seed in range(20):
        ways = held(5000, seed)
        ways.ended(A, synced=True)
        first = ways.take()
        orders.add((first, *ways.others(first)))
    assert orders == {(B, C, A), (C, B, A)}


@pytest.mark.parametrize("nodes", [120, 500, 2000, 5000])
def test_a_handshake_waits_for_its_turn_but_not_longer_than_the_leader_does(nodes: int) -> None:
    ways, slack_s = held(nodes), pace_of(nodes).slack_ms / 1000
    # Each of two masters gets a sixth of the agents, and a busy one takes 80 handshakes a second.
    assert ways.connect_seconds() > ways.stagger_seconds() >= nodes / 6 / 80
    assert 3 + slack_s + ways.stagger_seconds() < RETURN_SECONDS + RETURN_SLACKS * slack_s
