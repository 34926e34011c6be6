"""The agent's session: reconnecting, and what each stream sends."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Any, cast

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_session import MasterSession
from tests.unit.agents.masters.session.peers import EmptyHandler, MasterStream

DIALS = 6


async def test_unreachable_master_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    dialled: list[str] = []
    enough = asyncio.Event()

    def dial(master: str) -> AbstractAsyncContextManager[Any]:
        dialled.append(master)
        if len(dialled) >= DIALS:
            enough.set()
        raise ConnectionRefusedError(f"nobody listens at {master}")

    session = MasterSession(["one:1", "two:2"], cast(SessionHandler, None), dial=dial)
    running = asyncio.create_task(session.run())
    async with asyncio.timeout(30):
        await enough.wait()
    running.cancel()
    await asyncio.wait((running,))
    assert min(Counter(dialled).values()) > 1
    assert [record.getMessage() for record in caplog.records] == ["cannot connect to the master"] * 2


@contextlib.asynccontextmanager
async def _session() -> AsyncIterator[tuple[MasterSession, "asyncio.Queue[MasterStream]"]]:
    """A running session, and the streams that it opens."""
    streams: asyncio.Queue[MasterStream] = asyncio.Queue()

    @contextlib.asynccontextmanager
    async def dial(master: str) -> AsyncIterator[Any]:
        stream = MasterStream()
        streams.put_nowait(stream)
        yield stream

    session = MasterSession(["one:1"], cast(SessionHandler, EmptyHandler()), dial=dial)
    running = asyncio.create_task(session.run())
    yield session, streams
    running.cancel()
    await asyncio.wait((running,))


async def test_every_new_stream_announces_the_shutdown() -> None:
    async with asyncio.timeout(30), _session() as (session, streams):
        first = await streams.get()
        await first.hear("register")
        session.outbox.announce_shutdown(60.0, 10.0)
        assert (await first.hear("leaving")).leaving == wire.Leaving(seconds=60, critical_seconds=10)
        first.cancel()
        second = await streams.get()
        said = (await second.hear("leaving")).leaving
        assert 0 < said.seconds <= 60
        assert said.critical_seconds == 10


async def test_reconnect_replaces_the_stream_once() -> None:
    async with asyncio.timeout(30), _session() as (session, streams):
        first = await streams.get()
        session.reconnect()
        second = await streams.get()
        await second.hear("register")
        session.outbox.report(wire.PodReport(uid="a"))
        await second.hear("status_report")
        assert streams.empty()
        first.cancel()


async def test_heartbeats_are_sent_while_reports_keep_coming() -> None:
    """Heartbeats renew the node's lease, so a busy node must not postpone them."""
    async with asyncio.timeout(30), _session() as (session, streams):
        stream = await streams.get()
        await stream.hear("register")
        session.request_lease()
        for _ in range(50):
            session.outbox.report(wire.PodReport(uid="a"))
            await asyncio.sleep(0)
        sent = {stream.heard.get_nowait().WhichOneof("message") for _ in range(stream.heard.qsize())}
        assert sent == {"status_report", "heartbeat"}
        stream.cancel()
