"""Assembles the services of etcd's v3 API, and serves them on one port."""

import asyncio
import random
from collections.abc import Mapping
from functools import partial
from types import ModuleType

from orchestra.aio.rpc.limits import USER_KEEPALIVE, Keepalive
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.waiting import spawn_restarting
from orchestra.api.requests.message_limits import ETCD_VALUES_MAX, with_value_limit
from orchestra.apiserver import ObjectStore
from orchestra.features.etcd_api.auth import AuthService
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.cluster import EtcdClusterService
from orchestra.features.etcd_api.election import ElectionService
from orchestra.features.etcd_api.errors import TOO_MANY_OPS
from orchestra.features.etcd_api.handlers import MethodFactory, StreamHandler, UnaryHandler
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.kv import KvService
from orchestra.features.etcd_api.lease import LeaseService
from orchestra.features.etcd_api.lock import LockService
from orchestra.features.etcd_api.maintenance import MaintenanceService
from orchestra.features.etcd_api.object_writes import ObjectWrites
from orchestra.features.etcd_api.rules import RULES, refuse
from orchestra.features.etcd_api.watch import PROGRESS_SECONDS, WatchService
from orchestra.pb import etcd_auth_pb2 as auth_pb
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from orchestra.pb import etcd_election_pb2 as election_pb
from orchestra.pb import etcd_lock_pb2 as lock_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import PortGuard

# The handlers of a service, by the name of the gRPC method.
Handlers = Mapping[str, UnaryHandler | StreamHandler]


class EtcdServer:
    """Serves etcd's KV, Watch, Lease, Cluster, Maintenance, Auth, Lock and Election services on one port.

    `RpcServer` itself adds gRPC's standard health and reflection services.
    """

    def __init__(
        self,
        backend: Backend,
        *,
        keepalive: Keepalive = USER_KEEPALIVE,
        progress_seconds: float = PROGRESS_SECONDS,
        rng: random.Random | None = None,
        access: tuple[Gate, ObjectStore] | None = None,
    ) -> None:
        """Sets up the services.

        `progress_seconds` is the interval of watches' progress notifications. If `access` is None, every
        caller is let in.
        """
        gate = access[0] if access else None
        rng = rng or random.Random()
        headers = HeaderFactory(backend)
        self._methods = MethodFactory(backend)
        self._leader_watch_task: asyncio.Task[None] | None = None
        # -1 means no size limit for responses. `requests.py` in this package limits the size of requests.
        self._server = RpcServer(
            keepalive=keepalive,
            response_bytes_max=-1,
            guard=PortGuard(gate, RULES, refuse) if gate else None,
            # Parsing a request with a huge number of fields would take too much memory. So one with more than
            # ETCD_VALUES_MAX fields and list elements is rejected with etcd's error "too many operations".
            limit=partial(with_value_limit, values_max=ETCD_VALUES_MAX, refusal=TOO_MANY_OPS),
        )
        self._add(pb, "KV", _kv(KvService(backend, headers, ObjectWrites(*access) if access else None)))
        watch = WatchService(backend, headers, progress_seconds=progress_seconds, rng=rng)
        self._add(pb, "Watch", {"Watch": watch.watch})
        self._add(pb, "Lease", _lease(LeaseService(backend, headers, rng)))
        self._add(cluster_pb, "Cluster", _cluster(EtcdClusterService(backend, headers)))
        self._add(cluster_pb, "Maintenance", _maintenance(MaintenanceService(backend, headers)))
        self._add(auth_pb, "Auth", _auth(AuthService(headers, gate)))
        self._add(lock_pb, "Lock", _lock(LockService(backend, headers, rng)))
        self._add(election_pb, "Election", _election(ElectionService(backend, headers, rng)))

    def _add(self, module: ModuleType, name: str, handlers: Handlers) -> None:
        service = module.DESCRIPTOR.services_by_name[name]
        self._server.add_methods(service, self._methods.methods(service, handlers))

    async def start(self, listen: str) -> int:
        """Starts to serve on HOST:PORT (port 0: a free one); returns the port.

        Raises: ListenError, UsageError.
        """
        port = await self._server.start(listen)
        self._leader_watch_task = spawn_restarting(self._methods.watch_leader, "leader watch")
        return port

    async def stop(self, grace_seconds: float = 1.0) -> None:
        """Ends streams at once, and other calls after the grace period. Safe to call twice."""
        self._methods.end_streams()
        await self._server.stop(grace_seconds)
        if self._leader_watch_task is not None:
            self._leader_watch_task.cancel()
            await asyncio.wait((self._leader_watch_task,))


def _kv(kv: KvService) -> Handlers:
    return {
        "Put": kv.put,
        "Range": kv.range,
        "Txn": kv.txn,
        "DeleteRange": kv.delete_range,
        "Compact": kv.compact,
    }


def _lease(lease: LeaseService) -> Handlers:
    return {
        "LeaseGrant": lease.grant,
        "LeaseRevoke": lease.revoke,
        "LeaseKeepAlive": lease.keep_alive,
        "LeaseTimeToLive": lease.time_to_live,
        "LeaseLeases": lease.leases,
    }


def _cluster(cluster: EtcdClusterService) -> Handlers:
    return {
        "MemberAdd": cluster.add,
        "MemberRemove": cluster.remove,
        "MemberUpdate": cluster.update,
        "MemberList": cluster.list,
        "MemberPromote": cluster.promote,
    }


def _maintenance(maintenance: MaintenanceService) -> Handlers:
    return {
        "Alarm": maintenance.alarm,
        "Status": maintenance.status,
        "Defragment": maintenance.defragment,
        "Hash": maintenance.hash,
        "HashKV": maintenance.hash_kv,
        "Snapshot": maintenance.snapshot,
        "MoveLeader": maintenance.move_leader,
        "Downgrade": maintenance.downgrade,
    }


def _auth(auth: AuthService) -> Handlers:
    return {
        "AuthEnable": auth.enable,
        "AuthDisable": auth.disable,
        "AuthStatus": auth.status,
        "Authenticate": auth.authenticate,
        "UserAdd": auth.user_add,
        "UserGet": auth.unknown_user,
        "UserList": auth.user_list,
        "UserDelete": auth.unknown_user,
        "UserChangePassword": auth.unknown_user,
        "UserGrantRole": auth.unknown_user,
        "UserRevokeRole": auth.unknown_user,
        "RoleAdd": auth.role_add,
        "RoleGet": auth.unknown_role,
        "RoleList": auth.role_list,
        "RoleDelete": auth.unknown_role,
        "RoleGrantPermission": auth.role_grant,
        "RoleRevokePermission": auth.unknown_role,
    }


def _lock(lock: LockService) -> Handlers:
    return {"Lock": lock.lock, "Unlock": lock.unlock}


def _election(election: ElectionService) -> Handlers:
    return {
        "Campaign": election.campaign,
        "Proclaim": election.proclaim,
        "Leader": election.leader,
        "Observe": election.observe,
        "Resign": election.resign,
    }
