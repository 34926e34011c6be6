"""The lessor, on a MemoryStore and a manual clock."""

import asyncio

import pytest

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.lessor import Lessor
from orchestra.store.mvcc.commands import LeaseCheckpoint, LeaseExpire, LeaseGrant, decode, encode
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.mvcc.machine import CommandResult, KvStateMachine
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore


async def put(store: MemoryStore, key: bytes, lease: int) -> None:
    await store.txn(Txn((), (Put(key, b"", lease),)))


async def count(store: MemoryStore) -> int:
    return (await store.range(Range(b"\0", b"\0"))).count


async def test_keys_are_deleted_when_their_lease_expires(store: MemoryStore, clock: ManualClock) -> None:
    short, long = await store.lease_grant(10), await store.lease_grant(20)
    await put(store, b"a", short)
    await put(store, b"b", long)
    clock.advance(9.9)
    assert await store.expire_due() == 0
    clock.advance(0.1)
    assert await store.expire_due() == 1
    assert await count(store) == 1
    with pytest.raises(LeaseNotFound):
        await store.lease_keep_alive(short)
    assert await store.lease_keep_alive(long) == 20
    clock.advance(19)
    assert await store.expire_due() == 0


async def test_leases_that_expire_together_get_a_revision_each(
    store: MemoryStore, clock: ManualClock
) -> None:
    for key in (b"a", b"b", b"c"):
        await put(store, key, await store.lease_grant(10))
    await store.lease_grant(10)
    before = store.revision
    clock.advance(10)
    assert await store.expire_due() == 4
    events, _ = store.machine.events_since(before + 1, b"\0", b"\0")
    assert [event.kv.mod_revision - before for event in events] == [1, 2, 3]
    assert sorted(event.kv.key for event in events) == [b"a", b"b", b"c"]
    assert store.revision == before + 3


def test_an_entry_of_version_0_3_ends_its_leases_in_one_revision() -> None:
    """Members of both versions may apply the same log, so both must make the same revisions of it."""
    machine = KvStateMachine()
    for index, lease in ((1, 7), (3, 8)):
        machine.apply(index, LeaseGrant(lease, 10))
        machine.apply(index + 1, Txn((), (Put(b"%d" % lease, b"", lease),)))
    before = machine.revision
    machine.apply(5, encode(LeaseExpire((7, 8))))
    assert machine.revision == before + 1
    assert not machine.leases


async def test_a_revoked_lease_does_not_expire(store: MemoryStore, clock: ManualClock) -> None:
    lease = await store.lease_grant(10)
    await store.lease_revoke(lease)
    before = store.machine.applied_index
    clock.advance(60)
    assert await store.expire_due() == 0
    assert store.machine.applied_index == before


class Log:
    """Applies and records proposed commands, while it is open."""

    def __init__(self, machine: KvStateMachine) -> None:
        self.machine = machine
        self.commands: list[object] = []
        self.open = True

    async def propose(self, command: bytes) -> CommandResult:
        if not self.open:
            raise StoreUnavailable("closed for the test")
        self.commands.append(decode(command))
        return self.machine.apply(self.machine.applied_index + 1, command)


async def test_a_failed_expiry_is_retried() -> None:
    machine, clock = KvStateMachine(), ManualClock()
    machine.apply(1, LeaseGrant(7, 10))
    log = Log(machine)
    owner = Lessor(machine, clock, log.propose)
    clock.advance(10)
    log.open = False
    with pytest.raises(StoreUnavailable):
        await owner.expire_due()
    log.open = True
    assert await owner.expire_due() == 1
    assert log.commands == [LeaseExpire((7,))]


async def test_only_failed_expiries_are_retried() -> None:
    machine, clock = KvStateMachine(), ManualClock()
    for index, lease in ((1, 7), (3, 8)):
        machine.apply(index, LeaseGrant(lease, 10))
        machine.apply(index + 1, Txn((), (Put(b"%d" % lease, b"", lease),)))
    log = Log(machine)

    async def propose(command: bytes) -> CommandResult:
        result = await log.propose(command)
        log.open = False
        return result

    owner = Lessor(machine, clock, propose)
    clock.advance(10)
    with pytest.raises(StoreUnavailable):
        await owner.expire_due()
    assert len(machine.leases) == 1
    log.open = True
    assert await owner.expire_due() == 1
    assert not machine.leases


async def test_an_expiry_also_checkpoints_long_leases() -> None:
    machine, clock = KvStateMachine(), ManualClock()
    for index, (lease, seconds) in enumerate(((7, 100), (8, 3600), (9, 110)), 1):
        machine.apply(index, LeaseGrant(lease, seconds))
    log = Log(machine)
    owner = Lessor(machine, clock, log.propose)
    clock.advance(100)
    assert await owner.expire_due() == 1
    assert log.commands == [LeaseExpire((7,)), LeaseCheckpoint(((8, 3500), (9, 10)))]
    # A new lessor starts with the checkpoint, and a renewal replaces it.
    clock = ManualClock()
    owner = Lessor(machine, clock, log.propose)
    assert owner.remaining_seconds(9) == 10
    assert await owner.keep_alive(9) == 110
    assert log.commands[-1] == LeaseCheckpoint(((9, 110),))
    assert await owner.keep_alive(9) == 110
    assert len(log.commands) == 3


async def test_leases_of_an_hour_expire_although_each_leader_dies_after_ten_minutes() -> None:
    machine = KvStateMachine()
    log = Log(machine)
    for term in range(30):
        clock = ManualClock()
        owner = Lessor(machine, clock, log.propose)
        running = asyncio.create_task(owner.run())
        for minute in range(10):
            clock.advance(60)
            lease = 1 + 10 * term + minute
            await log.propose(encode(LeaseGrant(lease, 3600)))
            owner.granted(machine.leases[lease])
            await asyncio.sleep(0.001)
        running.cancel()
        await asyncio.wait([running])
    assert len(machine.leases) == 60


async def test_a_renewal_replaces_a_checkpoint_that_is_being_written() -> None:
    """Otherwise the next lessor would start with too little time."""
    machine, clock = KvStateMachine(), ManualClock()
    machine.apply(1, LeaseGrant(7, 3600))
    log = Log(machine)
    order = asyncio.Lock()

    async def propose(command: bytes) -> CommandResult:
        async with order:
            return await log.propose(command)

    owner = Lessor(machine, clock, propose)
    clock.advance(3500)
    async with order:
        noting = asyncio.ensure_future(owner.checkpoint())
        await asyncio.sleep(0)
        renewal = asyncio.ensure_future(owner.keep_alive(7))
        await asyncio.sleep(0)
    await noting
    assert await renewal == 3600
    assert Lessor(machine, clock, propose).remaining_seconds(7) == 3600


async def test_a_lease_id_that_is_granted_again_right_after_its_expiry_expires_again() -> None:
    machine, clock = KvStateMachine(), ManualClock()
    machine.apply(1, LeaseGrant(7, 10))
    log = Log(machine)

    async def propose(command: bytes) -> CommandResult:
        result = await log.propose(command)
        if len(log.commands) == 1:
            # A client's grant is applied in the same batch of entries, before the lessor's task resumes.
            machine.apply(machine.applied_index + 1, LeaseGrant(7, 10))
            owner.granted(machine.leases[7])
        return result

    owner = Lessor(machine, clock, propose)
    clock.advance(10)
    assert await owner.expire_due() == 1
    assert await owner.keep_alive(7) == 10
    clock.advance(10)
    assert await owner.expire_due() == 1
    assert not machine.leases
