"""Repeats a write after a conflict.

If another write came between the reads and the transaction, `Retrier` asks its caller for a new request, and
passes it through the write chain again. The writers of one object take turns (`apiserver/turns.py`).
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.turns import Contender, Lines
from orchestra.apiserver.writes.chain import WriteChain
from orchestra.apiserver.writes.commit import (
    WriteConflict,
    WritePipeline,
    Written,
    conflict_error,
    is_pending,
)
from orchestra.apiserver.writes.operations import CreateWrite, WriteRequest
from orchestra.base.errors import AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, not_found
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.store.mvcc.model import KeyValue

# Builds the request for one attempt from the stored object. It returns None if there is nothing to write.
Attempt = Callable[[ObjectT], Awaitable[WriteRequest | None]]

# A create is retried when a generated name, port or address is taken, or a precondition of admission fails.
CREATE_TRIES = 16
# Each conflict means that another writer succeeded. After this many, the caller gets a Conflict error.
WRITE_TRIES = 64
# Conflicts before a writer begins to back off.
WRITE_TRIES_WITHOUT_BACKOFF = 3
# Decoding a larger object takes a noticeable part of an event loop iteration, so other tasks may run before
# and after it.
_SLOW_TO_DECODE_BYTES = 64 << 10


class Retrier:
    """Repeats the write of one object until no other writer comes between its reads and its transaction."""

    def __init__(
        self,
        store: GuardedStore,
        decoder: ObjectDecoder,
        chain: WriteChain,
        pipeline: WritePipeline,
        rng: random.Random,
    ) -> None:
        self._store = store
        self._decoder = decoder
        self._chain = chain
        self._pipeline = pipeline
        self._rng = rng
        self._lines = Lines(rng)

    async def read(self, kind: Kind, namespace: str, name: str) -> KeyValue:
        """Reads the stored entry of one object. Raises: BadRequest, NotFound."""
        if not name or "/" in name or "/" in namespace or (kind.namespaced and not namespace):
            identity = "name and namespace" if kind.namespaced else "name"
            raise BadRequest(f"one {kind.singular} is named by its {identity}")
        kv = await self._store.get(kind.key(namespace, name).encode())
        if kv is None:
            raise not_found(kind.resource, name)
        return kv

    async def create(self, attempt: Callable[[], Awaitable[CreateWrite[ObjectT]]]) -> ObjectT:
        """Creates an object. Raises: AlreadyExists, Conflict, and what the chain raises."""
        for _ in range(CREATE_TRIES):
            request = await attempt()
            # Whether the name comes from generateName, so that another attempt gets a different one. That is
            # so for every preadmitted pod.
            is_generated = request.is_preadmitted or not request.obj.metadata.name
            written: Written[ObjectT] | WriteConflict = await self._chain.write(request)
            if isinstance(written, Written):
                return written.obj
            existing = written.kv
            if existing is not None and not is_generated:
                break
        kind = request.kind
        name = request.name
        if existing is None:
            raise conflict_error(kind, name)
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
        """Updates or deletes a stored object, and retries after each conflict. Raises: NotFound, Conflict.

        pipelined: whether `attempt` may be given the object that a pending write is about to store (see
            `WritePipeline`). It must then have no side effects, and must not use the resourceVersion.
        """
        read = await self.read(kind, namespace, name)
        kv: KeyValue | None = read
        backoff = None
        with Contender(self._lines, read.key) as writer:
            for conflicts in range(WRITE_TRIES):
                if kv is None:
                    raise not_found(kind.resource, name)
                if await writer.take_turn():
                    written = await self._attempt_after_others(kind, kv, attempt, writer, pipelined)
                else:
                    written = await self._attempt_once(kind, kv, attempt)
                if isinstance(written, Written):
                    writer.committed(int(written.obj.metadata.resourceVersion))
                    return written
                writer.end_attempt()
                kv = written.kv
                if conflicts >= WRITE_TRIES_WITHOUT_BACKOFF:
                    backoff = backoff or Backoff(initial_ms=1, limit_ms=100, rng=self._rng)
                    await asyncio.sleep(backoff.next_ms() / 1000)
                    kv = await self._store.get(read.key)
        raise conflict_error(kind, name)

    async def run_optimistically(
        self, kind: Kind[ObjectT], namespace: str, name: str, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT]:
        """Like `run`, for an object that is probably current in this master's local copy of the store.

        The first attempt skips the linearizable read, because its transaction fails anyway if the local copy
        is stale. An error, or the result that nothing changes, involves no transaction, and is therefore
        accepted only after a linearizable read has confirmed the object. `attempt` must have no side effects.
        """
        key = kind.key(namespace, name).encode()
        # While the object has other writers, the local copy is about to be outdated.
        kv = None if key in self._lines.by_key else await self._store.get(key, serializable=True)
        if kv is not None:
            try:
                with Contender(self._lines, key) as writer:
                    await writer.take_turn()
                    written = await self._attempt_once(kind, kv, attempt)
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

    async def _attempt_after_others(
        self,
        kind: Kind[ObjectT],
        known: KeyValue,
        attempt: Attempt[ObjectT],
        writer: Contender,
        pipelined: bool,
    ) -> Written[ObjectT] | WriteConflict:
        """Makes an attempt on what the writers before this one have made of the entry `known`."""
        written = await self._attempt_on_pending(kind, known.key, attempt) if pipelined else None
        if written is not None:
            return written
        await writer.wait_for_commits()
        # `known` was current after the request began, so any entry that is no older is recent enough.
        kv = await self._store.get(known.key, serializable=True)
        if kv is None or kv.mod_revision < known.mod_revision:
            kv = await self._store.get(known.key)
        if kv is None:
            return WriteConflict(None)
        writer.saw(kv.mod_revision)
        return await self._attempt_once(kind, kv, attempt)

    async def _attempt_once(
        self, kind: Kind[ObjectT], kv: KeyValue, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict:
        is_slow_to_decode = len(kv.value) > _SLOW_TO_DECODE_BYTES
        if is_slow_to_decode:
            await yield_if_due(for_response=True)
        old = self._decoder.decode(kind, kv)
        if is_slow_to_decode:
            await yield_if_due(for_response=True)
        request = await attempt(old)
        return Written(old) if request is None else await self._chain.write(request, kv)

    async def _attempt_on_pending(
        self, kind: Kind[ObjectT], key: bytes, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict | None:
        """Makes an attempt that builds on a pending write of the same object.

        Returns None if no write is pending, or if the attempt ended without a transaction. An error, or the
        result that nothing changes, is only valid for an object that is really stored.
        """
        pending = self._pipeline.pending_entry(key)
        if pending is None:
            return None
        try:
            written = await self._attempt_once(kind, pending, attempt)
        except (BadRequest, Conflict, Forbidden, Invalid):
            return None
        if isinstance(written, WriteConflict):
            return None if written.kv is pending else written
        return None if is_pending(int(written.obj.metadata.resourceVersion)) else written
