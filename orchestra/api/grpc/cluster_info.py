"""The Cluster service: a master's version and status, and the members of the replicated store."""

from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import field
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from orchestra import __version__
from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.contract import Context
from orchestra.aio.supervisor import ActorStatus
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.members import Members
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import NotSupported
from orchestra.base.records import dataclass
from orchestra.objects import kinds
from orchestra.pb import api_v1_pb2 as api
from orchestra.store.kv.election import Leader
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.aio.loop_monitor import LoopMonitor
    from orchestra.aio.prometheus import Metrics

REGISTRY: Final = kinds.REGISTRY.encode()
DETOURS_MAX: Final = 100
_STATUS: Final = f"/{api.DESCRIPTOR.services_by_name['Cluster'].full_name}/Status"


@dataclass(frozen=True, slots=True)
class MasterInfo:
    """Readings of the master's other parts, for its status and its metrics. started_seconds: Unix time."""

    name: str
    started_seconds: int = 0
    disk_bytes_written: Callable[[], int] = field(default=lambda: 0)
    actors: Callable[[], Sequence[ActorStatus]] = field(default=lambda: ())
    # The tasks of the master's other processes. Each process reports only its own as metrics.
    other_actors: Callable[[], Sequence[ActorStatus]] = field(default=lambda: ())
    add_metrics: Callable[["Metrics"], None] = field(default=lambda metrics: None)
    turns: "LoopMonitor | None" = None
    # As in VersionResponse.
    cluster_address: str = ""


class ClusterService:
    """Status is answered by the leading master; others forward to it.

    members: None when the store is an external etcd cluster.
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
        self._masters = members

    async def Version(self, request: api.VersionRequest, context: Context) -> Any:
        import platform

        return api.VersionResponse(
            version=__version__,
            python=platform.python_version(),
            platform=f"{platform.system().lower()}/{platform.machine()}",
            cluster_address=self._info.cluster_address,
        )

    async def Status(self, request: api.ClusterStatusRequest, context: Context) -> Any:
        info = self._info
        hub = self._agents.hub
        if hub is None:
            if self._masters is None and self._leader() is None:
                # An external store that does not answer leaves no leader. Its own error says more than "no
                # leader".
                await self._objects.store.range(Range(REGISTRY, count_only=True))
            return await self._forwarding.unary(_STATUS, request.SerializeToString(), context)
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
            actors=[
                api.ActorStatus(
                    name=actor.name,
                    running=actor.running,
                    restarts=actor.restarts,
                    last_error=actor.last_error,
                    queue_length=actor.queue_length,
                )
                for actor in (*info.actors(), *info.other_actors())
            ],
            disk_bytes_written=info.disk_bytes_written(),
            started_seconds=info.started_seconds,
            detours=islice(hub.reachability.detours(), DETOURS_MAX),
            leader=info.name,
            leader_address=leader.address if leader is not None and leader.name == info.name else "",
        )

    async def CheckExtensions(self, request: api.CheckExtensionsRequest, context: Context) -> Any:
        checks = await import_in_thread("orchestra.api.requests.extension_checks")
        return api.CheckExtensionsResponse(faults=await checks.ExtensionChecks(self._objects).faults())

    async def HomeRoot(self, request: api.HomeRootRequest, context: Context) -> api.HomeRootResponse:
        authority = await import_in_thread("orchestra.control.edge.certificates.ca_secrets")
        # The master reads and makes the Secret in its own name: the caller gets only the public part.
        return api.HomeRootResponse(
            certificate=(await authority.home_authority(self._objects.guarded(()))).root
        )

    @property
    def _members(self) -> Members:
        if self._masters is None:
            raise NotSupported(
                "this master keeps its state in an etcd cluster: list and change that cluster's members, "
                "and save its snapshots, with etcdctl"
            )
        return self._masters

    async def Members(self, request: api.MembersRequest, context: Context) -> Any:
        return self._members.listed()

    async def AddMember(self, request: api.AddMemberRequest, context: Context) -> Any:
        return await self._members.add(request)

    async def RemoveMember(self, request: api.MemberRequest, context: Context) -> Any:
        return await self._members.remove(request)

    async def PromoteMember(self, request: api.MemberRequest, context: Context) -> Any:
        return await self._members.promote(request)

    async def MoveLeader(self, request: api.MemberRequest, context: Context) -> Any:
        return await self._members.move_leader(request)

    async def Snapshot(
        self, request: api.SnapshotRequest, context: Context
    ) -> AsyncGenerator[api.SnapshotPart, None]:
        async for data in self._members.snapshot():
            yield api.SnapshotPart(data=data)
