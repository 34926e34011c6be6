"""Which master an agent dials next, and how soon."""

import random

import pytest

from orchestra.control.agents.health.crash_detection import RETURN_SECONDS, RETURN_SLACKS
from orchestra.control.agents.heartbeat_intervals import pace_of
from orchestra_agent.masters.session.master_choice import MasterChooser

A, B, C = "10.0.0.1:7070", "10.0.0.2:7070", "10.0.0.3:7070"


def masters(*own: str) -> MasterChooser:
    return MasterChooser(own or (A, B, C), random.Random(1))


def test_every_master_is_tried_before_backing_off() -> None:
    chooser = masters()
    waits = []
    for expected in (A, B, C, A):
        assert chooser.take_next_address() == expected
        waits.append(chooser.on_registration_failed(expected))
    assert waits[:2] == [0, 0]
    assert 0 < waits[2] <= 50
    assert waits[3] == 0


def test_unreachable_leader_is_reported_to_the_next_master() -> None:
    chooser = masters()
    chooser.take_next_address()
    chooser.on_connected(B)
    assert chooser.lost_master == ""
    chooser.on_redirect(C)
    assert chooser.take_next_address() == C
    chooser.on_connected(C)
    assert chooser.lost_master == ""
    chooser.on_redirect(C)
    chooser.take_next_address()
    chooser.on_connected(A)
    assert chooser.lost_master == C


def test_back_off_when_no_master_answers() -> None:
    chooser = masters()
    waits = [chooser.on_no_answer() for _ in range(12)]
    assert all(wait > 0 for wait in waits)
    assert max(waits) > 900


def test_back_off_grows() -> None:
    chooser = masters(A)
    waits = [chooser.on_registration_failed(chooser.take_next_address()) for _ in range(12)]
    assert max(waits) > 900
    assert all(0 < wait <= 2000 for wait in waits)


def test_lost_master_is_dialled_again_first() -> None:
    chooser = masters()
    chooser.take_next_address()
    chooser.on_welcome([])
    chooser.on_synced()
    assert chooser.on_session_ended(A, synced=True) == 0
    assert chooser.take_next_address() == A
    assert chooser.fallback_addresses(A) == [B, C]
    chooser.on_connected(B)
    assert chooser.lost_master == A
    assert chooser.on_redirect(C) == 0
    assert chooser.take_next_address() == C
    chooser.on_welcome([])
    assert chooser.lost_master == ""


def test_session_without_sync_backs_off() -> None:
    chooser = masters(A)
    chooser.take_next_address()
    assert chooser.on_session_ended(A, synced=False) > 0


def test_redirects_in_circles_back_off() -> None:
    chooser = masters()
    waits = []
    for leader in (B, A, B, A, B):
        chooser.take_next_address()
        waits.append(chooser.on_redirect(leader))
    assert waits[:3] == [0, 0, 0]
    assert all(0 < wait <= 200 for wait in waits[3:])


def test_short_jittered_wait_without_a_leader() -> None:
    chooser = masters()
    waits = [chooser.on_refusal(100) for _ in range(50)]
    assert all(25 <= wait <= 200 for wait in waits)
    assert len(set(waits)) > 10
    assert chooser.on_refusal(1000) == 1000


def test_masters_addresses_are_learnt() -> None:
    chooser = masters(A)
    assert chooser.take_next_address() == A
    assert chooser.connect_timeout_seconds() == 10
    chooser.on_welcome([A, B, "nonsense"])
    chooser.on_session_ended(A, synced=True)
    assert [chooser.take_next_address() for _ in range(4)] == [A, B, A, B]
    chooser.on_welcome([C])
    assert {chooser.take_next_address() for _ in range(4)} == {A, C}
    assert chooser.on_redirect("nonsense") > 0


def test_a_slow_leader_that_is_named_again_is_dialled_alone() -> None:
    masters = MasterChooser(["a:1", "b:1"], random.Random(1))
    rivals = []
    for _ in range(2):
        masters.on_redirect("b:1")
        rivals.append(list(masters.fallback_addresses(masters.take_next_address())))
        masters.on_connected("a:1")
    assert rivals == [["a:1"], []]


def held(nodes: int, seed: int = 1) -> MasterChooser:
    chooser = MasterChooser((A, B, C), random.Random(seed))
    chooser.apply_pace(pace_of(nodes).message())
    return chooser


def test_the_agents_of_a_lost_master_of_a_large_cluster_dial_it_last() -> None:
    orders = set()
    for seed in range(20):
        chooser = held(5000, seed)
        chooser.on_session_ended(A, synced=True)
        first = chooser.take_next_address()
        orders.add((first, *chooser.fallback_addresses(first)))
    assert orders == {(B, C, A), (C, B, A)}


@pytest.mark.parametrize("nodes", [120, 500, 2000, 5000])
def test_a_handshake_waits_for_its_turn_but_not_longer_than_the_leader_does(nodes: int) -> None:
    chooser, slack_s = held(nodes), pace_of(nodes).slack_ms / 1000
    # Each of two masters gets a sixth of the agents, and a busy one takes 80 handshakes a second.
    assert chooser.connect_timeout_seconds() > chooser.stagger_seconds() >= nodes / 6 / 80
    assert 3 + slack_s + chooser.stagger_seconds() < RETURN_SECONDS + RETURN_SLACKS * slack_s
