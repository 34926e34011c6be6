"""A leader does not append commands that its version does not know."""

from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.model import Put, Txn
from tests.unit.store.replication.group import SETTINGS, Group

# A command of a later version: field 15, empty.
_UNKNOWN = b"\x7a\x00"


async def test_the_leader_drops_a_command_that_it_does_not_know(tmp_path: Path) -> None:
    """In the log, it would stop every member of this version permanently."""
    async with Group(tmp_path, settings=replace(SETTINGS, propose_timeout_ms=500)) as group:
        leader = await group.leader()
        (follower, _) = await group.followers()
        with pytest.raises(StoreUnavailable):
            await follower._requests.propose(_UNKNOWN)
        assert await leader.store.txn(Txn((), (Put(b"k", b"1"),)))
        assert await follower.store.txn(Txn((), (Put(b"k", b"2"),)))
        await group.equal()
