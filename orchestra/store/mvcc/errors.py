"""The errors with which the store refuses a request.

They depend only on the request and the replicated state, so every member raises the same one. Their messages
begin with etcd's wording for the same error.
"""

from orchestra.base.errors import OrchestraError


class CommandRefused(OrchestraError):
    """The request is refused and has changed nothing."""


class Compacted(CommandRefused):
    """The requested revision has been compacted. `compact_revision` is the oldest one that remains."""

    def __init__(self, compact_revision: int) -> None:
        super().__init__(f"required revision has been compacted: the oldest kept is {compact_revision}")
        self.compact_revision = compact_revision


class FutureRevision(CommandRefused):
    """The requested revision is newer than the store's."""

    def __init__(self, requested: int, revision: int) -> None:
        super().__init__(f"required revision {requested} is a future revision: the newest is {revision}")


class LeaseNotFound(CommandRefused):
    """The lease does not exist, or has expired."""

    def __init__(self, lease: int) -> None:
        super().__init__(
            f"requested lease {lease} not found: it was never granted, was revoked or has expired"
        )
        self.lease = lease


class LeaseExists(CommandRefused):
    """The lease id is taken."""

    def __init__(self, lease: int) -> None:
        super().__init__(f"lease {lease} already exists")


class LeaseTtlTooLarge(CommandRefused):
    """The requested time to live exceeds the maximum."""


class EmptyKey(CommandRefused):
    """The request has an empty key."""

    def __init__(self) -> None:
        super().__init__("key is not provided")


class KeyNotFound(CommandRefused):
    """A put asks to keep the key's value (ignore_value) or lease (ignore_lease), but the key is missing."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"key not found: {key!r} has no value or lease to keep")


class ValueProvided(CommandRefused):
    """A put with ignore_value also has a value."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"value is provided: the put of {key!r} keeps the existing value")


class LeaseProvided(CommandRefused):
    """A put with ignore_lease also has a lease."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"lease is provided: the put of {key!r} keeps the existing lease")


class SpaceExceeded(CommandRefused):
    """The NOSPACE alarm is active: puts and new leases are refused, deletes and compaction are not."""

    def __init__(self) -> None:
        super().__init__("database space exceeded: delete or compact, then end the NOSPACE alarm")


class Corrupt(CommandRefused):
    """The CORRUPT alarm is active: the members' data differs, and all writes are refused."""

    def __init__(self) -> None:
        super().__init__("corrupt cluster: replace the members that differ, then end the CORRUPT alarm")


class InvalidCompare(CommandRefused):
    """A transaction compares a key's value with a number, or its version, revision or lease with bytes."""


class DuplicateKey(CommandRefused):
    """A transaction writes one key twice."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"duplicate key given in txn request: {key!r} would be written twice")


class TooManyOperations(CommandRefused):
    """A transaction has too many operations."""


class RequestTooLarge(CommandRefused):
    """A value or a whole command is too large."""
