"""Runs a node's traffic probes. They need no master, and are lost when the agent restarts."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import wait_until_set
from orchestra.client.probing import run_probe
from orchestra.features.chaos.model import probes
from orchestra.objects.probe_traffic import TrafficCounter
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import faults_v1_pb2 as pb

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Dial = Callable[[pb.ProbeTarget], Awaitable[Streams]]

_RUNNING_MAX: Final = 16
# A client may start a probe's successor before it stops that probe.
_RUNNING_TARGETS_MAX: Final = 2 * probes.TARGETS_MAX
# How many probes that have ended are kept.
_ENDED_MAX: Final = 32
# The answer to a stop waits for the requests in flight, and the leader waits only 4 seconds for that answer.
_REQUEST_TIMEOUT_SECONDS: Final = 3.0


class _Probe:
    """One probe, whose time begins when it is created."""

    def __init__(self, request: pb.StartProbeRequest, interval: float) -> None:
        self.targets = request.targets
        self._interval = interval
        self._counters = [TrafficCounter() for _ in request.targets]
        self._loop = asyncio.get_running_loop()
        self._started = self._loop.time()
        self._seconds = request.duration_ms / 1000
        self.stop = asyncio.Event()
        # It is set after `stop`, once the requests in flight have ended.
        self.ended = asyncio.Event()

    async def run(self, dial: Dial) -> None:
        try:
            async with asyncio.TaskGroup() as tasks:
                for index in range(len(self.targets)):
                    tasks.create_task(self._probe(index, dial))
                await wait_until_set(self.stop, self._seconds)
                self._seconds = self._elapsed()
                self.stop.set()
        finally:
            self.ended.set()

    async def _probe(self, index: int, dial: Dial) -> None:
        target = self.targets[index]

        async def connect() -> Streams:
            # The targets take turns, so that hundreds of connections do not block the event loop at once.
            await asyncio.sleep(self._interval * index / len(self.targets))
            return await dial(target)

        await run_probe(
            connect,
            self._counters[index],
            host=f"{target.service}.{target.namespace}.svc:{target.port}",
            path=target.path,
            interval=self._interval,
            timeout=_REQUEST_TIMEOUT_SECONDS,
            stop=self.stop,
        )

    def _elapsed(self) -> float:
        return min(self._seconds, self._loop.time() - self._started)

    def results(self) -> pb.ReadProbeResponse:
        now = self._elapsed()
        return pb.ReadProbeResponse(results=[each.traffic(now).to_message() for each in self._counters])


class ProbeRunner(Actor):
    """Runs the probes, and keeps their results for a while."""

    def __init__(self, dial: Dial) -> None:
        self._dial = dial
        # By id, the oldest first.
        self._probes: dict[str, _Probe] = {}
        self._new: asyncio.Queue[tuple[str, _Probe]] = asyncio.Queue(_RUNNING_MAX)

    async def answer(self, query: wire.ProbeQuery) -> wire.ProbeReport:
        """Starts, reads or stops a probe."""
        if query.start:
            return wire.ProbeReport(
                refusal=self._start(query.id, pb.StartProbeRequest.FromString(query.start))
            )
        probe = self._probes.get(query.id)
        if probe is None:
            return wire.ProbeReport(is_unknown=True)
        if query.stop:
            probe.stop.set()
        if probe.stop.is_set():
            await probe.ended.wait()
        return wire.ProbeReport(results=probe.results().SerializeToString())

    def _start(self, probe_id: str, request: pb.StartProbeRequest) -> str:
        """Returns why the probe cannot start, or ""."""
        running = [each for each in self._probes.values() if not each.ended.is_set()]
        if len(running) >= _RUNNING_MAX:
            return f"it runs {_RUNNING_MAX} probes already"
        targets = len(request.targets) + sum(len(each.targets) for each in running)
        if targets > _RUNNING_TARGETS_MAX:
            return f"its probes would have more than {_RUNNING_TARGETS_MAX} targets together"
        ended = [key for key, each in self._probes.items() if each.ended.is_set()]
        for key in ended[:-_ENDED_MAX]:
            del self._probes[key]
        probe = self._probes[probe_id] = _Probe(request, probes.interval_for(targets))
        self._new.put_nowait((probe_id, probe))
        return ""

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(self._run_probe(*await self._new.get()))

    async def _run_probe(self, probe_id: str, probe: _Probe) -> None:
        try:
            await probe.run(self._dial)
        except BaseException:
            # Its results would show the time since the crash as an outage.
            del self._probes[probe_id]
            raise
        asyncio.get_running_loop().call_later(probes.KEPT_SECONDS, self._probes.pop, probe_id, None)
