"""Measures the resource usage of the node and its pods."""

import asyncio
from functools import cached_property
from typing import TYPE_CHECKING, Protocol

from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.server.monitoring.rates import UsageSnapshot, rates

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra_agent.masters.identity.node_identity import NodeIdentity
    from orchestra_agent.pods.context import WorkerContext
    from orchestra_agent.pods.managers.evictions import EvictionManager
    from orchestra_agent.pods.registry import PodRegistry
    from orchestra_agent.server.monitoring.counters import CounterReader
    from orchestra_agent.server.monitoring.volume_usage import VolumeMeter


# Rates over a shorter window are noise; over a longer one they are out of date.
_WINDOW_S_MIN = 1.0
_WINDOW_S_MAX = 60.0


class MeteredParts(Protocol):
    """The agent's components that its metrics describe."""

    context: "WorkerContext"
    evictions: "EvictionManager"
    identity: "NodeIdentity"
    pod_meter: "PodMeter"
    registry: "PodRegistry"

    def add_feature_metrics(self, metrics: "Metrics") -> None: ...


class PodMeter:
    """Measures the pods through the container runtime. Concurrent calls of `measure` run one at a time."""

    def __init__(self, parts: MeteredParts) -> None:
        self._parts = parts
        self.runtime = parts.context.runtime
        self._clock = parts.context.clock
        # The CPU usage of the whole node in millicores, from its last heartbeat.
        self.node_cpu_millis = 0
        # The usage at the end of the last measurement. Its `at_ns` is 0 before the first one.
        self._last = UsageSnapshot()
        self._lock = asyncio.Lock()

    async def read(self, *, pods_only: bool = False) -> UsageSnapshot:
        """Reads the cumulative usage of pods and containers, as `Runtime.stats`. Raises: RuntimeFailure."""
        return UsageSnapshot(self._clock.monotonic_ns(), await self.runtime.stats(pods_only=pods_only))

    async def measure(self) -> list[metrics.PodUsage]:
        """Returns each pod's usage since the last measurement.

        If there has been none within _WINDOW_S_MAX, it measures over the next _WINDOW_S_MIN instead.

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

    # To save memory, the modules below are imported only when a request needs them.

    @cached_property
    def volumes(self) -> "VolumeMeter":
        from orchestra_agent.server.monitoring.volume_usage import VolumeMeter

        return VolumeMeter(self._parts.context)

    @cached_property
    def _counters(self) -> "CounterReader":
        from orchestra_agent.server.monitoring.counters import CounterReader

        return CounterReader(self._parts.context, self._parts.registry, self.volumes)

    async def node_stats(
        self, detail: metrics.Detail.ValueType, *, with_disks: bool = True
    ) -> metrics.NodeStats:
        """Measures RATES, TOTALS, COUNTERS or SUMMARY. Raises: RuntimeFailure.

        Without `with_disks`, it leaves out the disk usage of containers and volumes, which is slow to
        measure.
        """
        stats = metrics.NodeStats()
        if detail in (metrics.RATES, metrics.SUMMARY):
            from orchestra_agent.server.monitoring.memory_peaks import add_peaks

            stats.pods.extend(await self.measure())
            add_peaks(stats.pods, await self.runtime.cgroup_folders())
        if detail != metrics.RATES:
            stats.counters.extend(await self._counters.read(detail, with_disks=with_disks))
            stats.counters[0].values["cpu_millis"] = self.node_cpu_millis
        return stats
