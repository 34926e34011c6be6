"""What an object takes and gives back in the transaction that writes it: ports, addresses, quota."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from orchestra.base.errors import Invalid
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.store.mvcc.model import Compare, KeyValue, Op, Put, Result, Target
from orchestra.store.objects.encoding import stored


@dataclass(frozen=True, slots=True)
class Claim:
    """A key that the write sets, if nobody else was first.

    refused: makes the error from the other's key; None if the next try chooses anew. revision: the mod
    revision that the key must have, 0 if it must not exist.
    """

    key: bytes
    value: bytes
    refused: Callable[[KeyValue], Invalid] | None = None
    revision: int = 0


@dataclass(frozen=True, slots=True)
class Claims:
    """All claims of one write, the operations that release earlier ones, and what else it relies on."""

    taken: Sequence[Claim] = ()
    released: Sequence[Op] = ()
    unchanged: Sequence[Compare] = ()

    def __add__(self, other: "Claims") -> "Claims":
        return Claims(
            (*self.taken, *other.taken),
            (*self.released, *other.released),
            (*self.unchanged, *other.unchanged),
        )

    @property
    def keys(self) -> list[bytes]:
        """The keys to read if the write fails."""
        return [claim.key for claim in self.taken]

    @property
    def compare(self) -> list[Compare]:
        """What must hold for the write."""
        free = (Compare(claim.key, Target.MOD, Result.EQUAL, claim.revision) for claim in self.taken)
        return [*free, *self.unchanged]

    @property
    def ops(self) -> list[Op]:
        """What the write does beside storing the object."""
        return [*(Put(claim.key, claim.value) for claim in self.taken), *self.released]

    def check(self, seen: Sequence[KeyValue | None]) -> bool:
        """Whether one of `keys` was found taken. Raises: Invalid if the manifest names what it stands for."""
        for claim, kv in zip(self.taken, seen, strict=True):
            if kv is not None and claim.refused is not None:
                raise claim.refused(kv)
        return any(kv is not None for kv in seen)


NO_CLAIMS = Claims()


def rewriting(obj: ApiObject) -> Claim:
    """Stores a changed private copy of another object, if that has not changed since it was read."""
    revision = int(obj.metadata.resourceVersion)
    return Claim(_key(obj), stored(obj), revision=revision)


def unchanged(obj: ApiObject) -> Compare:
    """Holds while the object is as it was read."""
    return Compare(_key(obj), Target.MOD, Result.EQUAL, int(obj.metadata.resourceVersion))


def _key(obj: ApiObject) -> bytes:
    return kind_of(obj).key(obj.metadata.namespace, obj.metadata.name).encode()
