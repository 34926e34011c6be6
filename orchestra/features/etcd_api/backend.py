"""The interface through which Orchestra's implementation of etcd's API uses the local Raft member.

The "cluster" here is the Raft group. `store.replication.member.Member` implements the interface.
"""

from collections.abc import AsyncIterator, Sequence
from typing import Protocol

from orchestra.store.kv.local import LocalStore
from orchestra.store.replication.membership import MemberInfo


class Status(Protocol):
    """The status of a member, for etcd's `Maintenance.Status` and the headers of responses."""

    @property
    def id(self) -> int: ...

    @property
    def cluster(self) -> int:
        """The cluster's ID."""
        ...

    @property
    def term(self) -> int: ...

    @property
    def leader(self) -> int:
        """The leader's member ID, or 0 if the member knows no leader."""
        ...

    @property
    def raft_index(self) -> int:
        """The index of the last log entry that is known to be committed."""
        ...

    @property
    def applied_index(self) -> int: ...

    @property
    def is_learner(self) -> bool: ...

    @property
    def errors(self) -> Sequence[str]:
        """The member's current problems, such as "etcdserver: no leader"."""
        ...

    @property
    def state_bytes(self) -> int:
        """The approximate size of the data on disk, which is reported as etcd's database size."""
        ...


class Backend(Protocol):
    """The local member of the Raft group."""

    @property
    def store(self) -> LocalStore:
        """This member's replica of the key-value store."""
        ...

    @property
    def term(self) -> int:
        """The current Raft term. It must be cheap, because every response's header has it."""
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
        """Transfers the leadership to the member with ID `to`, or with 0 to one that the leader chooses.

        Raises: StoreUnavailable; CannotLead if that member is unknown, is not a voter, or lags too far behind
        the leader's log.
        """
        ...

    async def lease_remaining(self, lease: int) -> int:
        """Returns the remaining seconds of the lease with this ID, by the leader's clock.

        Raises: LeaseNotFound, StoreUnavailable.
        """
        ...

    def snapshot_chunks(self) -> AsyncIterator[bytes]:
        """Yields the content of a backup file, in parts. Raises: StoreUnavailable."""
        ...
