"""The client's calls about the masters: list, add and remove members, and back up the store."""

from collections.abc import AsyncGenerator, Sequence

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import ApiError, Unavailable
from orchestra.client.connection import Connection
from orchestra.pb import api_v1_pb2 as api

# A membership change takes two Raft commits.
CHANGE_SECONDS = 15.0
SNAPSHOT_SECONDS = 600.0


class MastersCalls:
    """Base class of Client."""

    _connection: Connection

    async def status(
        self, *, timeout: float | None = None, try_masters: bool = False
    ) -> api.ClusterStatusResponse:
        """The leading master's status. try_masters: nodes dial every master first, to complete `detours`."""
        request = api.ClusterStatusRequest(try_masters=try_masters)
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Status, request, write=False, timeout=timeout
        )

    async def check_extensions(self, *, timeout: float | None = 30) -> api.CheckExtensionsResponse:
        """Has a master call each webhook with a dry run. Returns the faults of webhooks and APIServices."""
        request = api.CheckExtensionsRequest()
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.CheckExtensions, request, write=False, timeout=timeout
        )

    async def home_root(self, *, timeout: float | None = None) -> bytes:
        """The root of the cluster's authority for names at home, as PEM. The first call makes it."""
        answer = await self._connection.unary(
            lambda endpoint: endpoint.cluster.HomeRoot, api.HomeRootRequest(), write=False, timeout=timeout
        )
        return bytes(answer.certificate)

    async def members(self, *, timeout: float | None = None) -> api.MembersResponse:
        """The masters, and which one leads.

        Raises: NotSupported when the store is an external etcd cluster.
        """
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Members, api.MembersRequest(), write=False, timeout=timeout
        )

    async def add_member(
        self, name: str, peer_addresses: Sequence[str], *, learner: bool = True, timeout: float | None = None
    ) -> api.MembersResponse:
        """Adds a member for a master that will be started next; `added` in the response is its id.

        Raises: AlreadyExists, PreconditionFailed.
        """
        request = api.AddMemberRequest(name=name, peer_addresses=peer_addresses, learner=learner)
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.AddMember,
            request,
            write=True,
            timeout=timeout or CHANGE_SECONDS,
        )

    async def remove_member(self, member: str, *, timeout: float | None = None) -> api.MembersResponse:
        """Removes a master, by name or id, for good. Raises: NotFound."""
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.RemoveMember,
            api.MemberRequest(member=member),
            write=True,
            timeout=timeout or CHANGE_SECONDS,
        )

    async def promote_member(self, member: str, *, timeout: float | None = None) -> api.MembersResponse:
        """Makes a learner a voting member.

        Raises: NotFound, PreconditionFailed while it has not caught up.
        """
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.PromoteMember,
            api.MemberRequest(member=member),
            write=True,
            timeout=timeout or CHANGE_SECONDS,
        )

    async def move_leader(self, member: str = "", *, timeout: float | None = None) -> api.MembersResponse:
        """Hands leadership to `member`; by default to the most up-to-date master."""
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.MoveLeader,
            api.MemberRequest(member=member),
            write=True,
            timeout=timeout or CHANGE_SECONDS,
        )

    async def snapshot(self, *, timeout: float = SNAPSHOT_SECONDS) -> AsyncGenerator[bytes, None]:
        """The bytes of a backup file. Tries the next master while none has sent any."""
        attempts = self._connection.attempts(timeout)
        answered_error: ApiError | None = None
        while True:
            endpoint = await self._connection.endpoint(attempts)
            endpoint.began()
            call = endpoint.cluster.Snapshot(api.SnapshotRequest(), timeout=attempts.seconds_left())
            started = False
            try:
                async for part in call:
                    started = True
                    yield part.data
                return
            except CallError as error:
                api_error = self._connection.api_error(error)
                unsent = not error.sent
                if started or not isinstance(api_error, Unavailable):
                    raise api_error from None
            finally:
                call.cancel()
                endpoint.ended()
            answered_error = api_error if answered_error is None or not unsent else answered_error
            self._connection.leave(endpoint)
            if not await attempts.again(answered=not unsent):
                raise answered_error from None
