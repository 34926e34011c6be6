"""Answers a master's `Measure` requests about the resource usage of the node and its pods.

This runs in the node agent. Masters (control plane servers) send the requests for the metrics API, the
kubelet's monitoring endpoints and the dashboard. The request's `detail` selects what to measure:

- RATES: the pods' average CPU usage over a recent period, and their memory usage.
- TOTALS: the node's counters, and the CPU time, memory and number of processes of each pod and container.
- COUNTERS: those, and also the cgroups' statistics and the usage of disks and the network.
- SUMMARY: the rates and all counters.
- EXPOSITION: the agent's metrics in Prometheus' text format.
- READINGS: each pod's usage since the previous such request. The masters store these as a usage history.

A request with `sockets_of` instead asks for the listening sockets of the pods with those uids, and one
with `volumes` for the disk usage of those PersistentVolumes. One with `routes` asks about the requests that
the node's ingress proxy has served.
"""

import asyncio
from functools import cached_property, partial
from typing import TYPE_CHECKING, Protocol

from orchestra.aio.rpc.contract import CallError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.server.monitoring.rates import UsageSnapshot, rates

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.masters.identity.node_identity import NodeIdentity
    from orchestra_agent.network.ingress.loader import IngressLoader
    from orchestra_agent.network.node_network import NodeNetwork
    from orchestra_agent.network.vpn.loader import VpnLoader
    from orchestra_agent.pods.context import WorkerContext
    from orchestra_agent.pods.managers.evictions import EvictionManager
    from orchestra_agent.pods.registry import PodRegistry
    from orchestra_agent.server.monitoring.counters import CounterReader
    from orchestra_agent.server.monitoring.history_readings import HistoryMeter
    from orchestra_agent.server.monitoring.volume_usage import VolumeMeter

log = get_logger("agent")

_PUSH_TIMEOUT_S = 5.0
# Rates over a shorter window are noise; over a longer one they are out of date.
_WINDOW_S_MIN = 1.0
_WINDOW_S_MAX = 60.0


class MeteredParts(Protocol):
    """The agent's components that its metrics describe. `daemon/parts.py` explains them."""

    context: "WorkerContext"
    evictions: "EvictionManager"
    identity: "NodeIdentity"
    ingress: "IngressLoader"
    network: "NodeNetwork"
    pod_meter: "PodMeter"
    registry: "PodRegistry"
    vpn: "VpnLoader"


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
        self._history_meter: HistoryMeter | None = None
        self._lock = asyncio.Lock()
        # The running `_answer` tasks, referenced here so that they are not garbage collected. Their number
        # needs no limit, because a master merges concurrent identical requests into one.
        self._tasks: set[asyncio.Task[None]] = set()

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
        """The meter of the node's volumes."""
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
            # Adds each pod's peak memory usage from its cgroup. `cgroup_folders` returns the directories
            # that contain the cgroups of all pods.
            add_peaks(stats.pods, await self.runtime.cgroup_folders())
        if detail != metrics.RATES:
            stats.counters.extend(await self._counters.read(detail, with_disks=with_disks))
            stats.counters[0].values["cpu_millis"] = self.node_cpu_millis
        return stats

    def answer(self, request: wire.Measure, stub: "AgentsAsyncStub") -> None:
        """Starts a task that measures, and sends the result to the master in a separate PushUsage call.

        `stub` is the gRPC client for that master.
        """
        task = asyncio.get_running_loop().create_task(self._answer(request, stub), name="usage")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer(self, request: wire.Measure, stub: "AgentsAsyncStub") -> None:
        parts = self._parts
        try:
            report = wire.UsageReport(id=request.id)
            if request.sockets_of:
                from orchestra_agent.server.monitoring.listening_sockets import sockets_of

                report.sockets.extend(await sockets_of(parts.registry, request.sockets_of))
            elif request.HasField("deleted_pods"):
                if (archiver := parts.context.log_archiver()) is not None:
                    report.deleted_pods.extend(await archiver.find(request.deleted_pods))
            elif request.vpn:
                report.vpn = await parts.vpn.state()
            elif request.volumes:
                report.volumes.extend(await self.volumes.usage_of(request.volumes))
            elif request.mesh:
                report.mesh = parts.network.mesh.state()
            elif request.HasField("routes"):
                monitor = parts.ingress.monitor
                report.routes.CopyFrom(monitor.report(request.routes) if monitor else wire.RouteReport())
            elif request.detail == metrics.EXPOSITION:
                from orchestra_agent.server.monitoring.prometheus import agent_metrics

                report.exposition = (await agent_metrics(parts, with_usage=True)).text()
            elif request.detail == metrics.READINGS:
                from orchestra_agent.server.monitoring.history_readings import HistoryMeter

                read_pods = partial(self.read, pods_only=True)
                self._history_meter = self._history_meter or HistoryMeter(read_pods, parts.registry)
                report.readings.extend(await self._history_meter.take())
            else:
                stats = await self.node_stats(request.detail)
                report.pods.extend(stats.pods)
                report.counters.extend(stats.counters)
            await stub.PushUsage(report, timeout=_PUSH_TIMEOUT_S)
        except (RuntimeFailure, CallError) as error:
            log.warning("cannot report the usage of pods", why=error)
