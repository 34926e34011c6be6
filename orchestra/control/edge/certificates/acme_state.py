"""What the next leader has to know: the limits that are used, the waits, and the unfinished orders.

It is no object of the API, so deleting objects changes nothing in it.
"""

import asyncio
import dataclasses
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.edge.certificates.rate_limits import Changes, Record
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Op, Put, Range
from orchestra.store.objects import ObjectStore

log = get_logger("certificates")

_PREFIX: Final = "/orchestra/certificates/"
# The keys of one read or write. etcd takes 128 operations in a transaction.
_BATCH: Final = 100
# The masters' clocks may differ by this much before one counts as set back.
_SLACK_SECONDS: Final = 60


def _encoded(record: Record) -> bytes:
    fields = {name: value for name, value in dataclasses.asdict(record).items() if value}
    return json.dumps(fields, separators=(",", ":")).encode()


def _decoded(value: bytes) -> Record:
    fields: dict[str, Any] = json.loads(value)
    fields |= {name: tuple(each) for name, each in fields.items() if isinstance(each, list)}
    return Record(**fields)


class Ledger(Mapping[str, Record]):
    """The records of one scope, such as an ACME directory. Only the leader can write them."""

    def __init__(self, objects: ObjectStore, scope: str) -> None:
        self._store = objects.guarded_store
        self._clock = objects.clock
        self._prefix = f"{_PREFIX}{scope}/".encode()
        self._records: dict[str, Record] = {}
        self._unwritten: dict[str, None] = {}
        self._writing = asyncio.Lock()

    def now(self) -> int:
        """The Unix time."""
        return self._clock.wall_ns() // NS_PER_SECOND

    def __getitem__(self, key: str) -> Record:
        record = self._records[key]
        now = self.now()
        if record.since > now + _SLACK_SECONDS:
            # Its waits begin again now. They would otherwise last until the clock has caught up.
            record = self._records[key] = record.moved(now - record.since)
        return record

    def __iter__(self) -> Iterator[str]:
        return iter(self._records)

    def __len__(self) -> int:
        return len(self._records)

    async def load(self) -> None:
        """Reads the records. Raises: Unavailable, DeadlineExceeded."""
        start: bytes | None = self._prefix
        while start is not None:
            page = await self._store.range(Range(start, prefix_end(self._prefix), limit=_BATCH))
            for kv in page.kvs:
                try:
                    self._records[kv.key.removeprefix(self._prefix).decode()] = _decoded(kv.value)
                except (ValueError, TypeError, AttributeError) as error:
                    log.warning("passing over a record that cannot be read", key=kv.key, why=error)
            start = page.kvs[-1].key + b"\0" if page.more else None

    async def write(self, changes: Changes) -> None:
        """Applies the changes in memory before it first waits, and returns once they are stored.

        Outdated records go with them. Raises: Unavailable, DeadlineExceeded.
        """
        if not changes:
            return
        now = self.now()
        outdated = [key for key, it in self._records.items() if it.keep < now]
        for key, record in (dict.fromkeys(outdated[:_BATCH]) | changes).items():
            self._unwritten[key] = None
            if record is None:
                self._records.pop(key, None)
            else:
                self._records[key] = record
        async with self._writing:
            while keys := list(self._unwritten)[:_BATCH]:
                written = {key: self._records.get(key) for key in keys}
                await self._store.commit((), [self._operation(*each) for each in written.items()])
                for key, record in written.items():
                    if self._records.get(key) is record:
                        del self._unwritten[key]

    def _operation(self, key: str, record: Record | None) -> Op:
        stored = self._prefix + key.encode()
        return DeleteRange(stored) if record is None else Put(stored, _encoded(record))
