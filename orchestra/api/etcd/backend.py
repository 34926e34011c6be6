"""The interface through which etcd's API uses a member."""

from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from orchestra.store.kv.local import LocalStore
from orchestra.store.replication.membership import MemberInfo


class Status(Protocol):
    """A member's status. leader: 0 if it knows of none."""

    @property
    def id(self) -> int: ...

    @property
    def cluster(self) -> int: ...

    @property
    def term(self) -> int: ...

    @property
    def leader(self) -> int: ...

    @property
    def raft_index(self) -> int: ...

    @property
    def applied_index(self) -> int: ...

    @property
    def is_learner(self) -> bool: ...

    @property
    def errors(self) -> Sequence[str]: ...

    @property
    def state_bytes(self) -> int: ...


class Backend(Protocol):
    """A cluster member."""

    @property
    def store(self) -> LocalStore:
        """The member's store."""
        ...

    @property
    def term(self) -> int:
        """Raft's term; read for every response."""
        ...

    def status(self) -> Status:
        """The member's current status."""
        ...

    def membership(self) -> Sequence[MemberInfo]:
        """The members of the cluster."""
        ...

    async def add_member(self, name: str, peer_addresses: Sequence[str], learner: bool) -> MemberInfo:
        """Adds a member to the cluster, and returns it. Raises: MembershipRefused, StoreUnavailable."""
        ...

    async def remove_member(self, id: int) -> None:
        """Removes a member from the cluster. Raises: MembershipRefused, StoreUnavailable."""
        ...

    async def update_member(self, info: MemberInfo) -> None:
        """Replaces a member's name and addresses. Raises: MembershipRefused, StoreUnavailable."""
        ...

    async def promote_member(self, id: int) -> None:
        """Makes a learner a voting member. Raises: MembershipRefused, StoreUnavailable."""
        ...

    async def move_leader(self, to: int = 0) -> None:
        """Transfers the leadership to a member, or with 0 to the one that has the newest log.

        Raises: StoreUnavailable; CannotLead if the member cannot take over.
        """
        ...

    async def lease_remaining(self, lease: int) -> int:
        """Seconds left by the leader's clock. Raises: LeaseNotFound, StoreUnavailable."""
        ...

    def snapshot_chunks(self) -> AsyncIterator[bytes]:
        """Yields the content of a backup file, in parts. Raises: StoreUnavailable."""
        ...
