"""Repeats the write of one object until no other writer comes between its read and its transaction."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import BadRequest, Conflict, Forbidden, Invalid, not_found
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.pipeline import Pipeline, is_expected
from orchestra.store.objects.writing import WriteConflict, Written, modified

# One attempt to write, given the stored object.
Write = Callable[[KeyValue, ApiObject], Awaitable[Written | WriteConflict]]

# Each conflict means that another writer succeeded; after this many the error is the caller's.
WRITE_TRIES = 64
# Conflicts before a writer begins to back off.
WRITE_TRIES_AT_ONCE = 3


class Retrier:
    """Retries writes, for ObjectStore."""

    def __init__(self, store: GuardedStore, decoder: Decoder, pipeline: Pipeline, rng: random.Random) -> None:
        self._store = store
        self._decoder = decoder
        self._pipeline = pipeline
        self._rng = rng

    async def run(self, kind: Kind, name: str, read: KeyValue, write: Write, *, pipelined: bool) -> Written:
        """Calls `write` with the stored object, again after each conflict. Raises: NotFound, Conflict.

        pipelined: `write` has no side effects and does not use the resourceVersion, so it may be given what a
        pending write is about to store.
        """
        kv: KeyValue | None = read
        backoff = Backoff(1, 100, rng=self._rng)
        for conflicts in range(WRITE_TRIES):
            if kv is None:
                raise not_found(kind.resource, name)
            written = await self._after_pending(kind, kv.key, write) if pipelined else None
            written = written or await write(kv, self._decoder.decode(kind, kv))
            if isinstance(written, Written):
                return written
            kv = written.kv
            if conflicts >= WRITE_TRIES_AT_ONCE:
                await asyncio.sleep(backoff.next_ms() / 1000)
                kv = await self._store.get(read.key)
        raise modified(kind, name)

    async def _after_pending(self, kind: Kind, key: bytes, write: Write) -> Written | WriteConflict | None:
        """Tries on top of a pending write. None if there is none, or if the store was not asked.

        A refusal, or the finding that nothing changes, holds only for an object that is really stored.
        """
        expected = self._pipeline.expected(key)
        if expected is None:
            return None
        try:
            written = await write(expected, self._decoder.decode(kind, expected))
        except (BadRequest, Conflict, Forbidden, Invalid):
            return None
        if isinstance(written, Written) and is_expected(int(written.obj.metadata.resourceVersion)):
            return None
        return written
