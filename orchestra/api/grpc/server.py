"""Assembles a master's gRPC services, and serves them on its API port.

Every master serves every service, but only the leader has the hub. Followers forward the calls that need an
agent, such as logs and exec, to the leader. They also relay the sessions of agents that connect to them.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.channel import TlsFor, no_tls
from orchestra.aio.rpc.contract import AccessGuard
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, USER_KEEPALIVE, Keepalive
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.rpc.web import HttpHandler
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.cluster_info import ClusterService, MasterInfo
from orchestra.api.grpc.images import IMAGES, ImagesService
from orchestra.api.grpc.leader_watch import WaitForLeaderChange
from orchestra.api.grpc.logs import LogsService
from orchestra.api.grpc.members import Members
from orchestra.api.grpc.objects import ObjectsService
from orchestra.api.grpc.streams import StreamsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.message_limits import with_value_limit
from orchestra.api.requests.outbound import Outbound
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.guarded_store import api_error
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
from orchestra.features.backups.api.ledger import (
    BACKUP_LEDGER,
    RECOVERY,
    BackupLedgerService,
    RecoveryService,
)
from orchestra.features.backups.api.service import BACKUPS, BackupsService
from orchestra.features.chaos.api import FAULT_HOLDERS, FAULTS, FaultsService
from orchestra.features.diagnosis.api.service import INSIGHT, Insight
from orchestra.features.maintenance.api import DRAINS, DrainsService
from orchestra.features.mesh.api import SITES, SitesService
from orchestra.features.registry.api.service import RegistryService
from orchestra.features.vpn.api import VPN, VpnService
from orchestra.informers import Informers
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import Leader

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.control.agents.hub import AgentHub
    from orchestra.features.compose.api.docker_socket.queries import ContainerQueries
    from orchestra.security.access.filters.gate import Gate


def _no_leader() -> Leader | None:
    return None


class GrpcApi:
    """The gRPC server on a master's API port, with its services.

    It runs as long as the process does. `serve_agents` and `stop_agents` follow the master's leadership.

    leader: returns the current leader, which may be this master.
    leader_changed: waits until the leader changes.
    members: the masters' Raft group, or None if the store is an external etcd cluster.
    keepalive: the HTTP/2 ping settings for agents' connections. All others get USER_KEEPALIVE.
    node_ping_timeout_ms: the least time that an agent has to answer a ping (--node-ping-timeout).
    guard: authenticates and authorizes calls. None lets every caller in.
    tls: the TLS settings for calls to the leader.
    web: answers the port's HTTP requests that are not gRPC calls.
    registry: None if this master stores no images.
    """

    def __init__(
        self,
        objects: ObjectStore,
        info: MasterInfo,
        *,
        leader: Callable[[], Leader | None] = _no_leader,
        leader_changed: WaitForLeaderChange | None = None,
        members: Members | None = None,
        keepalive: Keepalive = SESSION_KEEPALIVE,
        node_ping_timeout_ms: int = 0,
        guard: AccessGuard | None = None,
        tls: TlsFor = no_tls,
        web: HttpHandler | None = None,
        registry: RegistryService | None = None,
    ) -> None:
        self.objects = ObjectsService(objects)
        self._store = objects
        self._info = info
        self._forwarding = Forwarding(info.name, leader, tls, lambda: objects.guarded_store.barrier.reason)
        # A factory for the function that signs a new pod's ServiceAccount token. The hub sends the token to
        # the agent along with the pod, which saves the agent a request. By default, no token is signed.
        self.token_signer: Callable[[Informers], PodTokenSigner] = lambda informers: no_token
        # Whether the node of this name has no credential.
        self.is_node_revoked: Callable[[str], bool] = lambda node: False
        self._agents = AgentsService(
            info.name, leader, leader_changed, self._forwarding, node_ping_timeout_ms
        )
        self._server = RpcServer(
            translate={StoreUnavailable: api_error},
            keepalive=USER_KEEPALIVE,
            wall_ns=objects.clock.wall_ns,
            guard=guard,
            web=web,
            limit=with_value_limit,
        )
        services = api.DESCRIPTOR.services_by_name
        # Adds a service, given its protobuf descriptor and its implementation. Call it before `start`.
        self.add = add = self._server.add
        add(services["Objects"], self.objects)
        self.pod_streams = PodStreams(objects, lambda: self.hub, self._forwarding)
        self.outbound = Outbound(objects, self.pod_streams, leader_changed)
        objects.remote.transport = self.outbound
        add(services["Logs"], LogsService(self.pod_streams))
        add(streams.DESCRIPTOR.services_by_name["Streams"], StreamsService(objects, self.pod_streams))
        self.usage = MetricsService(objects, lambda: self.hub, self._forwarding)
        add(metrics.DESCRIPTOR.services_by_name["Metrics"], self.usage)
        self.insight = Insight(objects, self._forwarding)
        add(INSIGHT, self.insight)
        self.cluster = ClusterService(objects, self._agents, self._forwarding, info, leader, members)
        add(services["Cluster"], self.cluster)
        self.images = ImagesService(objects, self._agents, self._forwarding)
        add(IMAGES, self.images)
        self.backup_ledger = BackupLedgerService(self._agents, self._forwarding)
        add(BACKUP_LEDGER, self.backup_ledger)
        self.recovery = RecoveryService(self._agents, self._forwarding)
        add(RECOVERY, self.recovery)
        self.sites = SitesService(self._agents, self._forwarding)
        add(SITES, self.sites)
        self.drains = DrainsService(self._forwarding)
        add(DRAINS, self.drains)
        self.faults = FaultsService(objects, self._agents, self._forwarding, info, members)
        add(FAULTS, self.faults)
        add(FAULT_HOLDERS, self.faults)
        add(
            agent.DESCRIPTOR.services_by_name["Agents"],
            self._agents,
            around=lambda method: replace(method, keepalive=keepalive),
        )
        self.backups = BackupsService(objects, self._agents, self._forwarding, registry)
        add(BACKUPS, self.backups)

    @property
    def hub(self) -> "AgentHub | None":
        """The agents' hub while this master leads, else None."""
        return self._agents.hub

    def add_vpn(self, gate: "Gate") -> None:
        """Adds the service of the VPN for laptops and phones."""
        service = VpnService(gate, self._store, lambda: self.hub, self._forwarding)
        self.add(VPN, service)

    def add_docker_socket(self, gate: "Gate") -> None:
        """Lets agents ask on behalf of pods that have Docker's socket. The first call imports the code."""

        queries: ContainerQueries | None = None

        async def load() -> "ContainerQueries":
            nonlocal queries
            await import_in_thread("orchestra.features.compose.api.docker_socket.queries")
            from orchestra.features.compose.api.docker_socket.queries import ContainerQueries

            queries = queries or ContainerQueries(gate, self.pod_streams)
            return queries

        self._agents.container_queries = load

    @property
    def rpc(self) -> RpcServer:
        return self._server

    async def metrics(self) -> "Metrics":
        # Imported here, so that a master loads the module only when its metrics are first requested.
        from orchestra.api.grpc.prometheus import master_metrics

        relayed = self._agents.relayed_session_count
        return await master_metrics(self._store, self._server, self._info, self.hub, relayed_sessions=relayed)

    def serve_agents(self, hub: "AgentHub") -> None:
        """Starts the hub and serves agents with it, when this master becomes the leader.

        It may be called before `start`. The caller creates a new hub for each period of leadership, and runs
        the informers and the event recorder that the hub uses. The informers should have synced.
        """
        hub.token_signer = partial(self.token_signer, hub.informers)
        hub.routes.is_revoked = self.is_node_revoked
        self._agents.open(hub)

    def stop_agents(self) -> None:
        """Ends all agents' sessions, when this master has lost the leadership. Safe to call twice."""
        self._agents.close()

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Serves on HOST:PORT, and on the same port of the IPv4 addresses `further_hosts`. Returns the port.

        Port 0 takes a free one. Raises: ListenError, UsageError.
        """
        return await self._server.start(listen, further_hosts)

    async def stop(self, grace_seconds: float) -> None:
        """Ends sessions and watches at once; unary calls have the grace period to finish.

        Safe to call twice.
        """
        self._agents.stop()
        await self._server.stop(grace_seconds)
        await self.outbound.close()
        await self._forwarding.close()
