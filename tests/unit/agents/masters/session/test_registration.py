"""An agent's registration: its name and its lease."""

import asyncio

from orchestra_agent.masters.session.registration import Registration

MS = 1_000_000


def test_lease_counts_from_the_heartbeat_and_never_shortens() -> None:
    now = 500 * MS
    registration = Registration(lambda: now)
    registration.on_welcome("m1:7070", lease_ms=6000)
    assert registration.lease_until_ns == 0
    registration.renew_lease(400 * MS)
    assert registration.lease_until_ns == 6400 * MS
    registration.renew_lease(300 * MS)
    assert registration.lease_until_ns == 6400 * MS


def test_heartbeats_are_frequent_while_a_lease_is_wanted() -> None:
    registration = Registration(lambda: 0)
    registration.on_welcome("m1:7070", lease_ms=6000)
    assert registration.heartbeat_interval_s(5.0) == 5.0
    registration.lease_wanted = True
    assert registration.heartbeat_interval_s(5.0) == 1.0
    assert registration.heartbeat_interval_s(0.5) == 0.5


def test_refusal_contests_the_name_for_a_minute() -> None:
    now = 0
    registration = Registration(lambda: now)
    registration.on_refusal(taken=True, displaced=False)
    assert (registration.taken, registration.is_name_contested, registration.displaced) == (True, True, False)
    now = 61_000 * MS
    assert not registration.is_name_contested
    registration.on_refusal(taken=True, displaced=True)
    assert registration.displaced
    registration.on_welcome("m1:7070", 1000)
    assert not registration.taken
    assert not registration.displaced


async def test_wait_for_change_misses_no_change() -> None:
    registration = Registration(lambda: 0)
    seen = registration.version
    registration.notify()
    await registration.wait_for_change(seen)
    waits = asyncio.create_task(registration.wait_for_change(registration.version))
    await asyncio.sleep(0)
    assert not waits.done()
    registration.notify()
    await waits
