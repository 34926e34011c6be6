"""Tells each agent which of its pods autoscalers follow, and asks for their loads at a steady pace."""

import asyncio
from typing import Final

from orchestra.control.agents.feeds.load_resampling import Recounts
from orchestra.control.agents.requests.usage import UsageQueries
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import Sessions
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.pb import agent_v1_pb2 as agent

# Changes within this time share one list, because a workload grows by many pods at once.
GATHER_SECONDS: Final = 0.1
# It is the pace of metrics-server.
POLL_SECONDS: Final = 15
# All nodes are asked together, so that their windows match. Their answers get this time each.
NODE_SECONDS: Final = 0.001
# The first window of an agent of 0.4.0, which knows only Measure.
FIRST_POLL_SECONDS: Final = 5


class LoadFeed:
    """Connects PodLoads with the agents' sessions. Bound: one task for each session."""

    def __init__(self, loads: PodLoads, sessions: Sessions, queries: UsageQueries) -> None:
        self._loads = loads
        self._sessions = sessions
        self._queries = queries
        # By node: the task that is about to send its list, or that polls it.
        self._tasks: dict[str, asyncio.Task[None]] = {}
        # The sessions that have been sent a list with pods, and the task that asks them.
        self._following: dict[str, AgentSession] = {}
        self._pace: asyncio.Task[None] | None = None
        self._recounts = Recounts(loads, sessions)
        loads.on_followed = self._changed

    def stop(self) -> None:
        """Ends all tasks."""
        self._recounts.stop()
        for task in filter(None, (self._pace, *self._tasks.values())):
            task.cancel()

    def session_opened(self, node: str) -> None:
        """Tells an agent of its followed pods, if it has any."""
        if self._loads.followed_on(node):
            self._changed(node)

    def session_closed(self, node: str) -> None:
        """Forgets what a node's agent has reported."""
        self._loads.forget(node)
        self._following.pop(node, None)
        if (task := self._tasks.pop(node, None)) is not None:
            task.cancel()

    def record_report(self, node: str, report: agent.LoadReport) -> None:
        """Passes on what a node's agent reports."""
        self._recounts.take(node, report)

    def _changed(self, node: str) -> None:
        session = self._sessions.get(node)
        task = self._tasks.get(node)
        if session is not None and (task is None or task.done()):
            work = self._send(session) if session.follows_loads else self._poll(session)
            self._tasks[node] = asyncio.get_running_loop().create_task(work, name=f"loads/{node}")

    async def _send(self, session: AgentSession) -> None:
        await asyncio.sleep(GATHER_SECONDS)
        uids = sorted(self._loads.followed_on(session.node))
        session.outbox.send(agent.MasterMessage(follow_loads=agent.FollowLoads(uids=uids)))
        if not uids:
            self._following.pop(session.node, None)
            return
        self._following[session.node] = session
        if self._pace is None or self._pace.done():
            self._pace = asyncio.get_running_loop().create_task(self._ask_steadily(), name="loads")

    async def _ask_steadily(self) -> None:
        loop = asyncio.get_running_loop()
        query = agent.MasterMessage(load_query=agent.LoadQuery())
        began = loop.time()
        while self._following:
            await asyncio.sleep(began + POLL_SECONDS - loop.time())
            began = loop.time()
            for number, session in enumerate(list(self._following.values())):
                await asyncio.sleep(began + number * NODE_SECONDS - loop.time())
                session.outbox.send(query)

    async def _poll(self, session: AgentSession) -> None:
        """Asks an agent of 0.4.0 for its usage while it has followed pods.

        It answers with the mean since it was last asked. That is right only for containers that were in its
        last answer too.
        """
        known: dict[str, list[str]] = {}
        pause_s = 0
        while self._loads.followed_on(session.node):
            answer = await self._queries.ask(session)
            if answer is not None:
                pods = {pod.uid: pod for pod in answer.pods}
                before, known = known, {uid: [c.name for c in pod.containers] for uid, pod in pods.items()}
                report = agent.LoadReport()
                for uid in sorted(self._loads.followed_on(session.node)):
                    usage = report.pods.add(uid=uid, window_ms=pause_s * 1000)
                    if uid in known and known[uid] == before.get(uid):
                        usage.containers.extend(pods[uid].containers)
                self._loads.record_report(session.node, report)
            pause_s = POLL_SECONDS if pause_s else FIRST_POLL_SECONDS
            await asyncio.sleep(pause_s)
