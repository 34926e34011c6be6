"""The stream of an external etcd's changes, against two scripted etcd members."""

import asyncio
from contextlib import AsyncExitStack

import grpc
import grpc.aio

from orchestra.pb import etcd_auth_pb2, etcd_auth_pb2_grpc, etcd_rpc_pb2, etcd_rpc_pb2_grpc
from orchestra.store.kv.etcd.changes import ChangeStream
from orchestra.store.kv.etcd.connection import EtcdConnection
from orchestra.store.kv.etcd_access import EtcdAccess
from tests.waiting import DEADLINE_SECONDS, until


class ScriptedMember(etcd_auth_pb2_grpc.AuthServicer, etcd_rpc_pb2_grpc.WatchServicer):
    """An etcd member that confirms each watch, and sends no events."""

    def __init__(self):
        self.refuses_logins = False
        self.refused_logins = 0

    async def Authenticate(self, request, context):
        if self.refuses_logins:
            self.refused_logins += 1
            await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
        return etcd_auth_pb2.AuthenticateResponse(token="token")

    async def Watch(self, requests, context):
        async for _ in requests:
            yield etcd_rpc_pb2.WatchResponse(created=True)

    async def start(self, stack):
        """Serves until the stack is closed. Returns the address."""
        server = grpc.aio.server()
        etcd_auth_pb2_grpc.add_AuthServicer_to_server(self, server)
        etcd_rpc_pb2_grpc.add_WatchServicer_to_server(self, server)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        stack.push_async_callback(server.stop, 0)
        return f"127.0.0.1:{port}"


async def test_a_login_that_fails_after_a_restart_is_retried_at_the_next_member():
    members = [ScriptedMember(), ScriptedMember()]
    async with AsyncExitStack() as stack:
        addresses = [await member.start(stack) for member in members]
        access = EtcdAccess(user="ada", password="secret")
        connection = EtcdConnection(addresses, access=access, timeout_seconds=DEADLINE_SECONDS)
        stack.push_async_callback(connection.close)
        # Connect to both members, because a connected member is preferred.
        for _ in members:
            await connection.endpoint.channel.connected()
            connection.failed(connection.endpoint)
        stream = ChangeStream(connection, 1, lambda header: None)
        await stream.open()
        reading = asyncio.create_task(stream.read())
        await asyncio.sleep(0)

        for member in members:
            member.refuses_logins = True
        assert connection.login.invalidate_if_stale("etcdserver: invalid auth token")
        stream.restart()
        await until(lambda: all(member.refused_logins for member in members))
        stream.close()
        assert await reading == ()
