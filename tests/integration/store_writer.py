"""Writes to a store until it is killed, and prints each acknowledged write.

Usage: store_writer.py DATA_DIR ROUND
"""

import asyncio
import sys

from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.replication.member import Member
from orchestra.store.replication.settings import MemberSettings

WRITERS = 16


async def main(data_dir: str, round_: str) -> None:
    """Writes new keys from several tasks; prints each key whose write was acknowledged."""
    settings = MemberSettings(segment_bytes=50_000, snapshot_log_bytes=200_000)
    async with await Member.open(data_dir, settings=settings) as member:

        async def write(writer: int) -> None:
            n = 0
            while True:
                key = f"{round_}/{writer}/{n}"
                await member.store.txn(Txn((), (Put(key.encode(), key.encode() * 20),)))
                sys.stdout.write(key + "\n")
                sys.stdout.flush()
                n += 1

        await asyncio.gather(*(write(writer) for writer in range(WRITERS)))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2]))
