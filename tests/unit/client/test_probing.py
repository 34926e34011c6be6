"""`run_probe` and a node's `ProbeRunner`, against scripted servers on virtual time."""

import asyncio
import errno

import pytest

from orchestra.client.probing import Connect, run_probe
from orchestra.objects.probe_traffic import Traffic, TrafficCounter
from orchestra.pb.agent_v1_pb2 import ProbeQuery
from orchestra.pb.faults_v1_pb2 import ProbeTarget, ReadProbeResponse, StartProbeRequest
from orchestra_agent.features.chaos.traffic_probes.runner import ProbeRunner, Streams

OK = b"HTTP/1.1 200 OK\r\n\r\n"


class Sink(asyncio.WriteTransport):
    written = b""
    is_closed = False

    def write(self, data: bytes) -> None:
        self.written += data

    def close(self) -> None:
        self.is_closed = True

    def is_closing(self) -> bool:
        return self.is_closed


def server(answer: bytes | OSError, after: float = 0, sinks: list[Sink] | None = None) -> Connect:
    async def connect() -> Streams:
        await asyncio.sleep(after)
        if isinstance(answer, OSError):
            raise answer
        reader = asyncio.StreamReader()
        reader.feed_data(answer)
        reader.feed_eof()
        sink = Sink()
        if sinks is not None:
            sinks.append(sink)
        return reader, asyncio.StreamWriter(sink, asyncio.Protocol(), reader, asyncio.get_running_loop())

    return connect


async def probe(connect: Connect, path: str = "/", interval: float = 0.25) -> Traffic:
    """Probes for 0.9 seconds."""
    stop = asyncio.Event()
    asyncio.get_running_loop().call_later(0.9, stop.set)
    return await run_probe(connect, TrafficCounter(), host="web", path=path, interval=interval, stop=stop)


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (OK, ""),
        (b"HTTP/1.0 404\nA: b\n\nbody", ""),
        (b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 503 Busy\r\n\r\n", "status 503"),
        (b"", "no response"),
        (b"HTTP/1.1 200 OK\r\nA: b\r\n", "incomplete response"),
        (b"SSH-2.0-x\r\n\r\n", "not an HTTP response"),
        pytest.param(b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 20_000, "response head too large", id="lines"),
        pytest.param(b"x" * 100_000, "response head too large", id="line"),
        (ConnectionRefusedError(errno.ECONNREFUSED, "call failed ('10.0.0.1', 80)"), "connection refused"),
        (OSError(errno.EHOSTUNREACH, "call failed ('10.0.0.1', 80)"), "no route to host"),
        (OSError("no ready endpoints"), "no ready endpoints"),
    ],
)
async def test_outcomes(answer: bytes | OSError, error: str) -> None:
    sinks: list[Sink] = []
    traffic = await probe(server(answer, sinks=sinks))
    assert (traffic.requests, traffic.errors) == (4, {error: 4} if error else {})
    assert all(each.is_closed for each in sinks)


async def test_without_a_path_a_connection_is_enough() -> None:
    assert not (await probe(server(b""), path="")).failed


@pytest.mark.parametrize(("after", "errors"), [(2, {}), (60, {"timed out": 4})])
async def test_requests_in_flight_count_but_time_ends_at_the_stop(after: int, errors: dict[str, int]) -> None:
    traffic = await probe(server(OK, after))
    assert (traffic.requests, traffic.errors) == (4, errors)
    assert traffic.duration == traffic.longest_gap == pytest.approx(0.9)


async def test_requests_in_flight_are_bounded() -> None:
    assert (await probe(server(OK, 60), interval=0.001)).requests == 256


async def test_text_stays_text() -> None:
    sinks: list[Sink] = []
    stop = asyncio.Event()
    asyncio.get_running_loop().call_later(0.01, stop.set)
    connect = server(OK, sinks=sinks)
    await run_probe(connect, TrafficCounter(), host="a\r\nb:80", path="x y\r\nZ: é?a=%20", stop=stop)
    lines = sinks[0].written.split(b"\r\n")
    assert lines[:2] == [b"GET /x%20y%0D%0AZ:%20%C3%A9?a=%20 HTTP/1.1", b"Host: a%0D%0Ab:80"]


async def test_a_node_ends_a_probe_at_its_deadline_and_later_forgets_it() -> None:
    runner = ProbeRunner(lambda target: server(OK, 0 if target.path else 60)())
    task = asyncio.create_task(runner.run())
    targets = [ProbeTarget(path="/")] * 255 + [ProbeTarget()]
    start = StartProbeRequest(targets=targets, duration_ms=2900).SerializeToString()
    refusals = [(await runner.answer(ProbeQuery(id=each, start=start))).refusal for each in "abc"]
    assert refusals == ["", "", "its probes would have more than 512 targets together"]
    await asyncio.sleep(60)
    *sound, silent = ReadProbeResponse.FromString((await runner.answer(ProbeQuery(id="a"))).results).results
    assert {(each.duration_ms, each.requests, len(each.outages)) for each in sound} == {(2900, 6, 0)}
    assert (dict(silent.errors), silent.longest_gap_ms) == ({"timed out": 6}, 2900)
    await asyncio.sleep(600)
    assert (await runner.answer(ProbeQuery(id="a"))).is_unknown
    task.cancel()
