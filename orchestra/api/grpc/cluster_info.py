"""The Cluster gRPC service: the version, status and Raft membership of the masters.

Each master is a member of one Raft group, unless the store is an external etcd. If the masters form a Raft
group, the leading master is also the Raft leader.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final, NoReturn

from orchestra import __version__
from orchestra.aio.rpc.contract import Context
from orchestra.aio.supervisor import ActorStatus
from orchestra.api.grpc.actor_trees import ActorTrees
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.members import Members
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import NotSupported
from orchestra.objects import kinds
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.election import Leader
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.aio.loop_monitor import LoopMonitor
    from orchestra.aio.prometheus import Metrics

# The prefix of all objects' keys in the store.
REGISTRY: Final = kinds.REGISTRY.encode()
# A status has at most this many `Detour`s.
DETOURS_MAX: Final = 100
_CLUSTER: Final = api.DESCRIPTOR.services_by_name["Cluster"]


@dataclass(frozen=True, slots=True)
class MasterInfo:
    """What a master reports about itself in its status and its metrics."""

    name: str
    # When the master started, in seconds since the Unix epoch.
    started_seconds: int = 0
    # Returns how many bytes this master's store has written to disk since it was opened, or 0 with etcd.
    disk_bytes_written: Callable[[], int] = field(default=lambda: 0)
    actors: Callable[[], Sequence[ActorStatus]] = field(default=lambda: ())
    # Returns the API addresses of the running masters.
    live_addresses: Callable[[], Awaitable[Sequence[str]]] = field(default=lambda: asyncio.sleep(0, ()))
    # Adds the metrics of the master's other components to a scrape.
    add_metrics: Callable[["Metrics"], None] = field(default=lambda metrics: None)
    loop_monitor: "LoopMonitor | None" = None
    # One HOST:PORT for all masters, such as a virtual IP, at which clients can connect. "" if there is none.
    cluster_address: str = ""
    # Returns the id of the store, which a restore from a backup changes.
    cluster_id: Callable[[], str] = field(default=lambda: "")


async def _not_supported() -> NoReturn:
    raise NotSupported("this master does not serve this method")


class ClusterService:
    """Implements the Cluster service. Only the leading master answers `Status`; the others forward that call.

    `members` is None if the store is an external etcd cluster.
    """

    def __init__(
        self,
        objects: ObjectStore,
        agents: AgentsService,
        forwarding: Forwarding,
        info: MasterInfo,
        leader: Callable[[], Leader | None],
        members: Members | None = None,
    ) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding
        self._info = info
        self._leader = leader
        self._members = members
        self.check_extensions: Callable[[], Awaitable[api.CheckExtensionsResponse]] = _not_supported
        self.home_root: Callable[[], Awaitable[api.HomeRootResponse]] = _not_supported
        self.actor_trees = ActorTrees(
            info.name, info.actors, info.live_addresses, objects, agents, forwarding
        )

    async def Version(self, request: api.VersionRequest, context: Context) -> api.VersionResponse:
        import platform

        return api.VersionResponse(
            version=__version__,
            python=platform.python_version(),
            platform=f"{platform.system().lower()}/{platform.machine()}",
            cluster_address=self._info.cluster_address,
        )

    async def Status(
        self, request: api.ClusterStatusRequest, context: Context
    ) -> api.ClusterStatusResponse | bytes:
        info = self._info
        hub = self._agents.hub
        if hub is None:
            if self._members is None and self._leader() is None:
                # There is no leader while the external etcd is down. This read then fails with an error that
                # is more helpful than "no leader".
                await self._objects.store.range(Range(REGISTRY, count_only=True))
            return await self._forwarding.unary(_CLUSTER, "Status", request, context)
        if request.try_masters:
            await hub.reachability.try_masters()
        leader = self._leader()
        stored = await self._objects.store.range(
            Range(REGISTRY, prefix_end(REGISTRY), count_only=True, serializable=True)
        )
        return api.ClusterStatusResponse(
            master=info.name,
            revision=self._objects.store.revision,
            objects=stored.count,
            agents_connected=hub.liveness.connected_count(),
            actors=self.actor_trees.own().actors,
            disk_bytes_written=info.disk_bytes_written(),
            started_seconds=info.started_seconds,
            detours=islice(hub.reachability.detours(), DETOURS_MAX),
            leader=info.name,
            leader_address=leader.address if leader is not None and leader.name == info.name else "",
        )

    async def Actors(self, request: api.ActorsRequest, context: Context) -> api.ActorsResponse | bytes:
        return await self.actor_trees.answer(request, context)

    async def CheckExtensions(
        self, request: api.CheckExtensionsRequest, context: Context
    ) -> api.CheckExtensionsResponse:
        """Probes the webhooks and APIServices, and returns those that do not work."""
        return await self.check_extensions()

    async def HomeRoot(self, request: api.HomeRootRequest, context: Context) -> api.HomeRootResponse:
        """Returns the root certificate of Orchestra's own CA for Ingresses (the "home" CA)."""
        return await self.home_root()

    @property
    def _raft_members(self) -> Members:
        if self._members is None:
            raise NotSupported(
                "this master keeps its state in an etcd cluster: list and change that cluster's members, "
                "and save its snapshots, with etcdctl"
            )
        return self._members

    async def Members(self, request: api.MembersRequest, context: Context) -> api.MembersResponse:
        return self._raft_members.list_members()

    async def AddMember(self, request: api.AddMemberRequest, context: Context) -> api.MembersResponse:
        return await self._raft_members.add(request)

    async def RemoveMember(self, request: api.MemberRequest, context: Context) -> api.MembersResponse:
        return await self._raft_members.remove(request)

    async def PromoteMember(self, request: api.MemberRequest, context: Context) -> api.MembersResponse:
        return await self._raft_members.promote(request)

    async def MoveLeader(self, request: api.MemberRequest, context: Context) -> api.MembersResponse:
        return await self._raft_members.move_leader(request)

    async def Snapshot(
        self, request: api.SnapshotRequest, context: Context
    ) -> AsyncGenerator[api.SnapshotPart, None]:
        async for data in self._raft_members.snapshot():
            yield api.SnapshotPart(data=data)
