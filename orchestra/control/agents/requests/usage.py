"""Asks agents on demand for their pods' resource usage and listening sockets, and their volumes' usage.

The leader sends a Measure message in the agent's session. The agent answers with a UsageReport in a separate
call, PushUsage. A query's `detail` selects what is measured: RATES for the pods' current usage, or TOTALS for
the CPU time that they have used so far and their memory.
"""

import asyncio
import secrets
from collections.abc import Collection
from typing import Final

from orchestra.control.agents.session import AgentSession
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import metrics_v1_pb2 as metrics

# The timeout of a query. An answer with RATES may take a second, as the agent needs two samples for a rate.
ANSWER_SECONDS: Final = 4.0


class UsageQueries:
    """Sends Measure queries to agents, and matches their UsageReports to the queries.

    Concurrent identical queries to one node share one message and one answer.
    """

    def __init__(self) -> None:
        # By node, and then by the encoded Measure without its id: the query's id and its answer.
        self._queries: dict[str, dict[bytes, tuple[str, asyncio.Future[agent.UsageReport]]]] = {}

    async def ask(
        self, session: AgentSession, detail: metrics.Detail.ValueType = metrics.RATES
    ) -> agent.UsageReport | None:
        """Returns the usage of a node's pods, or None if the agent does not answer within ANSWER_SECONDS."""
        return await self._ask(session, agent.Measure(detail=detail))

    async def ask_counters(self, session: AgentSession) -> agent.UsageReport | None:
        """Returns the counters of CPU, memory and the network, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(detail=metrics.COUNTERS, without_disks=True))

    async def ask_vpn(self, session: AgentSession) -> agent.UsageReport | None:
        """Returns the node's state as the VPN's gateway, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(vpn=True))

    async def ask_probe(self, session: AgentSession, query: agent.ProbeQuery) -> agent.UsageReport | None:
        """Starts or reads a traffic probe. Returns None if the agent answers too late."""
        return await self._ask(session, agent.Measure(probe=query))

    async def ask_sockets(self, session: AgentSession, uids: Collection[str]) -> agent.UsageReport | None:
        """Returns the sockets on which the given pods listen, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(sockets_of=sorted(uids)))

    async def ask_volumes(self, session: AgentSession, names: Collection[str]) -> agent.UsageReport | None:
        """Returns the disk usage of the named PersistentVolumes, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(volumes=sorted(names)))

    async def ask_routes(self, session: AgentSession, query: agent.RouteQuery) -> agent.UsageReport | None:
        """Returns what the node's ingress proxy has served, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(routes=query))

    async def ask_mesh(self, session: AgentSession) -> agent.UsageReport | None:
        """Returns the node's paths through the mesh between sites, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(mesh=True))

    async def ask_actors(self, session: AgentSession) -> agent.UsageReport | None:
        """Returns the agent's supervision tree, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(actors=True))

    async def ask_deleted_pods(
        self, session: AgentSession, query: agent.DeletedPodsQuery
    ) -> agent.UsageReport | None:
        """Returns the deleted pods whose logs the node keeps, or None if the agent answers too late."""
        return await self._ask(session, agent.Measure(deleted_pods=query))

    async def ask_to_forget(self, session: AgentSession, addresses: Collection[str]) -> bool:
        """Returns whether the node has confirmed that nothing in its kernel is left of the addresses' pod."""
        return await self._ask(session, agent.Measure(forget_addresses=addresses)) is not None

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
        """Completes the query that a report answers. A report for a query that has timed out is ignored."""
        for queries in self._queries.values():
            for id_, answer in queries.values():
                if secrets.compare_digest(id_, report.id) and not answer.done():
                    answer.set_result(report)

    def fail_node(self, node: str) -> None:
        """Ends the queries to a node whose agent has disconnected."""
        for _, answer in self._queries.get(node, {}).values():
            answer.cancel()
