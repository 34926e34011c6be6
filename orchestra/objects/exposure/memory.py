"""What the cluster remembers of deleted objects, so that they are no more public when they come back.

A memory can only narrow what a new object would get. So a choice of `public` is not remembered.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from functools import reduce
from typing import Final, NamedTuple

from orchestra.objects.exposure.scopes import LONE, NOWHERE, PUBLIC, narrower

# Stands for all keys that a memory does not list. It is the only key of an object without host names.
OTHER_KEYS: Final = ""


class Memory(NamedTuple):
    """The exposure of a deleted object, and of the keys that a living object has lost."""

    is_private: bool = False
    # By key. No scope is UNRECORDED.
    scopes: Mapping[str, str] = {}

    @classmethod
    def decode(cls, value: bytes) -> "Memory":
        return cls(*json.loads(value))

    def encode(self) -> bytes:
        return json.dumps(self, sort_keys=True).encode()

    @property
    def closes_something(self) -> bool:
        return self.is_private or any(scope not in (LONE, PUBLIC) for scope in self.scopes.values())

    def with_lost(self, lost: Mapping[str, str]) -> "Memory":
        """Adds keys with their scopes."""
        return self._replace(scopes={**self.scopes, **lost})

    def absorbing(self, other: "Memory") -> "Memory":
        """Returns a memory of constant size that is nowhere wider than the two."""
        scope = reduce(narrower, (*self.scopes.values(), *other.scopes.values()), LONE)
        return Memory(self.is_private or other.is_private, {OTHER_KEYS: scope})

    def with_overflow(self, overflow: "Memory") -> "Memory":
        """Adds the namespace's overflow, which may have absorbed an earlier memory of this object."""
        return Memory(self.is_private or overflow.is_private, {**overflow.scopes, **self.scopes})

    def without_returned(self, keys: Collection[str]) -> "Memory":
        """Returns what remains once the object exists again, with these new keys."""
        return Memory(scopes={key: scope for key, scope in self.scopes.items() if key not in keys})


def remembered_scope(key: str, own: Memory, of_namespace: Iterable[Memory]) -> str:
    """Returns the widest scope that a new key may get. A host name may come back in another object."""
    if scope := own.scopes.get(key):
        return scope
    found = (NOWHERE if each.is_private else each.scopes[key] for each in of_namespace if key in each.scopes)
    return reduce(narrower, found, own.scopes.get(OTHER_KEYS, LONE))
