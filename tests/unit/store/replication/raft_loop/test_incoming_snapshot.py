"""The leader's snapshot arrives while the disk is full."""

import errno
from pathlib import Path

import pytest

from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.persistence.disk import WritableFile
from orchestra.store.replication.settings import MemberSettings
from tests.store_hashes import state_hash
from tests.unit.store.persistence.disks import FaultyDisk
from tests.unit.store.replication.group import Group
from tests.waiting import until

SETTINGS = MemberSettings(
    tick_ms=10,
    resend_ms=60,
    propose_timeout_ms=8000,
    segment_bytes=16 * 1024,
    snapshot_log_bytes=8 * 1024,
    snapshot_log_entries=50,
    snapshot_catch_up_entries=10,
    snapshot_catch_up_bytes=1024,
    snapshot_catch_up_bytes_max=2048,
)


class CountingDisk(FaultyDisk):
    """Counts the snapshots that were begun."""

    def __init__(self) -> None:
        super().__init__()
        self.begun = 0

    def create(self, path: Path) -> WritableFile:
        self.begun += ".snapshot" in path.name
        return super().create(path)


async def _put(group: Group, count: int) -> None:
    leader = await group.leader()
    for number in range(count):
        await leader.store.txn(Txn(success=(Put(b"k%d" % (number % 7), bytes(300)),)))


@pytest.mark.parametrize("only", [".snapshot", ""], ids=["for the snapshot", "for anything"])
async def test_a_member_with_a_full_disk_gets_the_leaders_snapshot_later(tmp_path: Path, only: str) -> None:
    group = Group(tmp_path, settings=SETTINGS)
    disks = {name: CountingDisk() for name in group.names}
    group.disks.update(disks)
    async with group:
        behind = (await group.followers())[0].name
        disk = disks[behind]
        await group.kill(behind)
        await _put(group, 300)
        disk.only, disk.begun = only, 0
        disk.write_error = OSError(errno.ENOSPC, "No space left on device")
        await group.start(behind)
        # Without space for the log the member blocks; without space for the snapshot it gets it again later.
        await until(lambda: disk.begun >= (3 if only else 0))
        await _put(group, 5)
        disk.write_error = None
        await group.equal()
        assert disk.begun
        assert len({state_hash(each.machine) for each in group.members.values()}) == 1
