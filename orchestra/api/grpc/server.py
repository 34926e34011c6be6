"""Assembles the core's gRPC services, and serves them on a master's API port.

Every master serves every service, but only the leader has the hub. Followers forward the calls that need an
agent, such as logs and exec, to the leader. They also relay the sessions of agents that connect to them.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.rpc.channel import TlsFor, no_tls
from orchestra.aio.rpc.contract import AccessGuard
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE, USER_KEEPALIVE, Keepalive
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.rpc.web import HttpHandler
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.cluster_info import ClusterService, MasterInfo
from orchestra.api.grpc.images import IMAGES, ImagesService
from orchestra.api.grpc.leader_watch import WaitForLeaderChange
from orchestra.api.grpc.members import Members
from orchestra.api.grpc.objects import ObjectsService
from orchestra.api.grpc.streams import LogsService, StreamsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.message_limits import with_value_limit
from orchestra.api.requests.outbound import Outbound
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.guarded_store import api_error
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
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
    ) -> None:
        self.objects = ObjectsService(objects)
        self.store = objects
        self.info = info
        self.members = members
        self.forwarding = Forwarding(info.name, leader, tls, lambda: objects.guarded_store.barrier.reason)
        # A factory for the function that signs a new pod's ServiceAccount token. The hub sends the token to
        # the agent along with the pod, which saves the agent a request. By default, no token is signed.
        self.token_signer: Callable[[Informers], PodTokenSigner] = lambda informers: no_token
        # Whether the node of this name has no credential.
        self.is_node_revoked: Callable[[str], bool] = lambda node: False
        self.agents = AgentsService(info.name, leader, leader_changed, self.forwarding, node_ping_timeout_ms)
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
        self.pod_streams = PodStreams(objects, lambda: self.hub, self.forwarding)
        self.outbound = Outbound(objects, self.pod_streams, leader_changed)
        objects.remote.transport = self.outbound
        add(services["Logs"], LogsService(self.pod_streams))
        add(streams.DESCRIPTOR.services_by_name["Streams"], StreamsService(objects, self.pod_streams))
        self.usage = MetricsService(objects, lambda: self.hub, self.forwarding)
        add(metrics.DESCRIPTOR.services_by_name["Metrics"], self.usage)
        self.cluster = ClusterService(objects, self.agents, self.forwarding, info, leader, members)
        add(services["Cluster"], self.cluster)
        self.images = ImagesService(objects, self.agents, self.forwarding)
        add(IMAGES, self.images)
        add(
            agent.DESCRIPTOR.services_by_name["Agents"],
            self.agents,
            around=lambda method: replace(method, keepalive=keepalive),
        )

    @property
    def hub(self) -> "AgentHub | None":
        """The agents' hub while this master leads, else None."""
        return self.agents.hub

    @property
    def rpc(self) -> RpcServer:
        return self._server

    async def metrics(self) -> "Metrics":
        # Imported here, so that a master loads the module only when its metrics are first requested.
        from orchestra.api.grpc.prometheus import master_metrics

        relayed = self.agents.relayed_session_count
        return await master_metrics(self.store, self._server, self.info, self.hub, relayed_sessions=relayed)

    def serve_agents(self, hub: "AgentHub") -> None:
        """Starts the hub and serves agents with it, when this master becomes the leader.

        It may be called before `start`. The caller creates a new hub for each period of leadership, and runs
        the informers and the event recorder that the hub uses. The informers should have synced.
        """
        hub.token_signer = partial(self.token_signer, hub.informers)
        hub.routes.is_revoked = self.is_node_revoked
        self.agents.open(hub)

    def stop_agents(self) -> None:
        """Ends all agents' sessions, when this master has lost the leadership. Safe to call twice."""
        self.agents.close()

    async def start(self, listen: str, further_hosts: Sequence[str] = ()) -> int:
        """Serves on HOST:PORT, and on the same port of the IPv4 addresses `further_hosts`. Returns the port.

        Port 0 takes a free one. Raises: ListenError, UsageError.
        """
        return await self._server.start(listen, further_hosts)

    async def stop(self, grace_seconds: float) -> None:
        """Ends sessions and watches at once; unary calls have the grace period to finish.

        Safe to call twice.
        """
        self.agents.stop()
        await self._server.stop(grace_seconds)
        await self.outbound.close()
        await self.forwarding.close()
