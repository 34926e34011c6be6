"""The store's alarms NOSPACE and CORRUPT.

While any alarm is raised, the whole cluster refuses some or all writes, by the same rules as etcd.
"""

from collections.abc import Sequence

from orchestra.base.fast_frozen import fast_frozen
from orchestra.store.mvcc.commands import Command, Compact, LeaseGrant, LeaseRevoke
from orchestra.store.mvcc.errors import Corrupt, SpaceExceeded
from orchestra.store.mvcc.model import AlarmMember, AlarmType, Put, Txn


@fast_frozen
class AlarmResult:
    """The alarms that a command has raised or cleared."""

    # The store's revision, which alarm commands do not change.
    revision: int
    alarms: Sequence[AlarmMember]


class Alarms:
    """The set of alarms that are currently raised."""

    __slots__ = ("_raised",)

    def __init__(self) -> None:
        self._raised: set[AlarmMember] = set()

    def __len__(self) -> int:
        return len(self._raised)

    def raised(self, alarm: AlarmType = AlarmType.NONE) -> list[AlarmMember]:
        """The alarms of a type (NONE: all), sorted by type and member."""
        matching = [raised for raised in self._raised if alarm in (AlarmType.NONE, raised.alarm)]
        return sorted(matching, key=lambda raised: (raised.alarm, raised.member))

    def activate(self, alarm: AlarmMember) -> Sequence[AlarmMember]:
        """Raises the alarm, if it is not raised yet; returns it."""
        self._raised.add(alarm)
        return (alarm,)

    def deactivate(self, alarm: AlarmMember) -> Sequence[AlarmMember]:
        """Clears the alarm. Returns it, or an empty sequence if it was not raised."""
        if alarm not in self._raised:
            return ()
        self._raised.discard(alarm)
        return (alarm,)

    def check(self, command: Command) -> None:
        """Checks that no alarm forbids the command. Raises: SpaceExceeded, Corrupt.

        Unlike LeaseRevoke, LeaseExpire is never forbidden because it frees space.
        """
        types = {raised.alarm for raised in self._raised}
        if AlarmType.CORRUPT in types and isinstance(command, Txn | Compact | LeaseGrant | LeaseRevoke):
            raise Corrupt
        if AlarmType.NOSPACE in types and (
            isinstance(command, LeaseGrant) or (isinstance(command, Txn) and _has_put(command))
        ):
            raise SpaceExceeded


def _has_put(txn: Txn) -> bool:
    """Whether there is a put in either branch, nested transactions included."""
    return any(
        isinstance(op, Put) or (isinstance(op, Txn) and _has_put(op))
        for branch in (txn.success, txn.failure)
        for op in branch
    )
