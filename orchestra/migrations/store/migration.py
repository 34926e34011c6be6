"""What a migration of the store consists of, and how it reads and writes.

It writes below admission, so no default, field manager or generation changes with it.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.pb import PARSE_ERRORS
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put, Range

# The objects of one page are written concurrently, so that they share a sync of the log.
_PAGE_SIZE: Final = 100
# Tells whether the store that an object comes from has a key.
HasKey = Callable[[str], bool]


def is_unchanged(kv: KeyValue) -> Compare:
    return Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)


def is_absent(key: bytes) -> Compare:
    return Compare(key, CompareTarget.VERSION, CompareResult.EQUAL, 0)


class OldStore(NamedTuple):
    """The store during one migration. Its methods raise Unavailable and DeadlineExceeded."""

    # For reading. Its writes would wait for the migration.
    objects: ObjectStore
    # Its writes fail once another master has finished this migration.
    raw: GuardedStore
    # Chooses address ranges, as for a new cluster.
    choose_ranges: Callable[[], Awaitable[ClusterRanges]]

    async def for_each(
        self, kind: Kind[ObjectT], write: Callable[[KeyValue, ObjectT], Awaitable[bool]]
    ) -> None:
        """Calls `write` with each object. If it returns False, the object is read and passed again."""

        async def visit(kv: KeyValue | None) -> None:
            while kv is not None:
                try:
                    obj = kind.message.FromString(kv.value)
                except PARSE_ERRORS:
                    return  # The leader reports an unreadable object, which can only be deleted.
                if await write(kv, obj):
                    return
                kv = await self.raw.get(kv.key)

        async for page in self._pages(kind.prefix.encode()):
            # All writes end before an error is raised, so that none overlaps the next attempt.
            for error in await asyncio.gather(*map(visit, page), return_exceptions=True):
                if error is not None:
                    raise error

    async def _pages(self, prefix: bytes) -> AsyncIterator[Sequence[KeyValue]]:
        start = prefix
        while page := (await self.raw.range(Range(start, prefix_end(prefix), limit=_PAGE_SIZE))).kvs:
            yield page
            start = page[-1].key + b"\0"

    async def convert_all(self, kind: Kind[ObjectT], convert: Callable[[ObjectT], None]) -> None:
        """Stores each object that `convert` changes."""

        async def write(kv: KeyValue, obj: ObjectT) -> bool:
            before = encode_for_storage(obj)
            convert(obj)
            after = encode_for_storage(obj)
            if after == before:
                return True
            return (await self.raw.commit([is_unchanged(kv)], [Put(kv.key, after, kv.lease)])).succeeded

        await self.for_each(kind, write)


class Migration(NamedTuple):
    # Pure functions that change an object in place. They also apply to objects that are read from a backup.
    converters: Mapping[Kind, Callable[[Any], None]] = {}
    # For a change that involves several keys. It runs only on a whole store.
    run: Callable[[OldStore], Awaitable[None]] | None = None
    # They take the place of `run` for an object that is read from a backup.
    backup_converters: Mapping[Kind, Callable[[Any, HasKey], None]] = {}
