"""EtcdServer: serves all of etcd's services on one port."""

import asyncio
import random
from collections.abc import Mapping
from functools import partial
from typing import Any

from orchestra.aio.rpc.limits import USER_KEEPALIVE, Keepalive
from orchestra.aio.rpc.server import RpcServer
from orchestra.api.etcd.auth import AuthService
from orchestra.api.etcd.backend import Backend
from orchestra.api.etcd.cluster import ClusterService
from orchestra.api.etcd.election import ElectionService
from orchestra.api.etcd.errors import TOO_MANY_OPS
from orchestra.api.etcd.handlers import MethodFactory, Stream, Unary
from orchestra.api.etcd.header import Headers
from orchestra.api.etcd.kv import KvService
from orchestra.api.etcd.lease import LeaseService
from orchestra.api.etcd.lock import LockService
from orchestra.api.etcd.maintenance import MaintenanceService
from orchestra.api.etcd.object_writes import RegistryWrites
from orchestra.api.etcd.rules import RULES, refuse
from orchestra.api.etcd.watch import PROGRESS_SECONDS, WatchService
from orchestra.api.requests.message_limits import ETCD_VALUES_MAX, with_value_limit
from orchestra.pb import etcd_auth_pb2 as auth_pb
from orchestra.pb import etcd_cluster_pb2 as cluster_pb
from orchestra.pb import etcd_election_pb2 as election_pb
from orchestra.pb import etcd_lock_pb2 as lock_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import PortGuard
from orchestra.store.objects import ObjectStore

# By the method's name: see MethodFactory.
Behaviours = Mapping[str, Unary | Stream]


class EtcdServer:
    """Serves KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election and health on one port."""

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

        `access` is the master's gate and the API's objects. If it is None, every caller is let in.
        """
        gate = access[0] if access else None
        rng = rng or random.Random()
        headers = Headers(backend)
        self._methods = MethodFactory(backend)
        self._watching_leader: asyncio.Task[None] | None = None
        # The methods and requests enforce etcd's limits of requests; responses have none.
        self._server = RpcServer(
            keepalive=keepalive,
            response_bytes_max=-1,
            guard=PortGuard(gate, RULES, refuse) if gate else None,
            limit=partial(with_value_limit, values_max=ETCD_VALUES_MAX, refusal=TOO_MANY_OPS),
        )
        self._add(pb, "KV", _kv(KvService(backend, headers, RegistryWrites(*access) if access else None)))
        watch = WatchService(backend, headers, progress_seconds=progress_seconds, rng=rng)
        self._add(pb, "Watch", {"Watch": watch.watch})
        self._add(pb, "Lease", _lease(LeaseService(backend, headers, rng)))
        self._add(cluster_pb, "Cluster", _cluster(ClusterService(backend, headers)))
        self._add(cluster_pb, "Maintenance", _maintenance(MaintenanceService(backend, headers)))
        self._add(auth_pb, "Auth", _auth(AuthService(headers, gate)))
        self._add(lock_pb, "Lock", _lock(LockService(backend, headers, rng)))
        self._add(election_pb, "Election", _election(ElectionService(backend, headers, rng)))

    def _add(self, module: Any, name: str, behaviours: Behaviours) -> None:
        service = module.DESCRIPTOR.services_by_name[name]
        self._server.add_methods(service, self._methods.methods(service, behaviours))

    async def start(self, listen: str) -> int:
        """Starts to serve on HOST:PORT (port 0: a free one); returns the port.

        Raises: ListenError, UsageError.
        """
        port = await self._server.start(listen)
        self._watching_leader = asyncio.create_task(self._methods.watch_leader())
        return port

    async def stop(self, grace_seconds: float = 1.0) -> None:
        """Ends streams at once and other calls after the grace. Safe to call twice."""
        self._methods.end_streams()
        await self._server.stop(grace_seconds)
        if self._watching_leader is not None:
            self._watching_leader.cancel()
            await asyncio.wait((self._watching_leader,))


def _kv(kv: KvService) -> Behaviours:
    return {
        "Put": kv.put,
        "Range": kv.range,
        "Txn": kv.txn,
        "DeleteRange": kv.delete_range,
        "Compact": kv.compact,
    }


def _lease(lease: LeaseService) -> Behaviours:
    return {
        "LeaseGrant": lease.grant,
        "LeaseRevoke": lease.revoke,
        "LeaseKeepAlive": lease.keep_alive,
        "LeaseTimeToLive": lease.time_to_live,
        "LeaseLeases": lease.leases,
    }


def _cluster(cluster: ClusterService) -> Behaviours:
    return {
        "MemberAdd": cluster.add,
        "MemberRemove": cluster.remove,
        "MemberUpdate": cluster.update,
        "MemberList": cluster.list,
        "MemberPromote": cluster.promote,
    }


def _maintenance(maintenance: MaintenanceService) -> Behaviours:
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


def _auth(auth: AuthService) -> Behaviours:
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


def _lock(lock: LockService) -> Behaviours:
    return {"Lock": lock.lock, "Unlock": lock.unlock}


def _election(election: ElectionService) -> Behaviours:
    return {
        "Campaign": election.campaign,
        "Proclaim": election.proclaim,
        "Leader": election.leader,
        "Observe": election.observe,
        "Resign": election.resign,
    }
