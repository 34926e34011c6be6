"""A full disk refuses writes but not reads, and the store recovers when there is space."""

import asyncio
import sys
from asyncio.subprocess import PIPE
from pathlib import Path

from orchestra.store.mvcc.model import Range
from orchestra.store.replication.member import Member

FILLER = Path(__file__).with_name("store_filler.py")
ROOT = Path(__file__).parents[2]


async def test_a_full_disk_refuses_writes_until_there_is_space(tmp_path: Path) -> None:
    filler = await asyncio.create_subprocess_exec(
        sys.executable, str(FILLER), str(tmp_path), stdout=PIPE, stderr=PIPE, cwd=ROOT
    )
    async with asyncio.timeout(100):
        said, complaints = await filler.communicate()
    assert filler.returncode == 0, complaints.decode()
    before, read, after = map(int, said.split())
    assert 20 < before == read
    async with await Member.open(tmp_path) as member:
        assert (await member.store.range(Range(b"0", b"\0"))).count == after
