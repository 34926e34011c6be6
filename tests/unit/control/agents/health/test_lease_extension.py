"""Every leader knows the longest lease that a node may hold, whichever leader has granted it."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.health.lease_extension import KEY, LeaseExtension
from orchestra.control.agents.heartbeat_intervals import LEASE_EXTENSION_MS_MAX
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore

LEASE_MS = 30_000


class Leader:
    def __init__(self, store, clock):
        self.objects, self._liveness = ObjectStore(store, clock=clock), Liveness()
        extension = LeaseExtension(self.objects, self._liveness, LEASE_MS)
        self.load, self.grant = extension.load, extension.grant

    @property
    def awaited_ms(self):
        """How much longer its controllers wait before they replace an at-most-one pod."""
        return self._liveness.lease_extension_ns // NS_PER_MS


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
def elect(store, clock):
    async def elected():
        leader = Leader(store, clock)
        await leader.load()
        return leader

    return elected


async def test_a_small_cluster_writes_nothing(elect, store):
    leader, revision = await elect(), store.revision
    assert (await leader.grant(0), leader.awaited_ms, store.revision) == (0, 0, revision)


async def test_an_extension_is_written_once_and_the_next_leader_waits_for_it(elect, store):
    first, revision = await elect(), store.revision
    assert [await first.grant(90_000) for _ in range(3)] == [90_000] * 3
    assert (first.awaited_ms, (await elect()).awaited_ms, store.revision) == (90_000, 90_000, revision + 1)


@pytest.mark.parametrize("is_new", [False, True])
async def test_it_falls_only_when_the_longer_leases_are_over(elect, clock, is_new):
    leader = await elect()
    await leader.grant(90_000)
    if is_new:
        leader = await elect()
    clock.advance(LEASE_MS / 1000 + 90)
    assert await leader.grant(30_000) == 30_000
    assert (leader.awaited_ms, (await elect()).awaited_ms) == (90_000, 90_000)
    clock.advance(5)
    assert await leader.grant(30_000) == 30_000
    assert (leader.awaited_ms, (await elect()).awaited_ms) == (30_000, 30_000)


async def test_a_leader_that_cannot_write_grants_only_what_is_stored(elect):
    leader = await elect()
    await leader.grant(30_000)
    leader.objects.guarded_store.guards = (
        Compare(b"/absent", CompareTarget.VERSION, CompareResult.EQUAL, 1),
    )
    assert await leader.grant(90_000) == 30_000
    leader.objects.guarded_store.guards = ()
    assert await leader.grant(90_000) == 90_000


async def test_a_write_that_it_has_not_seen_is_read_before_more_is_granted(elect):
    leader = await elect()
    await leader.objects.guarded_store.commit([], [Put(KEY, b"30000")])
    assert [await leader.grant(90_000) for _ in range(2)] == [30_000, 90_000]


@pytest.mark.parametrize("value", [b"", b"-1", b"soon", b"9" * 5000])
async def test_a_damaged_value_counts_as_the_longest(elect, value):
    await (await elect()).objects.guarded_store.commit([], [Put(KEY, value)])
    assert (await elect()).awaited_ms == LEASE_EXTENSION_MS_MAX
