"""Reservations: the node ports, IP addresses and quota that the write of an object acquires or releases.

Admission plugins and allocators add reservations to a write request. They become part of the transaction that
stores the object, so that nothing is allocated twice and nothing leaks.
"""

from collections.abc import Callable, Sequence

from orchestra.apiserver.encoding import encode_for_storage
from orchestra.base.errors import Invalid
from orchestra.base.fast_frozen import fast_frozen
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Op, Put


@fast_frozen
class Reservation:
    """A key that a write sets together with its object.

    The write fails if another write has created or changed the key in the meantime (see `revision`).
    """

    key: bytes
    value: bytes
    # Builds the error for the user if the key is taken, from the entry that the store already has under it.
    # With None, as for an automatically chosen port, the write is instead retried with new reservations.
    conflict_error: Callable[[KeyValue], Invalid] | None = None
    # The mod revision that the key must have, or 0 if it must not exist.
    revision: int = 0


@fast_frozen
class ReservationSet:
    """Everything that one write acquires, releases and depends on. Combine two with `+`."""

    acquired: Sequence[Reservation] = ()
    # These commit with the write. Most delete the keys of earlier reservations.
    unconditional_ops: Sequence[Op] = ()
    # Further comparisons that must hold for the write.
    preconditions: Sequence[Compare] = ()

    def __add__(self, other: "ReservationSet") -> "ReservationSet":
        if self is NO_RESERVATIONS:
            return other
        return ReservationSet(
            (*self.acquired, *other.acquired),
            (*self.unconditional_ops, *other.unconditional_ops),
            (*self.preconditions, *other.preconditions),
        )

    @property
    def keys(self) -> list[bytes]:
        """The keys that the transaction reads if it fails, so that `raise_if_taken` can tell why."""
        return [reservation.key for reservation in self.acquired]

    @property
    def compare(self) -> list[Compare]:
        """The comparisons that must hold for the write."""
        free = (
            Compare(reservation.key, CompareTarget.MOD, CompareResult.EQUAL, reservation.revision)
            for reservation in self.acquired
        )
        return [*free, *self.preconditions]

    @property
    def ops(self) -> list[Op]:
        """The operations that the write performs besides storing the object."""
        return [
            *(Put(reservation.key, reservation.value) for reservation in self.acquired),
            *self.unconditional_ops,
        ]

    def raise_if_taken(self, current_kvs: Sequence[KeyValue | None]) -> None:
        """Checks why a write failed. `current_kvs` is what its transaction has read for `keys`.

        Raises: Invalid if the user asked for a specific port or address that is taken, because a retry cannot
        help then.
        """
        for reservation, kv in zip(self.acquired, current_kvs, strict=True):
            if kv is not None and reservation.conflict_error is not None:
                raise reservation.conflict_error(kv)


NO_RESERVATIONS = ReservationSet()


def object_update_reservation(obj: ApiObject) -> Reservation:
    """Returns a reservation that stores another object, such as a ResourceQuota, in the same transaction.

    `obj` is the caller's copy of the stored object, with the changes to store and with its resourceVersion as
    read. The write fails if the stored object has changed since then.
    """
    revision = int(obj.metadata.resourceVersion)
    return Reservation(_key(obj), encode_for_storage(obj), revision=revision)


def unchanged_since_read(obj: ApiObject) -> Compare:
    """Returns a comparison that holds as long as the object has not changed since it was read."""
    return Compare(_key(obj), CompareTarget.MOD, CompareResult.EQUAL, int(obj.metadata.resourceVersion))


def still_absent(kind: Kind, namespace: str, name: str) -> Compare:
    """Returns a comparison that holds as long as no object has this name."""
    return Compare(kind.key(namespace, name).encode(), CompareTarget.VERSION, CompareResult.EQUAL, 0)


def none_created_after(kind: Kind, revision: int) -> Compare:
    """Returns a comparison that holds as long as all objects of a kind were created by this revision."""
    prefix = kind.prefix.encode()
    return Compare(prefix, CompareTarget.CREATE, CompareResult.LESS, revision + 1, prefix_end(prefix))


def _key(obj: ApiObject) -> bytes:
    return kind_of(obj).key(obj.metadata.namespace, obj.metadata.name).encode()
