"""Asks agents for their pods' current usage, for the Metrics service."""

import asyncio
import secrets
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent

# An agent without a recent measurement takes one second to measure.
ANSWER_SECONDS: Final = 4.0


class UsageQueries:
    """Sends Measure to agents and matches the UsageReports that they push.

    One query at a time for each node.
    """

    def __init__(self) -> None:
        # By node: the query's id and its answer.
        self._queries: dict[str, tuple[str, asyncio.Future[agent.UsageReport]]] = {}

    async def ask(self, session: AgentSession) -> agent.UsageReport | None:
        """What the node's pods use; None if the agent does not answer within ANSWER_SECONDS.

        Joins a query to the same node that is under way.
        """
        node = session.node
        if node not in self._queries:
            id_ = secrets.token_hex(8)
            answer: asyncio.Future[agent.UsageReport] = asyncio.get_running_loop().create_future()
            self._queries[node] = id_, answer
            answer.add_done_callback(lambda _: self._queries.pop(node, None))
            session.outbox.send(agent.MasterMessage(measure=agent.Measure(id=id_)))
        _, answer = self._queries[node]
        done, _ = await asyncio.wait((answer,), timeout=ANSWER_SECONDS)
        if not done:
            answer.cancel()
            return None
        return None if answer.cancelled() else answer.result()

    def answered(self, report: agent.UsageReport) -> None:
        """An agent pushed a report; ignored when its query has timed out."""
        for id_, answer in list(self._queries.values()):
            if secrets.compare_digest(id_, report.id) and not answer.done():
                answer.set_result(report)

    def fail_node(self, node: str) -> None:
        """The node's agent has disconnected: ends its query."""
        if node in self._queries:
            self._queries[node][1].cancel()
