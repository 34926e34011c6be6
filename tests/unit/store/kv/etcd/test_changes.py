"""The stream of etcd's changes, on a fake connection."""

import asyncio
from typing import Any

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import CallError, Code
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.etcd.changes import ChangeStream


class FakeEtcd:
    """Plays the connection, its one endpoint, the login and the call. Only the first login succeeds."""

    address = "etcd"
    auth = None
    closed = False
    metadata_requiring_leader = ()

    def __init__(self) -> None:
        self.login = self.watch = self
        self.logins = 0
        self.is_confirmed = False
        self.is_reading = asyncio.Event()
        self.is_cancelled = asyncio.Event()

    def backoff(self) -> Backoff:
        return Backoff(60_000, 60_000)

    def check_open(self) -> None:
        pass

    def failed(self, endpoint: object) -> None:
        pass

    async def reachable_endpoint(self) -> "FakeEtcd":
        return self

    async def ensure_logged_in(self, stub: None, timeout_seconds: float) -> None:
        await asyncio.sleep(0)
        self.logins += 1
        if self.logins > 1:
            raise CallError(Code.UNAVAILABLE, "connection refused", sent=False)

    def Watch(self, metadata: object) -> "FakeEtcd":
        return self

    async def write(self, request: object) -> None:
        pass

    async def read(self) -> rpc.WatchResponse:
        if not self.is_confirmed:
            self.is_confirmed = True
            return rpc.WatchResponse(created=True)
        self.is_reading.set()
        await self.is_cancelled.wait()
        raise CallError(Code.CANCELLED)

    def cancel(self) -> None:
        self.is_cancelled.set()


async def test_a_login_that_fails_after_a_restart_is_retried_with_back_off() -> None:
    etcd: Any = FakeEtcd()
    stream = ChangeStream(etcd, 1, lambda header: None)
    reading = asyncio.create_task(stream.read())
    await etcd.is_reading.wait()
    stream.restart()
    for _ in range(20):
        await asyncio.sleep(0)
    stream.close()
    assert await reading == ()
    assert etcd.logins == 2
