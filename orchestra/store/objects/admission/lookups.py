"""Looks up the other objects that admission depends on, nearly always without a read.

An answer is remembered, and the write's transaction checks that it still holds. If it does not, the chain
forgets the answer and tries again. So no master acts on an outdated namespace, account or class.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from orchestra.objects.kinds import Kind, ObjectT
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, KeyValue, Range, Result, Target
from orchestra.store.objects.admission.contract import Plugin
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.options import WriteOptions

# Counted in encoded objects, as the Decoder counts.
REMEMBERED_BYTES: Final = 1 << 20
_ENTRY_BYTES: Final = 400
# A transaction has room for 128 comparisons. A longer list is read for each write.
_COMPARED_MAX: Final = 16


class Reliant(Protocol):
    """What `Facts` needs of a request: see `contract.Request`."""

    dry_run: bool
    premises: dict[bytes, Sequence[Compare]]

    @property
    def how(self) -> WriteOptions: ...


class _Fact(NamedTuple):
    objects: Sequence[Any]
    holds: Sequence[Compare]
    size: int


class Facts:
    """The remembered answers of one store. Bound: REMEMBERED_BYTES; the oldest are dropped first."""

    def __init__(self, store: GuardedStore, decoder: Decoder) -> None:
        self._store = store
        self._decoder = decoder
        self._known: dict[bytes, _Fact] = {}
        self._bytes = 0

    async def one(
        self, request: Reliant, kind: Kind[ObjectT], name: str, namespace: str = ""
    ) -> ObjectT | None:
        """An object that the write depends on, None if it does not exist."""
        key = kind.key(namespace, name).encode()
        fact = self._known.get(key)
        # A dry run has no transaction that would check the answer.
        if fact is None or (request.dry_run and key not in request.premises):
            kv = await self._store.get(key)
            same = Compare(key, Target.MOD, Result.EQUAL, kv.mod_revision if kv else 0)
            fact = self._remember(key, kind, [kv] if kv else [], [same])
        # If two plugins got different answers, the earlier one fails the write.
        request.premises.setdefault(key, fact.holds)
        if fact.objects:
            found: ObjectT = fact.objects[0]
            return found
        if request.dry_run:
            return request.how.planned_object(kind, namespace if kind.namespaced else "", name)
        return None

    async def current(self, kind: Kind[ObjectT], name: str) -> ObjectT | None:
        """Reads an object for a warning, which a second attempt could not take back. It may be None."""
        kv = await self._store.get(kind.key("", name).encode())
        return self._decoder.decode(kind, kv) if kv else None

    async def all(
        self,
        request: Reliant,
        kind: Kind[ObjectT],
        namespace: str = "",
        only: Callable[[ObjectT], bool] = bool,
    ) -> Sequence[ObjectT]:
        """The objects of a kind that the write depends on. `only` picks them, and is the same for a kind."""
        prefix = kind.key(namespace, "").encode()
        fact = self._known.get(prefix)
        if fact is None or (request.dry_run and prefix not in request.premises):
            end = prefix_end(prefix)
            found = await self._store.range(Range(prefix, end))
            kvs = [kv for kv in found.kvs if only(self._decoder.decode(kind, kv))]
            if len(kvs) > _COMPARED_MAX:
                return [self._decoder.decode(kind, kv) for kv in kvs]
            # The first comparison notices new and changed objects, the others notice deleted ones.
            holds = [Compare(prefix, Target.MOD, Result.LESS, found.revision + 1, end)]
            holds += (Compare(kv.key, Target.MOD, Result.EQUAL, kv.mod_revision) for kv in kvs)
            fact = self._remember(prefix, kind, kvs, holds)
        request.premises.setdefault(prefix, fact.holds)
        return fact.objects

    def forget(self, request: Reliant) -> None:
        """Drops the answers that a write has relied on, after it has failed."""
        for key in request.premises:
            self._drop(key)

    def _remember(self, key: bytes, kind: Kind, kvs: Sequence[KeyValue], holds: Sequence[Compare]) -> _Fact:
        size = _ENTRY_BYTES + len(key) + sum(len(kv.value) for kv in kvs)
        fact = _Fact([self._decoder.decode(kind, kv) for kv in kvs], holds, size)
        self._drop(key)
        self._known[key] = fact
        self._bytes += size
        while self._bytes > REMEMBERED_BYTES:
            self._drop(next(iter(self._known)))
        return fact

    def _drop(self, key: bytes) -> None:
        if (fact := self._known.pop(key, None)) is not None:
            self._bytes -= fact.size


class InformedPlugin(Plugin[ObjectT]):
    """A plugin that looks up other objects."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts
