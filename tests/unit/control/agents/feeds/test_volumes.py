"""The secret of a mirrored volume's link, in the agents' sessions."""

import asyncio
import contextlib

from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes.drbd import LINK_SECRET, LINKING, Mirror, write_mirror
from orchestra.pb import agent_v1_pb2 as wire
from tests.mirrored_volumes import mirrored_volume
from tests.unit.control.agents.leaders import quiet, running


class VolumeAgent:
    """Records the secret in each update of a volume, or None for an update without one."""

    def __init__(self, hub, name):
        self.secrets = []
        self._name = name
        self._task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _requests(self):
        yield wire.AgentMessage(register=wire.Register(name=self._name, instance="1"))
        await asyncio.Event().wait()

    async def _run(self, hub):
        async with contextlib.aclosing(hub.Session(self._requests(), None)) as session:
            async for sent in session:
                if isinstance(sent, bytes):
                    self.secrets += [
                        order.object.persistent_volume.metadata.annotations.get(LINK_SECRET)
                        for order in wire.MasterMessage.FromString(sent).orders.orders
                        if order.object.HasField("persistent_volume")
                    ]


def open_link(volume, link):
    """Node a is the primary and b the peer. Node c still has an old copy, so it gets the volume too."""
    endpoints = {"a": "192.0.2.1:7100", "b": "192.0.2.2:7100"}
    write_mirror(volume, Mirror(state=LINKING, link=link, peer="b", endpoints=endpoints, former_peers=["c"]))


async def test_only_the_two_nodes_get_the_secret_of_each_link_and_it_is_not_stored():
    async with running() as cluster:
        volume = mirrored_volume()
        open_link(volume, 1)
        await cluster.objects.create(volume)
        hub = await cluster.leader()
        primary, peer, former_peer = agents = [VolumeAgent(hub, name) for name in "abc"]
        cluster.agents += agents
        await quiet()
        await cluster.objects.mutate(PERSISTENT_VOLUME, "", "pvc-1", lambda live: open_link(live, 2))
        await quiet()
        first, second = primary.secrets
        assert None not in (first, second)
        assert first != second
        assert peer.secrets == [first, second]
        assert former_peer.secrets == [None, None]
        stored = await cluster.objects.get(PERSISTENT_VOLUME, "", "pvc-1")
        assert LINK_SECRET not in stored.metadata.annotations
