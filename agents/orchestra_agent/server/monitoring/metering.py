"""Answers a master's `Measure` requests about the resource usage of the node and its pods.

Masters send them for the metrics API, the kubelet's monitoring endpoints and the dashboard. The request's
`detail` selects what to measure, and the other modules of this package measure it.
"""

import asyncio
from typing import TYPE_CHECKING

from orchestra.aio.rpc.contract import CallError
from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.runtime.contract import Runtime, RuntimeFailure
from orchestra_agent.server.monitoring.memory_peaks import add_peaks
from orchestra_agent.server.monitoring.rates import Reading, rates

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.pods.context import WorkerContext
    from orchestra_agent.pods.registry import PodRegistry
    from orchestra_agent.server.monitoring.history_readings import Readings

log = get_logger("agent")

_ANSWER_S = 5.0
# Rates over a shorter window are noise; over a longer one they are out of date.
_WINDOW_S_MIN = 1.0
_WINDOW_S_MAX = 60.0


class PodMeter:
    """Measures the pods on request. Concurrent measurements of rates run one after another."""

    def __init__(self, runtime: Runtime, clock: Clock) -> None:
        self.runtime = runtime
        self._clock = clock
        self._last = Reading()
        self._readings: Readings | None = None
        self._lock = asyncio.Lock()
        # The tasks are few: a master sends one request at a time for each detail, and for each set of pods.
        self._answers: set[asyncio.Task[None]] = set()

    async def read(self) -> Reading:
        """Reads the cumulative usage of all pods and containers. Raises: RuntimeFailure."""
        return Reading(self._clock.monotonic_ns(), await self.runtime.stats())

    async def measure(self) -> list[metrics.PodUsage]:
        """Returns each pod's usage since the last measurement, or over the next second if that is too old.

        Raises: RuntimeFailure.
        """
        async with self._lock:
            age_s = (self._clock.monotonic_ns() - self._last.at_ns) / NS_PER_SECOND
            if not self._last.at_ns or age_s > _WINDOW_S_MAX:
                self._last = await self.read()
                age_s = 0.0
            if age_s < _WINDOW_S_MIN:
                await asyncio.sleep(_WINDOW_S_MIN - age_s)
            before, self._last = self._last, await self.read()
            return rates(before, self._last)

    def answer(
        self, order: wire.Measure, stub: "AgentsAsyncStub", node: "WorkerContext", pods: "PodRegistry"
    ) -> None:
        """Starts a task that measures, and sends the result to the master in a separate PushUsage call."""
        task = asyncio.get_running_loop().create_task(self._answer(order, stub, node, pods), name="usage")
        self._answers.add(task)
        task.add_done_callback(self._answers.discard)

    async def _answer(
        self, order: wire.Measure, stub: "AgentsAsyncStub", node: "WorkerContext", pods: "PodRegistry"
    ) -> None:
        try:
            report = wire.UsageReport(id=order.id)
            if order.detail in (metrics.RATES, metrics.SUMMARY):
                report.pods.extend(await self.measure())
                add_peaks(report.pods, await self.runtime.cgroup_folders())
            # These modules are imported lazily, to keep an agent small that is never asked for them.
            if order.sockets_of:
                from orchestra_agent.server.monitoring.listening_sockets import sockets_of

                report.sockets.extend(await sockets_of(pods, order.sockets_of))
            elif order.detail == metrics.EXPOSITION:
                from orchestra_agent.server.monitoring.prometheus import agent_metrics

                report.exposition = (await agent_metrics(node.settings.name, self.runtime, pods)).text()
            elif order.detail == metrics.READINGS:
                from orchestra_agent.server.monitoring.history_readings import Readings

                self._readings = self._readings or Readings(self.read, pods)
                report.readings.extend(await self._readings.take())
            elif order.detail != metrics.RATES:
                from orchestra_agent.server.monitoring.counters import counters_of

                report.counters.extend(await counters_of(node, pods, order.detail))
            await stub.PushUsage(report, timeout=_ANSWER_S)
        except (RuntimeFailure, CallError) as error:
            log.warning("cannot report the usage of pods", why=error)
