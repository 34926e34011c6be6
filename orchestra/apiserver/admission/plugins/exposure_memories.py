"""Stores the memories of `objects/exposure/memory.py`, each in the transaction that deletes its object.

They are no API objects, so they outlive their namespace, and no user can change them. None is dropped
before its object returns. What does not fit is absorbed by the namespace's *overflow*, which applies to all
new objects there.
"""

from typing import Final

from orchestra.apiserver.admission.contract import Request
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.reservations import ReservationSet
from orchestra.objects.exposure.memory import Memory
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, DeleteRange, Put, Range

# The rest of a key is NAMESPACE/KIND/NAME, or NAMESPACE for an overflow.
_PREFIX: Final = "/orchestra/exposure/"
NAMESPACE_MEMORIES_MAX: Final = 2_000
# Enough for about 200 host names.
_MEMORY_BYTES_MAX: Final = 8 << 10


class ExposureMemories:
    def __init__(self, store: GuardedStore) -> None:
        self._store = store

    async def recall(self, request: Request) -> Memory:
        """Returns the memory of a request's object."""
        # Objects with generated names share a memory, and would conflict all the time.
        return await self._read(request, _key(request), is_guarded=not request.obj.metadata.generateName)

    async def overflow(self, request: Request) -> Memory:
        return await self._read(request, _overflow_key(request), is_guarded=True)

    async def of_namespace(self, namespace: str) -> list[Memory]:
        return [Memory.decode(kv.value) for kv in (await self._store.range(_range(namespace))).kvs]

    async def replace(self, request: Request, before: Memory, after: Memory) -> None:
        """Adds the change of its object's memory to a request."""
        if not after.closes_something:
            after = Memory()
        if after == before:
            return
        operations: list[DeleteRange | Put] = [DeleteRange(_key(request))]
        if await self._overflows(request, before, after):
            overflow = (await self.overflow(request)).absorbing(after)
            operations.append(Put(_overflow_key(request), overflow.encode()))
        elif after != Memory():
            operations = [Put(_key(request), after.encode())]
        request.reservations += ReservationSet(unconditional_ops=operations)

    async def _overflows(self, request: Request, before: Memory, after: Memory) -> bool:
        if len(after.encode()) > _MEMORY_BYTES_MAX:
            return True
        if before != Memory():
            return False
        stored = await self._store.range(_range(request.namespace, count_only=True))
        return stored.count >= NAMESPACE_MEMORIES_MAX

    async def _read(self, request: Request, key: bytes, *, is_guarded: bool) -> Memory:
        """With `is_guarded`, the request commits only if the memory is unchanged."""
        kv = await self._store.get(key)
        if is_guarded:
            unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision if kv else 0)
            request.preconditions.setdefault(key, [unchanged])
        return Memory.decode(kv.value) if kv else Memory()


def _range(namespace: str, *, count_only: bool = False) -> Range:
    prefix = f"{_PREFIX}{namespace}/".encode()
    return Range(prefix, prefix_end(prefix), count_only=count_only)


def _overflow_key(request: Request) -> bytes:
    return f"{_PREFIX}{request.namespace}".encode()


def _key(request: Request) -> bytes:
    name = request.obj.metadata.generateName or request.name
    return f"{_PREFIX}{request.namespace}/{request.kind.kind}/{name}".encode()
