"""Lets a patch build on a write of the same object that is not committed yet.

Otherwise concurrent patches of one object conflict, and each needs a commit of its own: on a slow disk their
queue grows without end. A write that builds on a pending one applies only if the stored bytes are the
expected ones. So it is right whatever becomes of the pending one.
"""

from itertools import count
from typing import Final

from orchestra.base.records import dataclass
from orchestra.store.mvcc.model import Compare, KeyValue, Result, Target

# Stand-ins for revisions, each used once: Writers share the Decoder's cache, which goes by revision.
_REVISIONS: Final = count(-1, -1)


@dataclass(slots=True)
class Chain:
    """Pending writes of one key, each built on the one before. last: what the newest one is to store."""

    last: KeyValue


def is_expected(revision: int) -> bool:
    """Whether a revision stands for one that is not committed yet."""
    return revision < 0


def unchanged(kv: KeyValue) -> list[Compare]:
    """The comparisons that hold while `kv`, stored or expected, is what the store has."""
    if not is_expected(kv.mod_revision):
        return [Compare(kv.key, Target.MOD, Result.EQUAL, kv.mod_revision)]
    return [
        Compare(kv.key, Target.VALUE, Result.EQUAL, kv.value),
        Compare(kv.key, Target.LEASE, Result.EQUAL, kv.lease),
    ]


class Pipeline:
    """The pending writes of one Writer. Bound: a chain for each key that is being written."""

    def __init__(self) -> None:
        self._chains: dict[bytes, Chain] = {}

    def expected(self, key: bytes) -> KeyValue | None:
        """What the store will have if the pending writes of a key succeed; None if there are none."""
        chain = self._chains.get(key)
        return None if chain is None else chain.last

    def begin(self, kv: KeyValue, value: bytes) -> tuple[Chain, KeyValue] | None:
        """A write of `value` in the place of `kv` is sent. Give the result to `end`."""
        chain = self._chains.get(kv.key)
        if chain is not None and chain.last is not kv:
            return None
        last = KeyValue(kv.key, value, kv.create_revision, next(_REVISIONS), kv.version + 1, kv.lease)
        chain = self._chains[kv.key] = chain or Chain(last)
        chain.last = last
        return chain, last

    def end(self, begun: tuple[Chain, KeyValue] | None, *, succeeded: bool) -> None:
        """The write has ended. Nothing more builds on one that has failed, or on those after it."""
        if begun is not None:
            chain, own = begun
            if self._chains.get(own.key) is chain and (chain.last is own or not succeeded):
                del self._chains[own.key]
