"""Reads and writes the records of faults, on any master.

They are all under one key, so the guards' check and the new record are one compare-and-swap.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS
from orchestra.pb.faults_v1_holders_pb2 import Records
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Range, Txn

KEY: Final = b"/orchestra/faults"


class FaultStore:
    """`cluster_id` returns the store's id. All methods may raise StoreUnavailable."""

    def __init__(self, store: Store, cluster_id: Callable[[], str], clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self.cluster_id = cluster_id

    def now_ms(self) -> int:
        return self._clock.wall_ns() // NS_PER_MS

    async def _read(self, *, is_local: bool) -> tuple[Records, int, int]:
        """Returns the records, the revision of their last change, and that of the store."""
        result = await self._store.range(Range(KEY, serializable=is_local))
        records = Records.FromString(result.kvs[0].value if result.kvs else b"")
        if records.cluster != self.cluster_id():
            # These have been restored from a backup.
            records = Records(cluster=self.cluster_id())
        return records, result.kvs[0].mod_revision if result.kvs else 0, result.revision

    async def read(self, *, is_local: bool = False) -> Records:
        """With `is_local`, it needs no majority of the masters, and the result may be stale."""
        return (await self._read(is_local=is_local))[0]

    async def update(self, change: Callable[[Records], None]) -> Records:
        """Calls `change` on the current records, perhaps several times, and stores the result."""
        while True:
            records, revision, _ = await self._read(is_local=False)
            before = records.SerializeToString()
            change(records)
            after = records.SerializeToString()
            if after == before:
                return records
            is_unchanged = Compare(KEY, CompareTarget.MOD, CompareResult.EQUAL, revision)
            if (await self._store.txn(Txn([is_unchanged], [Put(KEY, after)]))).succeeded:
                return records

    async def wait(self, condition: Callable[[Records], bool], seconds: float) -> Records:
        """Returns this master's copy of the records once they meet a condition, or when the time is up."""
        deadline = asyncio.get_running_loop().time() + seconds
        while True:
            records, _, revision = await self._read(is_local=True)
            if condition(records) or asyncio.get_running_loop().time() >= deadline:
                return records
            with (
                contextlib.suppress(TimeoutError, Compacted),
                self._store.watch(KEY, start_revision=revision + 1) as watch,
            ):
                async with asyncio.timeout_at(deadline):
                    await anext(watch)
