"""Asks agents for their pods' current usage, for the Metrics service."""

import asyncio
import secrets
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import metrics_v1_pb2 as metrics

# An agent without a recent measurement takes one second to measure.
ANSWER_SECONDS: Final = 4.0


class UsageQueries:
    """Sends Measure to agents and matches the UsageReports that they push.

    One query at a time for each node and detail.
    """

    def __init__(self) -> None:
        # By node and detail: the query's id and its answer.
        self._queries: dict[tuple[str, int], tuple[str, asyncio.Future[agent.UsageReport]]] = {}

    async def ask(
        self, session: AgentSession, detail: metrics.Detail.ValueType = metrics.RATES
    ) -> agent.UsageReport | None:
        """What the node's pods use; None if the agent does not answer within ANSWER_SECONDS.

        Joins a query to the same node that is under way.
        """
        key = session.node, detail
        if key not in self._queries:
            id_ = secrets.token_hex(8)
            answer: asyncio.Future[agent.UsageReport] = asyncio.get_running_loop().create_future()
            self._queries[key] = id_, answer
            answer.add_done_callback(lambda _: self._queries.pop(key, None))
            session.outbox.send(agent.MasterMessage(measure=agent.Measure(id=id_, detail=detail)))
        _, answer = self._queries[key]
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
        """The node's agent has disconnected: ends its queries."""
        for detail in metrics.Detail.values():
            if (node, detail) in self._queries:
                self._queries[node, detail][1].cancel()
