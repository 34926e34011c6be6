"""Answers a master's `Measure` requests.

Unless a request has a field that asks for something else, such as `actors`, its `detail` selects the answer:

- RATES: the pods' average CPU usage over a recent period, and their memory usage.
- TOTALS: the node's counters, and the CPU time, memory and number of processes of each pod and container.
- COUNTERS: those, and also the cgroups' statistics and the usage of disks and the network.
- SUMMARY: the rates and all counters.
- EXPOSITION: the agent's metrics in Prometheus' text format.
- READINGS: each pod's usage since the previous such request. The masters store these as a usage history.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from orchestra.aio.actor_reports import actors_report
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.supervisor import ActorStatus
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.server.monitoring.metering import MeteredParts

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.server.monitoring.history_readings import HistoryMeter

log = get_logger("agent")

_PUSH_TIMEOUT_S: Final = 5.0

# Fills in the report and returns True, if the request is for an optional feature.
AskFeatures = Callable[[wire.Measure, wire.UsageReport], Awaitable[bool]]


class ReportedParts(MeteredParts, Protocol):
    network: NodeNetwork


class UsageReporter:
    def __init__(self, parts: ReportedParts, actors: Callable[[], Sequence[ActorStatus]]) -> None:
        self._parts = parts
        self._actors = actors
        self._history_meter: HistoryMeter | None = None
        # Their number needs no limit, because a master merges concurrent identical requests into one.
        self._tasks: set[asyncio.Task[None]] = set()

    def answer(self, request: wire.Measure, stub: "AgentsAsyncStub", ask_features: AskFeatures) -> None:
        """Starts a task that measures, and sends the result to the master in a separate PushUsage call."""
        spawn(self._answer(request, stub, ask_features), "usage", group=self._tasks)

    async def _answer(
        self, request: wire.Measure, stub: "AgentsAsyncStub", ask_features: AskFeatures
    ) -> None:
        parts = self._parts
        meter = parts.pod_meter
        try:
            report = wire.UsageReport(id=request.id)
            if request.actors:
                report.actors.CopyFrom(actors_report(f"node/{parts.context.settings.name}", self._actors()))
            elif request.forget_addresses:
                if not await self._forget_addresses(request.forget_addresses):
                    return
            elif request.sockets_of:
                from orchestra_agent.server.monitoring.listening_sockets import sockets_of

                report.sockets.extend(await sockets_of(parts.registry, request.sockets_of))
            elif request.HasField("deleted_pods"):
                if (archiver := parts.context.log_archiver()) is not None:
                    report.deleted_pods.extend(await archiver.find(request.deleted_pods))
            elif request.volumes:
                report.volumes.extend(await meter.volumes.usage_of(request.volumes))
            elif await ask_features(request, report):
                pass
            elif request.detail == metrics.EXPOSITION:
                from orchestra_agent.server.monitoring.prometheus import agent_metrics

                page = await agent_metrics(parts, with_usage=True)
                report.exposition = (await page.encode()).decode()
            elif request.detail == metrics.READINGS:
                from orchestra_agent.server.monitoring.history_readings import HistoryMeter

                read_pods = partial(meter.read, pods_only=True)
                self._history_meter = self._history_meter or HistoryMeter(read_pods, parts.registry)
                report.readings.extend(await self._history_meter.take())
            else:
                stats = await meter.node_stats(request.detail, with_disks=not request.without_disks)
                report.pods.extend(stats.pods)
                report.counters.extend(stats.counters)
            await stub.PushUsage(report, timeout=_PUSH_TIMEOUT_S)
        except (RuntimeFailure, CallError) as error:
            log.warning("cannot report the usage of pods", why=error)

    async def _forget_addresses(self, addresses: Sequence[str]) -> bool:
        try:
            await self._parts.network.pods.forget_addresses(addresses)
        except OSError as error:
            log.warning("cannot end the permissions of a pod that has ended", why=error)
            return False
        return True
