"""Asks the agents on which TCP ports their pods listen, and caches the answers.

A container's `ports` are only a declaration: a server may listen on a port that is not declared, or fail to
listen on one that is. So the check of a targetPort relies on the sockets in the pod's network namespace.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import spawn
from orchestra.base.clock import Clock
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent

# One refresh asks at most this many nodes, beginning with those that were asked longest ago.
NODES_MAX: Final = 128


class PodId(NamedTuple):
    node: str
    uid: str


class PodSockets(NamedTuple):
    """The listening sockets of a pod at one time."""

    # When the agent was asked, in Unix time.
    time_ns: int
    sockets: Sequence[agent.ListeningSocket]
    # True if the pod has no network namespace of its own. `sockets` then has all the sockets of its node.
    is_shared: bool


class SocketCache:
    """The latest answer for each pod."""

    def __init__(self, hub: AgentHub, clock: Clock) -> None:
        self._hub = hub
        self._clock = clock
        self._sockets: dict[PodId, PodSockets] = {}
        # When each pod was last queried, by the event loop's clock.
        self._queried_at: dict[PodId, float] = {}
        # The running queries. They continue after `refresh` has stopped waiting, until their own timeout.
        self._queries: set[asyncio.Task[None]] = set()

    def get(self, pod: PodId) -> PodSockets | None:
        """Returns a pod's sockets, or None if its agent has not reported them."""
        return self._sockets.get(pod)

    async def keep_only(self, pods: Collection[PodId]) -> None:
        """Forgets all other pods."""
        for pod in tuple(self._queried_at):
            await yield_if_due(for_response=True)
            if pod not in pods:
                del self._queried_at[pod]
                self._sockets.pop(pod, None)

    async def refresh(self, pods: Iterable[PodId], max_age_seconds: float, wait_seconds: float) -> None:
        """Queries the pods last queried `max_age_seconds` or longer ago. Waits up to `wait_seconds`."""
        now = asyncio.get_running_loop().time()
        outdated: defaultdict[str, list[PodId]] = defaultdict(list)
        oldest: dict[str, float] = {}
        for pod in pods:
            await yield_if_due(for_response=True)
            asked = self._queried_at.get(pod, -float("inf"))
            if asked + max_age_seconds <= now and self._hub.session(pod.node) is not None:
                outdated[pod.node].append(pod)
                oldest[pod.node] = min(asked, oldest.get(pod.node, now))
        started = []
        for node in sorted(oldest, key=oldest.__getitem__)[:NODES_MAX]:
            await yield_if_due(for_response=True)
            if (session := self._hub.session(node)) is not None:
                self._queried_at.update(dict.fromkeys(outdated[node], now))
                query = spawn(self._ask(session, outdated[node]), "sockets", group=self._queries)
                started.append(query)
        if started:
            await asyncio.wait(started, timeout=wait_seconds)

    async def _ask(self, session: AgentSession, pods: Sequence[PodId]) -> None:
        time_ns = self._clock.wall_ns()
        # The report is None if the agent does not answer in time.
        report = await self._hub.usage_queries.ask_sockets(session, [pod.uid for pod in pods])
        answers = {} if report is None else {each.uid: each for each in report.sockets}
        for pod in pods:
            answer = answers.get(pod.uid)
            # `keep_only` may have removed the pod meanwhile.
            if answer is not None and pod in self._queried_at:
                self._sockets[pod] = PodSockets(time_ns, answer.listening, answer.is_shared)
            elif report is not None:
                self._sockets.pop(pod, None)
