"""Asks all agents how long Services have been idle, for scale to zero.

Only a node knows the connections that pass through it, so the scale-to-zero controller needs an answer from
every node before it scales a workload down. A *survey* is one such round of queries and reports. It covers
the Services of many workloads at once. Services are named `NAMESPACE/NAME`, and workloads by their uid.

If a survey finds a workload idle, the controller marks the workload's endpoints as not ready, and requests a
second survey. It scales down only if that one confirms that no connection has arrived in between.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.network.service_use import ServiceUse, SurveyOutbox
from orchestra.features.scale_to_zero.plans import SurveyResult
from orchestra.pb import agent_v1_pb2 as agent

# The timeout of a survey in a small cluster.
SURVEY_TIMEOUT_SECONDS: Final = 8.0
# Once a survey has this many Services, the remaining workloads wait for the next survey.
SERVICES_MAX: Final = 200
# The pause between two surveys is this times the number of nodes. A survey sends one query to each node, so
# the controller sends at most 500 queries a second on average.
PAUSE_SECONDS_PER_NODE: Final = 0.002


@dataclass(slots=True)
class _Survey:
    id: int
    # The nodes that have not answered yet.
    waiting: set[str]
    # The nodes whose agents disconnected before they answered.
    lost: list[str] = field(default_factory=list)
    # By Service: the shortest idle time that a node has reported so far.
    idle_ms: dict[str, int] = field(default_factory=dict)
    # Set when `waiting` becomes empty.
    done: asyncio.Event = field(default_factory=asyncio.Event)


class IdleSurveys:
    """Queues the workloads' requests, and runs one survey at a time.

    `serving_nodes` are the nodes that are ready or whose agent is restarting. All of them must answer, and
    the caller keeps the set current. `on_result` is called with a workload's uid when its result is ready.
    """

    def __init__(
        self, service_use: ServiceUse, serving_nodes: Set[str], on_result: Callable[[str], None]
    ) -> None:
        self._service_use = service_use
        self._serving_nodes = serving_nodes
        self._on_result = on_result
        # The Services of each workload, by its uid: first those that wait for a survey, then those in the
        # current survey.
        self._queued: dict[str, Sequence[str]] = {}
        self._asked: dict[str, Sequence[str]] = {}
        self._results: dict[str, SurveyResult] = {}
        self._has_work = asyncio.Event()
        self._survey = _Survey(id=0, waiting=set())
        service_use.on_report = self._handle_report

    def request(self, uid: str, services: Sequence[str]) -> None:
        """Queues a workload's Services for a survey that starts after this call."""
        self.cancel(uid)
        self._queued[uid] = services
        self._has_work.set()

    def cancel(self, uid: str) -> None:
        """Drops a workload's request and its result."""
        for by_uid in (self._queued, self._asked, self._results):
            by_uid.pop(uid, None)

    def take_result(self, uid: str) -> SurveyResult | None:
        """Removes and returns a workload's result, or returns None if there is none yet."""
        return self._results.pop(uid, None)

    async def run(self) -> None:
        """Runs surveys until cancelled."""
        while True:
            await self._has_work.wait()
            services: dict[str, None] = {}
            while self._queued and len(services) < SERVICES_MAX:
                uid = next(iter(self._queued))
                self._asked[uid] = self._queued.pop(uid)
                services.update(dict.fromkeys(self._asked[uid]))
            if not self._queued:
                self._has_work.clear()
            if not services:
                continue
            outboxes = self._service_use.agent_outboxes()
            # `silent` are the nodes that give no answer. If there are any, the controller ignores the idle
            # time, and asks again later. So the survey is skipped if a node is not even connected.
            silent = sorted(self._serving_nodes - outboxes.keys())
            if not silent:
                silent = await self._run_survey(outboxes, list(services))
            asked, self._asked = self._asked, {}
            for uid, workload_services in asked.items():
                idle_ms = min(self._survey.idle_ms.get(each, 0) for each in workload_services)
                self._results[uid] = SurveyResult(idle_ns=idle_ms * NS_PER_MS, silent_nodes=silent)
                self._on_result(uid)
            await asyncio.sleep(len(outboxes) * PAUSE_SECONDS_PER_NODE)

    async def _run_survey(self, outboxes: Mapping[str, SurveyOutbox], services: Sequence[str]) -> list[str]:
        """Asks the agents, and returns the nodes that have not answered."""
        survey = self._survey = _Survey(self._survey.id + 1, set(outboxes))
        message = agent.MasterMessage(idle_query=agent.IdleQuery(id=survey.id, services=services))
        unsent = dict(outboxes)
        # In a large cluster, the leader delays changes of Services and endpoints by up to this long.
        update_delay_seconds = self._service_use.delay_ms() / 1000
        with suppress(TimeoutError):
            async with asyncio.timeout(SURVEY_TIMEOUT_SECONDS + update_delay_seconds):
                # `applied()` completes when the agent has applied all earlier changes, which may mark
                # endpoints as not ready. If the agent were asked sooner, a connection could still reach a pod
                # after the answer.
                waits = {
                    node: outbox.applied() async for node, outbox in iterate_time_sliced(outboxes.items())
                }
                async for node, applied in iterate_time_sliced(waits.items()):
                    await applied
                    unsent.pop(node).send(message)
                if survey.waiting:
                    await survey.done.wait()
        if unsent:
            # The first of these nodes did not apply the earlier changes in time. The nodes after it were
            # never asked, so they are not reported as silent.
            return [next(iter(unsent))]
        return sorted({*survey.waiting, *survey.lost})

    def _handle_report(self, node: str, report: agent.IdleReport | None) -> None:
        """Handles an agent's report. `report` is None if the agent has disconnected."""
        survey = self._survey
        if node not in survey.waiting or (report is not None and report.id != survey.id):
            return
        survey.waiting.remove(node)
        if report is None:
            survey.lost.append(node)
        else:
            for service in {each for services in self._asked.values() for each in services}:
                idle_ms = max(0, report.idle_ms.get(service, 0))
                survey.idle_ms[service] = min(idle_ms, survey.idle_ms.get(service, idle_ms))
        if not survey.waiting:
            survey.done.set()
