"""Asks agents for their pods' current usage, for the Metrics service, and for their pods' sockets."""

import asyncio
import secrets
from collections.abc import Collection
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import metrics_v1_pb2 as metrics

# An agent without a recent measurement takes one second to measure.
ANSWER_SECONDS: Final = 4.0


class UsageQueries:
    """Sends Measure to agents and matches the UsageReports that they push.

    One query at a time for each node and question.
    """

    def __init__(self) -> None:
        # By node, and then by the encoded Measure without its id: the query's id and its answer.
        self._queries: dict[str, dict[bytes, tuple[str, asyncio.Future[agent.UsageReport]]]] = {}

    async def ask(
        self, session: AgentSession, detail: metrics.Detail.ValueType = metrics.RATES
    ) -> agent.UsageReport | None:
        """What the node's pods use; None if the agent does not answer within ANSWER_SECONDS.

        Joins a query to the same node that is under way.
        """
        return await self._ask(session, agent.Measure(detail=detail))

    async def ask_sockets(self, session: AgentSession, uids: Collection[str]) -> agent.UsageReport | None:
        """The sockets on which some pods of the node listen; None if the agent does not answer in time."""
        # An older agent answers with the detail, and TOTALS costs it least.
        return await self._ask(session, agent.Measure(detail=metrics.TOTALS, sockets_of=sorted(uids)))

    async def _ask(self, session: AgentSession, measure: agent.Measure) -> agent.UsageReport | None:
        node = session.node
        key = measure.SerializeToString()
        queries = self._queries.setdefault(node, {})
        if key not in queries:
            measure.id = secrets.token_hex(8)
            answer: asyncio.Future[agent.UsageReport] = asyncio.get_running_loop().create_future()
            queries[key] = measure.id, answer
            answer.add_done_callback(lambda _: self._forget(node, key))
            session.outbox.send(agent.MasterMessage(measure=measure))
        _, answer = queries[key]
        done, _ = await asyncio.wait((answer,), timeout=ANSWER_SECONDS)
        if not done:
            answer.cancel()
            return None
        return None if answer.cancelled() else answer.result()

    def _forget(self, node: str, key: bytes) -> None:
        del self._queries[node][key]
        if not self._queries[node]:
            del self._queries[node]

    def answered(self, report: agent.UsageReport) -> None:
        """An agent pushed a report; ignored when its query has timed out."""
        for queries in self._queries.values():
            for id_, answer in queries.values():
                if secrets.compare_digest(id_, report.id) and not answer.done():
                    answer.set_result(report)

    def fail_node(self, node: str) -> None:
        """The node's agent has disconnected: ends its queries."""
        for _, answer in self._queries.get(node, {}).values():
            answer.cancel()
