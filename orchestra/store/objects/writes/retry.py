"""Repeats the write of one object until no other writer comes between its reads and its transaction."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, not_found
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.objects.encoding import Decoder, UnreadableObject
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.writes.chain import Chain
from orchestra.store.objects.writes.commit import Pipeline, WriteConflict, Written, is_expected, modified
from orchestra.store.objects.writes.operations import Create, Write

# Makes the request of one attempt from the stored object; None: nothing to write.
Attempt = Callable[[ObjectT], Awaitable[Write | None]]

# A create is repeated when a generated name, port or address is taken, or a premise of admission has changed.
CREATE_TRIES = 16
# Each conflict means that another writer succeeded; after this many the error is the caller's.
WRITE_TRIES = 64
# Conflicts before a writer begins to back off.
WRITE_TRIES_AT_ONCE = 3
# Decoding a larger object takes a noticeable part of an event loop iteration.
_LARGE_BYTES = 64 << 10


class Retrier:
    """Takes attempts through the chain until one ends."""

    def __init__(
        self, store: GuardedStore, decoder: Decoder, chain: Chain, pipeline: Pipeline, rng: random.Random
    ) -> None:
        self._store = store
        self._decoder = decoder
        self._chain = chain
        self._pipeline = pipeline
        self._rng = rng

    async def read(self, kind: Kind, namespace: str, name: str) -> KeyValue:
        """The key of one object. Raises: BadRequest, NotFound."""
        if not name or "/" in name or "/" in namespace or (kind.namespaced and not namespace):
            raise BadRequest(f"one {kind.singular} is named by its name{' and namespace' * kind.namespaced}")
        kv = await self._store.get(kind.key(namespace, name).encode())
        if kv is None:
            raise not_found(kind.resource, name)
        return kv

    async def create(self, attempt: Callable[[], Awaitable[Create[ObjectT]]]) -> ObjectT:
        """Creates an object. Raises: AlreadyExists, Conflict, and what the chain raises."""
        for _ in range(CREATE_TRIES):
            request = await attempt()
            is_generated = request.is_admitted or not request.obj.metadata.name
            written: Written[ObjectT] | WriteConflict = await self._chain.write(request)
            if isinstance(written, Written):
                return written.obj
            existing = written.kv
            if existing is not None and not is_generated:
                break
        kind = request.kind
        name = request.name
        if existing is None:
            raise modified(kind, name)
        message = f'{kind.resource} "{name}" already exists'
        if is_generated:
            message += ", the server was not able to generate a unique name for the object"
        with suppress(UnreadableObject):
            if not is_generated and self._decoder.decode(kind, existing).metadata.HasField(
                "deletionTimestamp"
            ):
                message = f"object is being deleted: {message}"
        raise AlreadyExists(
            message, kind=kind.resource, name=name, retry_after_ms=1000 if is_generated else None
        )

    async def run(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        attempt: Attempt[ObjectT],
        *,
        pipelined: bool = False,
    ) -> Written[ObjectT]:
        """Writes over a stored object, again after each conflict. Raises: NotFound, Conflict.

        pipelined: `attempt` has no side effects and does not use the resourceVersion, so it may be given what
        a pending write is about to store.
        """
        read = await self.read(kind, namespace, name)
        kv: KeyValue | None = read
        backoff = None
        for conflicts in range(WRITE_TRIES):
            if kv is None:
                raise not_found(kind.resource, name)
            written = await self._after_pending(kind, kv.key, attempt) if pipelined else None
            written = written or await self._once(kind, kv, attempt)
            if isinstance(written, Written):
                return written
            kv = written.kv
            if conflicts >= WRITE_TRIES_AT_ONCE:
                backoff = backoff or Backoff(1, 100, rng=self._rng)
                await asyncio.sleep(backoff.next_ms() / 1000)
                kv = await self._store.get(read.key)
        raise modified(kind, name)

    async def run_hopefully(
        self, kind: Kind[ObjectT], namespace: str, name: str, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT]:
        """run(), for an object that this master's copy of the store is likely to have as it is now.

        The first attempt does not ask a majority whether that copy is current: its transaction finds that
        out. A refusal, or the finding that nothing changes, holds only once a read has confirmed the object.
        `attempt` must have no side effects.
        """
        key = kind.key(namespace, name).encode()
        if (kv := await self._store.get(key, serializable=True)) is not None:
            try:
                written = await self._once(kind, kv, attempt)
            except (BadRequest, Conflict, Forbidden, Invalid):
                if await self._store.get(key) == kv:
                    raise
            else:
                if isinstance(written, Written) and (
                    written.obj.metadata.resourceVersion != str(kv.mod_revision)
                    or await self._store.get(key) == kv
                ):
                    return written
        return await self.run(kind, namespace, name, attempt)

    async def _once(
        self, kind: Kind[ObjectT], kv: KeyValue, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict:
        is_large = len(kv.value) > _LARGE_BYTES
        if is_large:
            await yield_if_due(for_response=True)
        old = self._decoder.decode(kind, kv)
        if is_large:
            await yield_if_due(for_response=True)
        request = await attempt(old)
        return Written(old) if request is None else await self._chain.write(request, kv)

    async def _after_pending(
        self, kind: Kind[ObjectT], key: bytes, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict | None:
        """Tries on top of a pending write. None if there is none, or if the store was not asked.

        A refusal, or the finding that nothing changes, holds only for an object that is really stored.
        """
        expected = self._pipeline.expected(key)
        if expected is None:
            return None
        try:
            written = await self._once(kind, expected, attempt)
        except (BadRequest, Conflict, Forbidden, Invalid):
            return None
        if isinstance(written, WriteConflict):
            return None if written.kv is expected else written
        return None if is_expected(int(written.obj.metadata.resourceVersion)) else written
