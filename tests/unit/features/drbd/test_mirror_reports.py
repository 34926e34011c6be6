"""An agent's reports on mirrored volumes reach the controllers and the Backups service, while its session lasts."""

import asyncio
import contextlib

import pytest

from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import Unavailable
from orchestra.features.backups.api.service import BackupsService
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb.backups_v1_pb2 import HasVolumeRequest
from orchestra.pb.mirrors_v1_pb2 import MirrorReport, MirrorReports
from tests.mirrored_volumes import RESYNCING, mirrored_volume
from tests.unit.control.agents.leaders import quiet, running


class ReportingAgent:
    """Sends its reports right after Register, as a reconnecting agent does, and then acknowledges all updates."""

    def __init__(self, hub, name="n1", reports=b"first"):
        self.up = asyncio.Queue()
        self.up.put_nowait(wire.AgentMessage(register=wire.Register(name=name, instance="1")))
        self.up.put_nowait(wire.AgentMessage(mirror_reports=reports))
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


@pytest.mark.parametrize(
    ("why_degraded", "report", "is_kept"),
    [
        pytest.param("", MirrorReport(serial=1, used_link=7, is_consistent=True), True, id="intact"),
        pytest.param("", MirrorReport(serial=1), False, id="wiped"),
        pytest.param(
            RESYNCING, MirrorReport(serial=1, used_link=7, is_consistent=True), False, id="outdated"
        ),
    ],
)
async def test_a_volume_whose_primary_is_gone_counts_as_lost_only_without_a_current_second_copy(
    why_degraded, report, is_kept
):
    async with running() as cluster:
        hub = await cluster.leader()
        agents = AgentsService("m1", lambda: None)
        agents.open(hub)
        service = BackupsService(cluster.objects, agents, Forwarding("m1", lambda: None), None)
        volume = await cluster.objects.create(mirrored_volume(why_degraded))

        async def has_data():
            await quiet()
            return (await service.HasVolume(HasVolumeRequest(volume="pvc-1"), None)).has_data

        assert not await has_data()
        peer = ReportingAgent(hub, "b", b"")
        cluster.agents.append(peer)
        with pytest.raises(Unavailable, match='"b" has not reported'):
            await has_data()
        reports = MirrorReports(volumes={volume.metadata.uid: report})
        late = wire.AgentMessage(mirror_reports=reports.SerializeToString())
        asyncio.get_running_loop().call_later(5, peer.up.put_nowait, late)
        assert await has_data() == is_kept
        await peer.disconnect()
        with pytest.raises(Unavailable, match='"b" is not connected'):
            await has_data()
