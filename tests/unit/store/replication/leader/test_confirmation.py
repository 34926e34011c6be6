"""Renewals that share a confirmation of the leadership."""

import asyncio
from pathlib import Path

import pytest

from orchestra.store.replication.leader.housekeeping import CONFIRMATION_VALID_NS, LeadershipConfirmation
from tests.manual_clock import ManualClock
from tests.unit.store.replication.group import Group, id_of
from tests.waiting import until


@pytest.mark.parametrize(
    ("monotonic", "wall", "covers"),
    [(1, 1, True), (CONFIRMATION_VALID_NS, 1, False), (1, CONFIRMATION_VALID_NS, False), (1, -1, False)],
    ids=["soon", "late", "after a suspend", "after the clock was set back"],
)
def test_a_confirmation_is_shared_for_a_moment(monotonic: int, wall: int, covers: bool) -> None:
    confirmation = LeadershipConfirmation(ManualClock())
    assert not confirmation.covers((monotonic, wall))
    confirmation.asked_at = (0, 0)
    assert confirmation.covers((monotonic, wall)) is covers


async def test_the_next_leader_honours_the_last_renewal_of_one_that_is_cut_off(tmp_path: Path) -> None:
    group, clock = Group(tmp_path), ManualClock()
    group.clocks = dict.fromkeys(group.names, clock)
    async with group:
        old = await group.leader()
        lease = await old.store.lease_grant(10)
        await group.equal()
        await old.store.lease_keep_alive(lease)
        group.network.isolate(id_of(old))
        clock.advance(0.04)
        assert await old.store.lease_keep_alive(lease) == 10
        clock.advance(0.02)
        late = asyncio.ensure_future(old.store.lease_keep_alive(lease))
        await asyncio.sleep(0)
        assert not late.done()
        late.cancel()
        await until(lambda: any(each.leading_term for each in group.members.values() if each is not old))
        new = next(each for each in group.members.values() if each is not old and each.leading_term)
        clock.advance(0.04)
        assert await new.lease_remaining(lease) == 10
