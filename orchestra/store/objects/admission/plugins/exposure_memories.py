"""Stores the memories of `objects/exposure/memory.py`, each in the transaction that deletes its object.

They are no API objects, so they outlive their namespace, and no user can change them.
"""

from typing import Final

from orchestra.objects.exposure.memory import Memory
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    Op,
    Put,
    Range,
    SortOrder,
    SortTarget,
)
from orchestra.store.objects.admission.contract import Request
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.reservations import ReservationSet

# The rest of a key is NAMESPACE/KIND/NAME.
_PREFIX: Final = "/orchestra/exposure/"
# Beyond these counts, the oldest memories are dropped. One namespace cannot displace those of the others.
NAMESPACE_MEMORIES_MAX: Final = 500
MEMORIES_MAX: Final = 5_000
# Concurrent deletions drop the same memories, so each drops several.
_DROPPED_AT_ONCE: Final = 32


class ExposureMemories:
    def __init__(self, store: GuardedStore) -> None:
        self._store = store

    async def recall(self, request: Request) -> Memory:
        """Returns the memory of a request's object."""
        key = _key(request)
        kv = await self._store.get(key)
        # Objects with generated names share a memory, and would conflict all the time.
        if not request.obj.metadata.generateName:
            unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision if kv else 0)
            request.preconditions.setdefault(key, [unchanged])
        return Memory.decode(kv.value) if kv else Memory()

    async def of_namespace(self, namespace: str) -> list[Memory]:
        prefix = f"{_PREFIX}{namespace}/".encode()
        return [
            Memory.decode(kv.value) for kv in (await self._store.range(Range(prefix, prefix_end(prefix)))).kvs
        ]

    async def replace(self, request: Request, before: Memory, after: Memory) -> None:
        """Adds the change of its object's memory to a request."""
        if after == before:
            return
        key = _key(request)
        operations: list[Op] = [DeleteRange(key) if after == Memory() else Put(key, after.encode())]
        if before == Memory():
            dropped = await self._oldest(f"{_PREFIX}{request.namespace}/", NAMESPACE_MEMORIES_MAX)
            dropped = dropped or await self._oldest(_PREFIX, MEMORIES_MAX)
            operations += (DeleteRange(each) for each in dropped if each != key)
        request.reservations += ReservationSet(unconditional_ops=operations)

    async def _oldest(self, prefix: str, most: int) -> list[bytes]:
        """Returns the keys to drop if there are `most` below a prefix."""
        start = prefix.encode()
        if (await self._store.range(Range(start, prefix_end(start), count_only=True))).count < most:
            return []
        oldest = Range(
            start,
            prefix_end(start),
            limit=_DROPPED_AT_ONCE,
            keys_only=True,
            sort_order=SortOrder.ASCEND,
            sort_target=SortTarget.MOD,
        )
        return [kv.key for kv in (await self._store.range(oldest)).kvs]


def _key(request: Request) -> bytes:
    name = request.obj.metadata.generateName or request.name
    return f"{_PREFIX}{request.namespace}/{request.kind.kind}/{name}".encode()
