"""The methods of `Client` that manage the control plane: its status, its members and backups of its store."""

from collections.abc import AsyncGenerator, Sequence

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import ApiError, Unavailable
from orchestra.client.connection import Connection
from orchestra.pb import api_v1_pb2 as api

# The default timeouts for a membership change, which takes two Raft commits, and for a backup.
CHANGE_SECONDS = 15.0
SNAPSHOT_SECONDS = 600.0


class MastersCalls:
    """A base class of Client."""

    _connection: Connection

    async def status(
        self, *, timeout: float | None = None, try_masters: bool = False
    ) -> api.ClusterStatusResponse:
        """Returns the cluster's status, as the leader sees it.

        The response's field `detours` lists the nodes that cannot reach one of the masters. With
        `try_masters`, the leader first asks up to 100 nodes to test their connection to every master, so that
        the list is up to date.
        """
        request = api.ClusterStatusRequest(try_masters=try_masters)
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Status, request, write=False, timeout=timeout
        )

    async def actors(
        self, *, master: str = "", node: str = "", timeout: float | None = None
    ) -> api.ActorsResponse:
        """Returns the supervision tree of the named master, of a node's agent, or else of the leader."""
        request = api.ActorsRequest(master=master, node=node)
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Actors, request, write=False, timeout=timeout
        )

    async def check_extensions(self, *, timeout: float | None = 30) -> api.CheckExtensionsResponse:
        """Asks a master to send a dry-run request to each webhook.

        Returns the problems of webhooks and APIServices, each with commands that a user can run to fix it.
        """
        request = api.CheckExtensionsRequest()
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.CheckExtensions, request, write=False, timeout=timeout
        )

    async def home_root(self, *, timeout: float | None = None) -> bytes:
        """Returns, as PEM, the root certificate of the cluster's private CA for HTTPS sites.

        That CA signs certificates for host names that a public CA would refuse, such as those of a home
        network. The first call creates the CA, and later calls return the same certificate.
        """
        answer = await self._connection.unary(
            lambda endpoint: endpoint.cluster.HomeRoot, api.HomeRootRequest(), write=False, timeout=timeout
        )
        return bytes(answer.certificate)

    async def members(self, *, timeout: float | None = None) -> api.MembersResponse:
        """Returns the masters, and which of them is the leader.

        Raises: NotSupported when the store is an external etcd cluster.
        """
        return await self._connection.unary(
            lambda endpoint: endpoint.cluster.Members, api.MembersRequest(), write=False, timeout=timeout
        )

    async def add_member(
        self, name: str, peer_addresses: Sequence[str], *, learner: bool = True, timeout: float | None = None
    ) -> api.MembersResponse:
        """Registers a new master before it is started. The response's `added` is the new member's id.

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
        """Removes a master permanently, by name or id. Raises: NotFound."""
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
        """Yields a backup of the store. It can fail over to another master until the first bytes arrive."""
        attempts = self._connection.attempts(timeout)
        best_error: ApiError | None = None
        while True:
            endpoint = await self._connection.endpoint(attempts)
            endpoint.call_began()
            call = endpoint.cluster.Snapshot(api.SnapshotRequest(), timeout=attempts.seconds_left())
            started = False
            try:
                async for part in call:
                    started = True
                    yield part.data
                return
            except CallError as error:
                api_error = self._connection.api_error(error)
                was_sent = error.sent
                if started or not isinstance(api_error, Unavailable):
                    raise api_error from None
            finally:
                call.cancel()
                endpoint.call_ended()
            # An error from a master that got the request is more useful than a failure to reach another one.
            if best_error is None or was_sent:
                best_error = api_error
            self._connection.fail_over(endpoint)
            # Once a master has been reached, the client retries for longer, to outlast a leader election.
            if not await attempts.wait_for_retry(answered=was_sent):
                raise best_error from None
