"""Telling an agent that died alone from a machine that is lost."""

import asyncio

import pytest

from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.health.crash_detection import CrashDetector
from orchestra.control.controllers.framework.liveness import Liveness, NodeState
from orchestra.pb import agent_v1_pb2 as agent


@pytest.fixture
def liveness() -> Liveness:
    found = Liveness()
    found.connected("n1", "first", 100)
    return found


def state(liveness: Liveness) -> NodeState:
    found = liveness.state("n1")
    assert found is not None
    return found


async def told(liveness: Liveness) -> NodeState:
    """The node's state after it has changed."""
    changed = asyncio.Event()
    end = liveness.subscribe(lambda _: changed.set())
    async with asyncio.timeout(10):
        await changed.wait()
    end()
    return state(liveness)


async def test_without_a_spawners_call_the_node_is_lost_since_its_stream_broke(liveness: Liveness) -> None:
    CrashDetector(liveness).stream_broke("n1", "first", 200)
    assert state(liveness).connected
    lost = await told(liveness)
    assert (lost.connected, lost.since_ns, lost.restarting_until_ns) == (False, 200, None)


@pytest.mark.parametrize("late", [False, True])
async def test_when_the_spawner_calls_the_next_agent_is_awaited(liveness: Liveness, late: bool) -> None:
    detector = CrashDetector(liveness)
    detector.stream_broke("n1", "first", 200)
    if late:
        await told(liveness)
    detector.spawner_vouched("n1", "first", 60, 200)
    awaited = state(liveness)
    assert not awaited.connected
    assert awaited.restarting_until_ns == 200 + 60 * NS_PER_SECOND


async def test_calls_about_other_agents_change_nothing(liveness: Liveness) -> None:
    detector = CrashDetector(liveness)
    detector.spawner_vouched("n1", "first", 60, 200)
    assert state(liveness).connected, "its stream is open: it speaks for itself"
    detector.stream_broke("n1", "first", 200)
    detector.spawner_vouched("n1", "before", 60, 200)
    assert (await told(liveness)).restarting_until_ns is None


async def test_an_agent_that_reconnects_at_once_is_never_disconnected(liveness: Liveness) -> None:
    detector = CrashDetector(liveness)
    detector.stream_broke("n1", "first", 200)
    detector.cancel_wait("n1")
    liveness.connected("n1", "first", 300)
    detector.stream_broke("n2", "other", 300)
    detector.close()
    await asyncio.sleep(0)
    assert state(liveness).connected


@pytest.mark.parametrize("again", [False, True])
async def test_when_a_spawners_call_breaks_the_node_is_lost_unless_it_calls_again(
    liveness: Liveness, again: bool
) -> None:
    detector = CrashDetector(liveness)
    liveness.disconnected("n1", 60, 200, "first")
    detector.spawner_vouched("n1", "first", 60, 200)
    detector.attend_call_broke("n1", "first", 300)
    if again:
        detector.spawner_vouched("n1", "first", 60, 400)
        assert not detector._waits
    else:
        await told(liveness)
    assert state(liveness).suspect_since_ns() == (200 + 60 * NS_PER_SECOND if again else 300)


def _attended(detector: CrashDetector) -> "asyncio.Task[None]":
    """An open Attend call of n1's spawner."""
    request = agent.VouchRequest(node="n1", instance="first")
    return asyncio.create_task(detector.attend(request, 60, lambda: 250))


@pytest.mark.parametrize("is_between_sites", [False, True])
async def test_a_spawner_can_call_before_the_stream_has_ended(
    liveness: Liveness, is_between_sites: bool
) -> None:
    detector = CrashDetector(liveness)
    call = _attended(detector)
    await asyncio.sleep(0)
    assert state(liveness).connected
    report_end = detector.expect_reconnect if is_between_sites else detector.stream_broke
    report_end("n1", "first", 300)
    assert state(liveness).suspect_since_ns() == 300 + 60 * NS_PER_SECOND
    detector.expect_attend_call("n1", "first", 300)
    assert not detector._waits
    liveness.connected("n1", "second", 400)
    await call


async def test_the_end_of_an_older_call_does_not_affect_the_newer_one(liveness: Liveness) -> None:
    detector = CrashDetector(liveness)
    liveness.disconnected("n1", 60, 200, "first")
    older, newer = _attended(detector), _attended(detector)
    await asyncio.sleep(0)
    older.cancel()
    await asyncio.wait((older,))
    assert not detector._waits
    newer.cancel()
    await asyncio.wait((newer,))
    assert (await told(liveness)).suspect_since_ns() == 250


async def test_an_agent_that_never_completed_its_session_leaves_the_last_call_in_force(liveness) -> None:
    detector = CrashDetector(liveness)
    liveness.disconnected("n1", 60, 200, "first")
    call = _attended(detector)
    await asyncio.sleep(0)
    await detector.attend(agent.VouchRequest(node="n1", instance="second"), 60, lambda: 250)
    assert state(liveness).restarting_until_ns == 250 + 60 * NS_PER_SECOND
    call.cancel()
    assert (await told(liveness)).suspect_since_ns() == 250


async def test_a_frozen_agent_that_has_resumed_needs_no_call(liveness: Liveness) -> None:
    detector = CrashDetector(liveness)
    call = _attended(detector)
    await asyncio.sleep(0)
    detector.stream_broke("n1", "first", 200)
    liveness.connected("n1", "first", 300)
    call.cancel()
    await asyncio.wait((call,))
    assert not detector._waits
    # The machine's loss is noticed as early as ever.
    detector.stream_broke("n1", "first", 400)
    assert (await told(liveness)).suspect_since_ns() == 400


async def test_a_frozen_agent_is_awaited_only_while_the_call_lasts(liveness: Liveness) -> None:
    detector = CrashDetector(liveness)
    call = _attended(detector)
    await asyncio.sleep(27)
    detector.stream_broke("n1", "first", 200)
    await call
    assert state(liveness).suspect_since_ns() == 250


async def test_a_long_eviction_grace_does_not_keep_a_dead_node_ready(
    liveness: Liveness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("orchestra.control.agents.health.crash_detection.VOUCH_SECONDS_MAX", 0.01)
    CrashDetector(liveness, grace_seconds=3600).stream_broke("n1", "first", 200)
    assert not (await told(liveness)).connected
