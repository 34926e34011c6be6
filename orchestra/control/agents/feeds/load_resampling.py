"""Measures all pods of a HorizontalPodAutoscaler over the same time window, when the usage of one pod jumps.

A *window* is the time over which the CPU usage is averaged. A node agent reports on its own initiative a pod
whose load has *risen* sharply, or that is *fresh* (measured for the first time). But suppose that all traffic
has moved from pod A to pod B. Then B's new value plus A's outdated one is twice the real load, and the
autoscaler would add needless pods. So such a report triggers a *resample*, which queries all pods of the
autoscaler, and stores the answers together. All load reports pass through this module. A *key* identifies an
autoscaler.
"""

import asyncio
import itertools
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.waiting import spawn, wait_until_set
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.pb import agent_v1_pb2 as agent

# How long a resample waits for answers. The pods of a slower node keep their older values until it answers.
ANSWER_SECONDS: Final = 0.5
# An agent answers a query from its latest sample, which may be this old. So the nodes that did not trigger a
# resample are asked for a window that is shorter by this time. For example, if the triggering report covers
# the last 2 s, they are asked for 1.5 s. Even if that window ended 0.5 s ago, it then begins no earlier than
# the report's, and so does not include traffic from before the move.
SAMPLE_AGE_MAX_MS: Final = 500
# The pause after a resample: a fixed part, and a part for each pod. Without it, a rollout of many pods would
# cause resamples all the time.
PAUSE_SECONDS: Final = 0.5
PAUSE_SECONDS_PER_POD: Final = 0.002


@dataclass(slots=True)
class _ResampleRequest:
    """A pending request to resample the pods of one autoscaler."""

    # The shortest window among the reports that have caused the request.
    window_ms: int
    # For each node whose report has caused the request: the uids of its pods whose load has risen.
    risen: dict[str, list[str]] = field(default_factory=dict)


@dataclass(slots=True)
class _Resample:
    """A resample in progress."""

    # The nodes that have yet to answer.
    awaited: set[str]
    # The answers received so far, by node.
    answers: dict[str, agent.LoadReport] = field(default_factory=dict)
    is_complete: asyncio.Event = field(default_factory=asyncio.Event)


class LoadResampler:
    """Passes the agents' reports on to PodLoads. It runs at most one resample at a time for an autoscaler."""

    def __init__(self, loads: PodLoads, sessions: SessionTable) -> None:
        self._loads = loads
        self._sessions = sessions
        # Both by the autoscaler's key.
        self._requests: dict[Hashable, _ResampleRequest] = {}
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}
        # The resamples in progress, by the id of their LoadQuery.
        self._in_progress: dict[int, _Resample] = {}
        self._ids = itertools.count(1)

    def stop(self) -> None:
        """Cancels all resamples."""
        for task in self._tasks.values():
            task.cancel()

    def record_report(self, node: str, report: agent.LoadReport) -> None:
        """Stores a report's values, except those of risen and fresh pods, for which it requests a resample.

        A report that a resample is waiting for is stored later, together with that resample's other answers.
        """
        # A report that answers a LoadQuery has the `id` of that query.
        resample = self._in_progress.get(report.id)
        if resample is not None and node in resample.awaited:
            resample.awaited.remove(node)
            resample.answers[node] = report
            if not resample.awaited:
                resample.is_complete.set()
            return
        risen = set(report.risen)
        if triggers := risen.union(report.fresh):
            for pod in report.pods:
                if pod.uid not in triggers:
                    continue
                for key in self._loads.followers(node, pod.uid):
                    risen_on_node = self._request_resample(key, pod.window_ms).risen.setdefault(node, [])
                    if pod.uid in risen:
                        risen_on_node.append(pod.uid)
            report = agent.LoadReport(pods=[pod for pod in report.pods if pod.uid not in triggers])
        self._loads.record_report(node, report)

    def _request_resample(self, key: Hashable, window_ms: int) -> _ResampleRequest:
        request = self._requests.setdefault(key, _ResampleRequest(window_ms))
        request.window_ms = min(request.window_ms, window_ms)
        if key not in self._tasks:
            self._tasks[key] = spawn(self._serve(key), "resample")
        return request

    async def _serve(self, key: Hashable) -> None:
        try:
            while (request := self._requests.pop(key, None)) is not None:
                pods = self._loads.pods_of(key)
                await self._resample(pods, request)
                await asyncio.sleep(PAUSE_SECONDS + PAUSE_SECONDS_PER_POD * sum(map(len, pods.values())))
        finally:
            del self._tasks[key]

    async def _resample(self, pods: dict[str, list[str]], request: _ResampleRequest) -> None:
        """Queries the pods, which are given as uids by node, and stores the answers that arrive in time."""
        id_ = next(self._ids)
        resample = _Resample(set())
        asked = {node: session for node in pods if (session := self._sessions.get(node)) is not None}
        for node, session in asked.items():
            window_ms = request.window_ms - (0 if node in request.risen else SAMPLE_AGE_MAX_MS)
            query = agent.LoadQuery(id=id_, uids=pods[node], window_ms=window_ms)
            session.outbox.send(agent.MasterMessage(load_query=query))
            resample.awaited.add(node)
        self._in_progress[id_] = resample
        await wait_until_set(resample.is_complete, ANSWER_SECONDS)
        del self._in_progress[id_]
        # All answers are stored in one event loop iteration, so that no autoscaler sees only some of them.
        for node, answer in resample.answers.items():
            # An answer is dropped if its agent has disconnected or reconnected since the query.
            if self._sessions.get(node) is asked[node]:
                # `PodLoads` wakes an autoscaler at once if a report lists one of its pods in `risen`. That
                # list was withheld from `PodLoads` when the triggering report arrived, so add it here.
                answer.risen[:] = request.risen.get(node, ())
                self._loads.record_report(node, answer)
