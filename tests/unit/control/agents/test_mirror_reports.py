"""An agent's reports on mirrored volumes reach the controllers, and end with the agent's session."""

import asyncio
import contextlib

from orchestra.pb import agent_v1_pb2 as wire
from tests.unit.control.agents.leaders import quiet, running


class ReportingAgent:
    """Sends its reports right after Register, as a reconnecting agent does, and then acknowledges all updates."""

    def __init__(self, hub):
        self.up = asyncio.Queue()
        self.up.put_nowait(wire.AgentMessage(register=wire.Register(name="n1", instance="1")))
        self.up.put_nowait(wire.AgentMessage(mirror_reports=b"first"))
        self._task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _requests(self):
        while True:
            yield await self.up.get()

    async def _run(self, hub):
        async with contextlib.aclosing(hub.Session(self._requests(), None)) as session:
            async for sent in session:
                if isinstance(sent, bytes):
                    sequence = wire.MasterMessage.FromString(sent).orders.sequence
                    self.up.put_nowait(wire.AgentMessage(applied=wire.Applied(sequence=sequence)))


async def test_reports_from_before_the_node_counts_as_connected_are_kept():
    async with running() as cluster:
        hub = await cluster.leader()
        reports = hub.liveness.mirror_reports
        agent = ReportingAgent(hub)
        cluster.agents.append(agent)
        await quiet()
        assert reports["n1"].encoded == b"first"
        agent.up.put_nowait(wire.AgentMessage(mirror_reports=b"second"))
        await quiet()
        assert reports["n1"].encoded == b"second"
        await agent.disconnect()
        await asyncio.sleep(10)
        assert not reports
