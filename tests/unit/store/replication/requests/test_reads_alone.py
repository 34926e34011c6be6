"""Reads at the only voter of a cluster that has a learner, which may answer writes first."""

import asyncio
from pathlib import Path

from orchestra.store.mvcc.model import Put, Range, Txn
from tests.unit.store.replication.group import WAIT_SECONDS, Group
from tests.unit.store.replication.members import LoopIo
from tests.waiting import until


def put(key: bytes) -> Txn:
    return Txn((), (Put(key, b"1"),))


async def test_a_read_at_the_only_voter_sees_writes_answered_by_a_learner(tmp_path: Path) -> None:
    group = Group(tmp_path, 1)
    disk = group.log_ios["m1"] = LoopIo()
    async with group:
        leader = await group.leader()
        learner = await group.join("m2")
        await learner.store.txn(put(b"before"))
        disk.held = True
        at_learner = asyncio.ensure_future(learner.store.txn(put(b"k")))
        await until(lambda: disk.waiting)
        # It is written along with nothing; the next one keeps the leader from applying it.
        next_one = asyncio.ensure_future(leader.store.txn(put(b"next")))
        await asyncio.sleep(0)
        disk.let_one()
        await asyncio.wait_for(at_learner, WAIT_SECONDS)
        reading = asyncio.ensure_future(leader.store.range(Range(b"k")))
        await asyncio.sleep(0.05)
        disk.through()
        assert (await asyncio.wait_for(reading, WAIT_SECONDS)).kvs
        await next_one


async def test_a_lease_is_renewed_before_the_leader_has_applied_its_grant(tmp_path: Path) -> None:
    group = Group(tmp_path, 1)
    disk = group.log_ios["m1"] = LoopIo()
    async with group:
        leader = await group.leader()
        learner = await group.join("m2")
        await learner.store.txn(put(b"before"))
        disk.held = True
        granting = asyncio.ensure_future(learner.store.lease_grant(60))
        await until(lambda: disk.waiting)
        next_one = asyncio.ensure_future(leader.store.txn(put(b"next")))
        await asyncio.sleep(0)
        disk.let_one()
        lease = await asyncio.wait_for(granting, WAIT_SECONDS)
        keeping = asyncio.ensure_future(leader.store.lease_keep_alive(lease))
        asking = asyncio.ensure_future(leader.lease_remaining(lease))
        await asyncio.sleep(0.05)
        disk.through()
        assert await asyncio.wait_for(keeping, WAIT_SECONDS) == 60
        assert await asyncio.wait_for(asking, WAIT_SECONDS) == 60
        await next_one
