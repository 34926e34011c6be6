"""The schedule of probes, against a real port on loopback."""

import asyncio
import socket
import time
from functools import partial
from typing import Any

import pytest

from orchestra.base.units import NS_PER_SECOND as NS
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.events import ProbeResult
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.probing import handlers
from orchestra_agent.pods.probing.handlers import HandlerRunner
from orchestra_agent.pods.probing.probes import Prober
from orchestra_agent.runtime.contract import ExecResult
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

SECONDS = 60


class Asked:
    """A prober over a port, and the answers that it told."""

    def __init__(self, kind: ProbeType, port: int, **fields: int) -> None:
        container = core.Container(name="c")
        probe: Any = getattr(container, f"{kind.value}Probe")
        # One second may be too short on a busy machine.
        probe.MergeFrom(core.Probe(timeoutSeconds=SECONDS, **fields))  # type: ignore[arg-type]
        probe.handler.tcpSocket.port.intVal = port
        self.answers: asyncio.Queue[ProbeResult] = asyncio.Queue()
        # Only exec handlers use the runtime.
        target = HandlerRunner(None, "u/c/1", "127.0.0.1", ())  # type: ignore[arg-type]
        self.catalog = VolumeCatalog()
        self.prober = Prober(container, 1, target, self.answers.put, partial(self.catalog.was_paused, "u"))

    async def answer(self, *, started_up: bool = True, age_s: int = 0) -> ProbeResult:
        self.prober.start(started_up, age_s * NS)
        try:
            async with asyncio.timeout(SECONDS):
                return await self.answers.get()
        finally:
            self.prober.stop()


def listener() -> socket.socket:
    return socket.create_server(("127.0.0.1", 0))


async def test_delay_counts_from_the_start_of_the_container() -> None:
    with listener() as server:
        asked = Asked(ProbeType.READINESS, server.getsockname()[1], initialDelaySeconds=1000)
        assert (await asked.answer(age_s=1001)).passed


async def test_early_failures_do_not_count() -> None:
    server = socket.socket()
    server.bind(("127.0.0.1", 0))
    asked = Asked(ProbeType.STARTUP, server.getsockname()[1], periodSeconds=5)
    # Connections are refused until it listens.
    asyncio.get_running_loop().call_later(0.1, server.listen)
    with server:
        assert (await asked.answer(started_up=False)).passed


async def test_a_failure_during_the_pause_of_a_copy_does_not_count() -> None:
    server = socket.socket()
    server.bind(("127.0.0.1", 0))
    asked = Asked(ProbeType.LIVENESS, server.getsockname()[1], periodSeconds=1)
    asyncio.get_running_loop().call_later(0.3, server.listen)
    with server, asked.catalog.pausing({"u"}):
        assert (await asked.answer(age_s=1)).passed


async def test_liveness_probe_begins_after_a_period() -> None:
    began = asyncio.get_running_loop().time()
    asked = Asked(ProbeType.LIVENESS, 1, periodSeconds=1)
    answer = await asked.answer()
    assert (answer.passed, answer.errored) == (False, False)
    assert answer.message == "dial tcp 127.0.0.1:1: connect: connection refused"
    assert asyncio.get_running_loop().time() - began >= 1


async def test_a_timeout_during_a_stall_of_the_agent_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handlers, "_STALL_SECONDS", 0.01)
    handler = core.ProbeHandler()
    # Only exec handlers use the runtime.
    runtime: Any = None
    with listener() as server:
        handler.httpGet.port.intVal = server.getsockname()[1]
        asyncio.get_running_loop().call_soon(time.sleep, 0.05)
        outcome = await HandlerRunner(runtime, "u/c/1", "127.0.0.1", ()).probe(handler, 0.01)
    assert (outcome.passed, outcome.errored) == (False, True)


async def test_timeout_has_the_same_message_from_agent_and_spawner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handlers, "_STALL_SECONDS", SECONDS)

    class Slow:
        async def exec_sync(self, *_: object) -> ExecResult:
            return await asyncio.get_running_loop().create_future()

        async def ping(self) -> None:
            pass

    class Killed:
        async def exec_sync(self, *_: object) -> ExecResult:
            return ExecResult(137, "", timed_out=True)

    handler = core.ProbeHandler()
    handler.exec.command.extend(("sleep", "9"))
    runtimes: tuple[Any, ...] = (Slow(), Killed())
    said = {(await HandlerRunner(r, "u/c/1", "127.0.0.1", ()).probe(handler, 0.01)).message for r in runtimes}
    assert said == {'command timed out: "sleep 9" timed out after 0.01s'}


async def test_a_port_number_that_is_declared_for_udp_and_tcp_is_probed_on_the_tcp_port() -> None:
    handler = core.ProbeHandler()
    handler.tcpSocket.port.intVal = 53
    with listener() as tcp, socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        ports = [
            HostPort("dns", 53, not_listening.getsockname()[1], "UDP"),
            HostPort("dns-tcp", 53, tcp.getsockname()[1], "TCP"),
        ]
        runner = HandlerRunner(None, "u/c/1", "127.0.0.1", ports)  # type: ignore[arg-type]
        assert (await runner.probe(handler, SECONDS)).passed
