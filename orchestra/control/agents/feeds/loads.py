"""Collects the CPU and memory usage ("load") of autoscaled pods from their agents.

A HorizontalPodAutoscaler *follows* the pods whose usage it needs, by registering them in `PodLoads`.
`LoadFeed` sends each agent the list of followed pods on its node, queries their loads periodically, and
stores the reports in `PodLoads`.
"""

import asyncio
from typing import Final

from orchestra.aio.waiting import spawn, spawn_restarting
from orchestra.control.agents.feeds.load_resampling import LoadResampler
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.pb import agent_v1_pb2 as agent

# Changes of a node's followed pods within this time are sent as one list, since pods often start in bulk.
GATHER_SECONDS: Final = 0.1
# The interval between queries, which is that of Kubernetes' metrics-server.
POLL_SECONDS: Final = 15
# The pause between the queries to two nodes. It is short, so that all pods are measured at about one time.
PAUSE_BETWEEN_NODES_SECONDS: Final = 0.001


class LoadFeed:
    """Connects PodLoads with the agents' sessions. It runs at most one task for each session."""

    def __init__(self, loads: PodLoads, sessions: SessionTable) -> None:
        self._loads = loads
        self._sessions = sessions
        # By node: the task that is about to send its list of followed pods.
        self._tasks: dict[str, asyncio.Task[None]] = {}
        # By node: the sessions whose last list of followed pods was not empty.
        self._following: dict[str, AgentSession] = {}
        # The task that queries these sessions periodically.
        self._query_task: asyncio.Task[None] | None = None
        self._resampler = LoadResampler(loads, sessions)
        loads.on_followed = self._changed

    def stop(self) -> None:
        """Ends all tasks."""
        self._resampler.stop()
        for task in filter(None, (self._query_task, *self._tasks.values())):
            task.cancel()

    def session_opened(self, node: str) -> None:
        """Sends a newly connected agent the list of its followed pods, if it has any."""
        if self._loads.followed_on(node):
            self._changed(node)

    def session_closed(self, node: str) -> None:
        """Forgets what a node's agent has reported."""
        self._loads.forget(node)
        self._following.pop(node, None)
        if (task := self._tasks.pop(node, None)) is not None:
            task.cancel()

    def record_report(self, node: str, report: agent.LoadReport) -> None:
        self._resampler.record_report(node, report)

    def _changed(self, node: str) -> None:
        session = self._sessions.get(node)
        task = self._tasks.get(node)
        if session is not None and (task is None or task.done()):
            self._tasks[node] = spawn(self._send(session), f"loads/{node}")

    async def _send(self, session: AgentSession) -> None:
        await asyncio.sleep(GATHER_SECONDS)
        uids = sorted(self._loads.followed_on(session.node))
        session.outbox.send(agent.MasterMessage(follow_loads=agent.FollowLoads(uids=uids)))
        if not uids:
            self._following.pop(session.node, None)
            return
        self._following[session.node] = session
        if self._query_task is None or self._query_task.done():
            self._query_task = spawn_restarting(self._query_periodically, "loads")

    async def _query_periodically(self) -> None:
        loop = asyncio.get_running_loop()
        query = agent.MasterMessage(load_query=agent.LoadQuery())
        began = loop.time()
        while self._following:
            await asyncio.sleep(began + POLL_SECONDS - loop.time())
            began = loop.time()
            for number, session in enumerate(list(self._following.values())):
                await asyncio.sleep(began + number * PAUSE_BETWEEN_NODES_SECONDS - loop.time())
                session.outbox.send(query)
