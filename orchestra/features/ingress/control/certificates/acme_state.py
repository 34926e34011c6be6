"""Persists the certificate controller's state for the next leader.

The state is a set of `StateRecord`s: the usage of the ACME rate limits, the back-offs after failures, the
unfinished orders, and for each host name the one namespace that may get certificates for it. The records are
plain keys in the store and not API objects, so deleting objects does not reset a rate limit.
"""

import asyncio
import dataclasses
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from orchestra.apiserver import ObjectStore
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.ingress.control.certificates.rate_limits import RecordChanges, StateRecord
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Op, Put, Range

log = get_logger("certificates")

_PREFIX: Final = "/orchestra/certificates/"
# The most keys in one read or one transaction. The store, like etcd, allows 128 operations in a transaction.
_BATCH: Final = 100
# The masters' clocks may differ by this much. A record from further in the future means that the clock was
# set back.
_CLOCK_SKEW_SECONDS: Final = 60


def _encode(record: StateRecord) -> bytes:
    fields = {name: value for name, value in dataclasses.asdict(record).items() if value}
    return json.dumps(fields, separators=(",", ":")).encode()


def _decode(value: bytes) -> StateRecord:
    fields: dict[str, Any] = json.loads(value)
    fields |= {name: tuple(each) for name, each in fields.items() if isinstance(each, list)}
    return StateRecord(**fields)


class RecordStore(Mapping[str, StateRecord]):
    """A group of records, cached in memory. Only the leader can write them.

    `scope` names the group, such as the records of one ACME server. In the key-value store, the record
    `self[KEY]` has the key /orchestra/certificates/SCOPE/KEY.
    """

    def __init__(self, objects: ObjectStore, scope: str) -> None:
        self._store = objects.guarded_store
        self._clock = objects.clock
        self._prefix = f"{_PREFIX}{scope}/".encode()
        self._records: dict[str, StateRecord] = {}
        # The keys that have changed in memory and are not stored yet, as an ordered set.
        self._unwritten: dict[str, None] = {}
        self._writing = asyncio.Lock()

    def now(self) -> int:
        """Returns the Unix time in seconds."""
        return self._clock.wall_ns() // NS_PER_SECOND

    def __getitem__(self, key: str) -> StateRecord:
        record = self._records[key]
        now = self.now()
        if record.since > now + _CLOCK_SKEW_SECONDS:
            # Shift the record's timestamps as if it had been written just now. A back-off in it would
            # otherwise be longer by as much as the clock was set back.
            record = self._records[key] = record.shifted(now - record.since)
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
                    self._records[kv.key.removeprefix(self._prefix).decode()] = _decode(kv.value)
                except (ValueError, TypeError, AttributeError) as error:
                    log.warning("skipping a record that cannot be read", key=kv.key, why=error)
            start = page.kvs[-1].key + b"\0" if page.more else None

    async def write(self, changes: RecordChanges) -> None:
        """Stores changes. They are visible in memory at once, even before the store has committed them.

        `changes` maps each key to its new record, or to None to delete it. This also deletes expired records:
        `record.keep` is the Unix time until which a record is needed. Raises: Unavailable, DeadlineExceeded.
        """
        if not changes:
            return
        now = self.now()
        outdated = [key for key, record in self._records.items() if record.keep < now]
        for key, record in (dict.fromkeys(outdated[:_BATCH]) | changes).items():
            self._unwritten[key] = None
            if record is None:
                self._records.pop(key, None)
            else:
                self._records[key] = record
        async with self._writing:
            while keys := list(self._unwritten)[:_BATCH]:
                written = {key: self._records.get(key) for key in keys}
                operations = [self._operation(*each) for each in written.items()]
                await self._store.commit(compare=(), ops=operations)
                for key, record in written.items():
                    # A record that has changed again during the commit has to be written once more.
                    if self._records.get(key) is record:
                        del self._unwritten[key]

    def _operation(self, key: str, record: StateRecord | None) -> Op:
        stored = self._prefix + key.encode()
        return DeleteRange(stored) if record is None else Put(stored, _encode(record))
