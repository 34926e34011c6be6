"""Keep-alive, on virtual time."""

import asyncio
from typing import Any

import pytest

from orchestra.aio.http2.limits import Http2Limits
from orchestra.aio.http2.stream import Event
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.native.http2.base_connection import BaseConnection
from tests.virtual_loop import run

PINGING = Keepalive(interval_ms=1000, timeout_ms=2000, without_calls=True)
SILENT = Keepalive(interval_ms=3_600_000, timeout_ms=1, without_calls=False)


class Wire(asyncio.Transport):
    """Delivers to the other end's link after a moment, until it is cut."""

    def __init__(self) -> None:
        super().__init__()
        self.to: Any = None
        self.is_cut = False

    def write(self, data: Any) -> None:
        if not self.is_cut:
            asyncio.get_running_loop().call_later(0.01, self.to.data_received, data)

    def is_closing(self) -> bool:
        return False

    def abort(self) -> None:
        self.is_cut = True


class Peer(BaseConnection):
    def __init__(self, *, client: bool, keepalive: Keepalive) -> None:
        super().__init__(client=client, limits=Http2Limits(), keepalive=keepalive)
        self.ended: tuple[float, str] | None = None

    def handle(self, event: Event) -> None: ...

    def on_disconnected(self, why: str) -> None:
        self.ended = (self.loop.time(), why)


def connected() -> tuple[Peer, Peer, Wire]:
    """A server that pings, a client that only answers, and the client's wire."""
    ends = Peer(client=False, keepalive=PINGING), Peer(client=True, keepalive=SILENT)
    wires = Wire(), Wire()
    wires[0].to, wires[1].to = ends[1], ends[0]
    for end, wire in zip(ends, wires, strict=True):
        end.connection_made(wire)
    return *ends, wires[1]


def test_a_connection_without_calls_stays_open_while_the_peer_answers() -> None:
    async def main() -> None:
        server, _, _ = connected()
        await asyncio.sleep(600)
        assert server.ended is None

    run(main)


def test_a_peer_that_falls_silent_is_disconnected_in_time() -> None:
    async def main() -> None:
        server, _, wire = connected()
        await asyncio.sleep(60.5)
        wire.is_cut = True
        await asyncio.sleep(10)
        assert server.ended is not None
        ended, why = server.ended
        assert why == "it does not answer any more"
        assert ended == pytest.approx(60.5 + 2.5, abs=1)

    run(main)
