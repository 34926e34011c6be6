"""Asks all nodes for how long Services have been unused. One survey serves many workloads."""

import asyncio
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import field
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_MS
from orchestra.control.controllers.scale_to_zero.plans import Answer
from orchestra.control.controllers.scale_to_zero.service_use import Line, ServiceUse
from orchestra.pb import agent_v1_pb2 as agent

ANSWER_SECONDS: Final = 8.0
# A survey takes no further workload once it has this many Services.
SERVICES_MAX: Final = 200
# The pause after a survey, for each node. It holds the leader's cost to some hundred messages a second.
PAUSE_SECONDS_EACH: Final = 0.002


@dataclass(slots=True)
class _Survey:
    id: int
    # The nodes that have yet to answer, and those whose sessions have ended first.
    waiting: set[str]
    lost: list[str] = field(default_factory=list)
    # By Service: the least of the answers so far.
    idle_ms: dict[str, int] = field(default_factory=dict)
    done: asyncio.Event = field(default_factory=asyncio.Event)


class Surveys:
    """Runs one survey at a time. serving_nodes: those that must answer. answered: is called with a uid."""

    def __init__(self, use: ServiceUse, serving_nodes: Set[str], answered: Callable[[str], None]) -> None:
        self._use = use
        self._serving_nodes = serving_nodes
        self._answered = answered
        # By a workload's uid: the Services of the questions that wait and that are being asked.
        self._queued: dict[str, Sequence[str]] = {}
        self._asked: dict[str, Sequence[str]] = {}
        self._answers: dict[str, Answer] = {}
        self._has_work = asyncio.Event()
        self._survey = _Survey(0, set())
        use.on_report = self._reported

    def ask(self, uid: str, services: Sequence[str]) -> None:
        """Has a workload's Services asked about in a survey that has not yet begun."""
        self.cancel(uid)
        self._queued[uid] = services
        self._has_work.set()

    def cancel(self, uid: str) -> None:
        """Drops a workload's question, and its answer."""
        for held in (self._queued, self._asked, self._answers):
            held.pop(uid, None)

    def take(self, uid: str) -> Answer | None:
        """Returns the answer to a workload's question once, if it has come."""
        return self._answers.pop(uid, None)

    async def run(self) -> None:
        """Works until it is cancelled."""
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
            lines = self._use.lines()
            silent = sorted(self._serving_nodes - lines.keys()) or await self._survey_of(
                lines, list(services)
            )
            asked, self._asked = self._asked, {}
            for uid, its in asked.items():
                idle_ms = min(self._survey.idle_ms.get(each, 0) for each in its)
                self._answers[uid] = Answer(idle_ms * NS_PER_MS, silent)
                self._answered(uid)
            await asyncio.sleep(len(lines) * PAUSE_SECONDS_EACH)

    async def _survey_of(self, lines: Mapping[str, Line], services: Sequence[str]) -> list[str]:
        """Asks the agents, and returns the nodes that have not answered."""
        survey = self._survey = _Survey(self._survey.id + 1, set(lines))
        message = agent.MasterMessage(idle_query=agent.IdleQuery(id=survey.id, services=services))
        unsent = dict(lines)
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS + self._use.delay_ms() / 1000):
                # An answer must cover the last connection that a withdrawn endpoint has got.
                waits = {node: line.applied() async for node, line in iterate_time_sliced(lines.items())}
                async for node, applied in iterate_time_sliced(waits.items()):
                    await applied
                    unsent.pop(node).send(message)
                if survey.waiting:
                    await survey.done.wait()
        # The nodes behind one that does not apply its orders were not asked.
        return list(unsent)[:1] or sorted({*survey.waiting, *survey.lost})

    def _reported(self, node: str, report: agent.IdleReport | None) -> None:
        survey = self._survey
        if node not in survey.waiting or (report is not None and report.id != survey.id):
            return
        survey.waiting.remove(node)
        if report is None:
            survey.lost.append(node)
        else:
            for service in {each for its in self._asked.values() for each in its}:
                idle_ms = max(0, report.idle_ms.get(service, 0))
                survey.idle_ms[service] = min(idle_ms, survey.idle_ms.get(service, idle_ms))
        if not survey.waiting:
            survey.done.set()
