"""Measures all pods of an autoscaler over one window, when one of them rises or has its first measurement.

Load moves between pods. A new value of one pod beside older values of the others would count the moved load
twice, and the autoscaler would add pods that nothing needs.
"""

import asyncio
import contextlib
import itertools
from collections.abc import Hashable
from dataclasses import field
from typing import Final

from orchestra.base.records import dataclass
from orchestra.control.agents.sessions import Sessions
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.pb import agent_v1_pb2 as agent

# The pods of a node that answers later keep their older values until its answer comes.
ANSWER_SECONDS: Final = 0.5
# An agent answers from its last sample, which may be so old. A window that is shorter by this time thus
# begins no earlier than that of the pod that has risen.
SAMPLE_MS: Final = 500
# The pause after a recount, and its part for each pod. A rollout of many pods asks for one all the time.
PAUSE_SECONDS: Final = 0.5
PAUSE_SECONDS_EACH: Final = 0.002


@dataclass(slots=True)
class _Wish:
    """Why the pods of an autoscaler are to be measured."""

    window_ms: int
    # The nodes that have asked for it, each with its pods that have risen.
    risen: dict[str, list[str]] = field(default_factory=dict)


@dataclass(slots=True)
class _Recount:
    awaited: set[str]
    answers: dict[str, agent.LoadReport] = field(default_factory=dict)
    is_complete: asyncio.Event = field(default_factory=asyncio.Event)


class Recounts:
    """Passes the agents' reports on to PodLoads. Bound: one recount at a time for each autoscaler."""

    def __init__(self, loads: PodLoads, sessions: Sessions) -> None:
        self._loads = loads
        self._sessions = sessions
        self._wishes: dict[Hashable, _Wish] = {}
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}
        # By the id of their LoadQuery.
        self._open: dict[int, _Recount] = {}
        self._ids = itertools.count(1)

    def stop(self) -> None:
        """Ends all recounts."""
        for task in self._tasks.values():
            task.cancel()

    def take(self, node: str, report: agent.LoadReport) -> None:
        """Takes what a node's agent reports."""
        recount = self._open.get(report.id)
        if recount is not None and node in recount.awaited:
            recount.awaited.remove(node)
            recount.answers[node] = report
            if not recount.awaited:
                recount.is_complete.set()
            return
        risen = set(report.risen)
        if news := risen.union(report.fresh):
            for pod in report.pods:
                for key in self._loads.followers(node, pod.uid) if pod.uid in news else ():
                    wish = self._wish(key, pod.window_ms)
                    wish.risen.setdefault(node, []).extend([pod.uid] * (pod.uid in risen))
            report = agent.LoadReport(pods=[pod for pod in report.pods if pod.uid not in news])
        self._loads.record_report(node, report)

    def _wish(self, key: Hashable, window_ms: int) -> _Wish:
        wish = self._wishes.setdefault(key, _Wish(window_ms))
        wish.window_ms = min(wish.window_ms, window_ms)
        if key not in self._tasks:
            self._tasks[key] = asyncio.get_running_loop().create_task(self._serve(key), name="recount")
        return wish

    async def _serve(self, key: Hashable) -> None:
        try:
            while (wish := self._wishes.pop(key, None)) is not None:
                pods = self._loads.pods_of(key)
                await self._recount(pods, wish)
                await asyncio.sleep(PAUSE_SECONDS + PAUSE_SECONDS_EACH * sum(map(len, pods.values())))
        finally:
            del self._tasks[key]

    async def _recount(self, pods: dict[str, list[str]], wish: _Wish) -> None:
        id_ = next(self._ids)
        recount = _Recount(set())
        asked = {node: each for node in pods if (each := self._sessions.get(node)) and each.follows_loads}
        for node, session in asked.items():
            window_ms = wish.window_ms - (0 if node in wish.risen else SAMPLE_MS)
            query = agent.LoadQuery(id=id_, uids=pods[node], window_ms=window_ms)
            session.outbox.send(agent.MasterMessage(load_query=query))
            recount.awaited.add(node)
        self._open[id_] = recount
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                await recount.is_complete.wait()
        del self._open[id_]
        # In one turn of the event loop, so that no autoscaler sees a part of it.
        for node, answer in recount.answers.items():
            if self._sessions.get(node) is asked[node]:
                answer.risen[:] = wish.risen.get(node, ())
                self._loads.record_report(node, answer)
