"""Claims: the ports, addresses and quota that an object takes or frees when it is written.

They are part of the transaction that writes the object, so nothing is given out twice or leaks.
"""

from collections.abc import Callable, Sequence

from orchestra.base.errors import Invalid
from orchestra.base.records import record
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.store.mvcc.model import Compare, KeyValue, Op, Put, Result, Target
from orchestra.store.objects.encoding import stored


@record
class Claim:
    """A key that a write sets along with its object. The write fails if another one set the key first."""

    key: bytes
    value: bytes
    # Builds the error for the user from the key that another write has set. If it is None, the write is tried
    # again with a new choice.
    refused: Callable[[KeyValue], Invalid] | None = None
    # The mod revision that the key must have, or 0 if it must not exist.
    revision: int = 0


@record
class Claims:
    """Everything that one write takes, frees and relies on."""

    taken: Sequence[Claim] = ()
    # The operations that free earlier claims, and others that need no comparison.
    released: Sequence[Op] = ()
    # Further comparisons that must hold for the write.
    unchanged: Sequence[Compare] = ()

    def __add__(self, other: "Claims") -> "Claims":
        if self is NO_CLAIMS:
            return other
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
        """The operations that the write performs besides storing the object."""
        return [*(Put(claim.key, claim.value) for claim in self.taken), *self.released]

    def check(self, seen: Sequence[KeyValue | None]) -> None:
        """Looks at what a failed write has read for `keys`.

        Raises: Invalid if the manifest asked for exactly that port or address, so that a retry cannot help.
        """
        for claim, kv in zip(self.taken, seen, strict=True):
            if kv is not None and claim.refused is not None:
                raise claim.refused(kv)


NO_CLAIMS = Claims()


def rewriting(obj: ApiObject) -> Claim:
    """Returns a claim that stores a changed private copy of another object.

    The write fails if that object has changed since it was read.
    """
    revision = int(obj.metadata.resourceVersion)
    return Claim(_key(obj), stored(obj), revision=revision)


def unchanged(obj: ApiObject) -> Compare:
    """Returns a comparison that holds as long as the object has not changed since it was read."""
    return Compare(_key(obj), Target.MOD, Result.EQUAL, int(obj.metadata.resourceVersion))


def _key(obj: ApiObject) -> bytes:
    return kind_of(obj).key(obj.metadata.namespace, obj.metadata.name).encode()
