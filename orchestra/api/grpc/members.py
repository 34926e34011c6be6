"""Lists and changes the members of the masters' Raft group, and streams backups of the cluster's data.

It converts between the messages and errors of the Cluster gRPC service and those of
`orchestra.store.replication`.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final, Protocol

from orchestra.aio.rpc.channel import TlsFor
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    BadRequest,
    NotFound,
    PreconditionFailed,
    Unavailable,
)
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import Leader, LeaderElection
from orchestra.store.kv.local import LocalStore
from orchestra.store.mvcc.store_format import format_of
from orchestra.store.replication.health import MemberCondition
from orchestra.store.replication.membership import (
    ChangeUnderWay,
    InvalidMember,
    LearnerNotReady,
    MemberExists,
    MemberInfo,
    MemberNotFound,
    Membership,
    MembershipRefused,
    NotALearner,
    PeerAddressExists,
    TooManyLearners,
    UnhealthyCluster,
)
from orchestra.store.replication.network.releases import release_refusal

RETRY_AFTER_MS: Final = 200
# How long move_leader() waits until this member knows the new leader.
NEW_LEADER_WAIT_SECONDS: Final = 2.0

_API_ERRORS: Final[Mapping[type[MembershipRefused], Callable[[str], ApiError]]] = {
    MemberNotFound: NotFound,
    MemberExists: AlreadyExists,
    PeerAddressExists: AlreadyExists,
    NotALearner: PreconditionFailed,
    LearnerNotReady: PreconditionFailed,
    TooManyLearners: PreconditionFailed,
    UnhealthyCluster: PreconditionFailed,
    ChangeUnderWay: lambda why: Unavailable(why, retry_after_ms=RETRY_AFTER_MS, not_done=True),
    InvalidMember: BadRequest,
}


class StoreMember(Protocol):
    """The part of orchestra.store.replication.member.Member that is used here."""

    store: LocalStore

    @property
    def cluster_id(self) -> str: ...

    # This member's own ID, as 16 hexadecimal digits. The IDs in the methods below are integers.
    @property
    def member_id(self) -> str: ...

    @property
    def leader(self) -> int:
        """The leader's ID, 0 while there is none."""
        ...

    def active_member_ids(self) -> Sequence[int] | None:
        """The IDs of the members that the leader has recently heard from; None on a follower."""
        ...

    def membership(self) -> Membership: ...

    async def add_member(self, name: str, peer_addresses: Sequence[str], learner: bool) -> MemberInfo: ...

    async def remove_member(self, id: int) -> None: ...

    async def promote_member(self, id: int) -> None: ...

    async def move_leader(self, to: int = 0) -> None:
        """Transfers the leadership to the member with the ID `to`, or with 0 to a suitable follower."""
        ...

    def snapshot_chunks(self) -> AsyncIterator[bytes]:
        """Yields the content of a backup file, in chunks."""
        ...


class Members:
    """Lists and changes the members. It works on any member, which sends changes to the leader."""

    def __init__(
        self,
        member: StoreMember,
        election: LeaderElection,
        conditions: Callable[[], Mapping[int, MemberCondition]] = dict,
        connected: Callable[[], frozenset[int]] | None = None,
        tls: TlsFor | None = None,
    ) -> None:
        """Stores the dependencies.

        election: tells the name of the leading master, and lets `move_leader` wait until that changes.
        conditions: returns what is wrong with each unhealthy member, by ID.
        connected: returns the IDs of the members to which this member has a connection. In the response of
        `list_members`, the flag `unreached` marks each other member that is not among them.
        tls: the settings for asking a joining master for its release. With None, it is not asked.
        """
        self._tls = tls
        self._connected = connected
        self._member = member
        self._election = election
        self._conditions = conditions

    def list_members(self) -> api.MembersResponse:
        """Returns all members, according to this member's possibly stale state."""
        leader = self._member.leader
        active = self._member.active_member_ids()
        store_format = format_of(self._member.store.machine, "the cluster's store")
        response = api.MembersResponse(cluster=self._member.cluster_id, store_format=store_format)
        conditions = self._conditions()
        for info in self._member.membership():
            member = response.members.add(
                id=hex_id(info.id),
                name=info.name,
                peer_addresses=info.peer_addresses,
                api_address=info.api_address,
                etcd_address=info.etcd_address,
                learner=info.is_learner,
                leader=info.id == leader,
                started=info.started,
            )
            if active is not None:
                member.active = info.id in active
            if self._connected is not None and member.id != self._member.member_id:
                member.unreached = info.id not in self._connected()
            if condition := conditions.get(info.id):
                member.reason = condition.reason
                member.problem = condition.problem
        return response

    async def add(self, request: api.AddMemberRequest) -> api.MembersResponse:
        """Adds a member, and returns the new list. Raises: AlreadyExists, PreconditionFailed, BadRequest."""
        if not request.name:
            raise BadRequest("the new member has no name: set name")
        if not request.peer_addresses:
            raise BadRequest("the new member has no peer address: set peer_addresses to HOST:PORT")
        self.check_reachable()
        # A master that does not run yet is refused later, when it opens its streams.
        refusal = await release_refusal(request.peer_addresses, self._tls) if self._tls else ""
        if refusal:
            raise BadRequest(refusal)
        with _api_errors():
            await self._member.add_member(request.name, tuple(request.peer_addresses), request.learner)
        response = self.list_members()
        response.added = hex_id(self._find(request.name).id)
        return response

    def check_reachable(self) -> None:
        """Raises PreconditionFailed if a master has no peer address, so a new master could not reach it."""
        for info in self.list_members().members:
            if not info.peer_addresses:
                raise PreconditionFailed(
                    f"master {info.name} has no peer address, so no other master can reach it: "
                    "restart it with --peer-listen HOST:PORT"
                )

    async def remove(self, request: api.MemberRequest) -> api.MembersResponse:
        """Removes a member, and returns the new list. Raises: NotFound, PreconditionFailed."""
        info = self._find(request.member)
        with _api_errors():
            try:
                await self._member.remove_member(info.id)
            except StoreUnavailable:
                # A member that removes itself stops before it gets the answer, which is not a failure.
                if any(member.id == info.id for member in self._member.membership()):
                    raise
        return self.list_members()

    async def promote(self, request: api.MemberRequest) -> api.MembersResponse:
        """Makes a learner a voter, and returns the new list. Raises: NotFound, PreconditionFailed."""
        info = self._find(request.member)
        with _api_errors():
            await self._member.promote_member(info.id)
        return self.list_members()

    async def move_leader(self, request: api.MemberRequest) -> api.MembersResponse:
        """Transfers the leadership to the named member, or to another one if none is named.

        Raises: NotFound, PreconditionFailed.
        """
        to = self._find(request.member) if request.member else None
        if to is not None and to.is_learner:
            raise PreconditionFailed(f"{to.name} is a learner and cannot lead: promote it first")
        before = self._election.leader
        with _api_errors():
            await self._member.move_leader(to.id if to is not None else 0)
        if to is None or before is None or to.name != before.name:
            await self._wait_for_new_leader(before)
        return self.list_members()

    async def _wait_for_new_leader(self, before: Leader | None) -> None:
        """Waits briefly until this member knows a leader other than `before`, so the response names it."""
        election = self._election
        try:
            async with asyncio.timeout(NEW_LEADER_WAIT_SECONDS):
                while election.leader is None or election.leader == before:
                    await election.changed()
        except TimeoutError:
            return

    def snapshot(self) -> AsyncIterator[bytes]:
        """Returns the chunks of a backup file, as `orchestra snapshot save` writes it."""
        return self._member.snapshot_chunks()

    def _find(self, name_or_id: str) -> MemberInfo:
        """Returns the member with this name or hexadecimal ID. Raises: NotFound."""
        members = self._member.membership()
        for info in members:
            # A member that was added through the masters' etcd-compatible API has no name until it starts.
            if name_or_id and name_or_id in (info.name, hex_id(info.id)):
                return info
        known = ", ".join(sorted(info.name or hex_id(info.id) for info in members))
        raise NotFound(
            f'member "{name_or_id}" not found (there are: {known})', kind="members", name=name_or_id
        )


def hex_id(id_: int) -> str:
    """Formats a member's ID as the API shows it: 16 hexadecimal digits."""
    return f"{id_:016x}"


@contextmanager
def _api_errors() -> Iterator[None]:
    """Converts a refused membership change into the matching ApiError."""
    try:
        yield
    except MembershipRefused as error:
        raise _API_ERRORS.get(type(error), PreconditionFailed)(str(error)) from error
