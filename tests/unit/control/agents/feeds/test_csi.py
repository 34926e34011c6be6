"""CSIDrivers, VolumeAttachments and volumes in use in an agent's session."""

import asyncio
import contextlib

from orchestra.objects.kinds import CSI_DRIVER, NODE, VOLUME_ATTACHMENT
from orchestra.objects.volumes import csi
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage
from tests.unit.control.agents.leaders import quiet, running

DISK = csi.unique_name("disk.example.com", "vol-1")


class CsiAgent:
    """Records the updates about CSI in the order of their arrival."""

    def __init__(self, hub, name="n1", in_use=()):
        self.updates = []
        self._up = asyncio.Queue()
        volumes = wire.VolumesInUse(names=in_use)
        register = wire.Register(name=name, instance="1", volumes_in_use=volumes)
        self._up.put_nowait(wire.AgentMessage(register=register))
        self._task = asyncio.create_task(self._run(hub))

    def report(self, number, *names):
        self._up.put_nowait(wire.AgentMessage(volumes_in_use=wire.VolumesInUse(id=number, names=names)))

    async def disconnect(self):
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _requests(self):
        while True:
            yield await self._up.get()

    async def _run(self, hub):
        async with contextlib.aclosing(hub.Session(self._requests(), None)) as session:
            async for sent in session:
                if isinstance(sent, bytes):
                    for order in wire.MasterMessage.FromString(sent).orders.orders:
                        self._record(order)

    def _record(self, order):
        sign = "-" if order.removed else "+"
        match order.object.WhichOneof("object"):
            case "csi_driver":
                self.updates.append(
                    sign + storage.CSIDriver.FromString(order.object.csi_driver).metadata.name
                )
            case "volume_attachment":
                attachment = storage.VolumeAttachment.FromString(order.object.volume_attachment)
                self.updates.append(sign + attachment.metadata.name)
            case "volumes_in_use_stored":
                self.updates.append(order.object.volumes_in_use_stored)


def attachment(name, node):
    spec = {"attacher": "disk.example.com", "nodeName": node, "source": {"persistentVolumeName": "pv"}}
    return storage.VolumeAttachment(metadata={"name": name}, spec=spec)


async def test_an_agent_gets_all_drivers_and_its_own_attachments():
    async with running() as cluster:
        await cluster.objects.create(storage.CSIDriver(metadata={"name": "first"}))
        await cluster.objects.create(attachment("early", "n1"))
        hub = await cluster.leader()
        agent = CsiAgent(hub)
        cluster.agents.append(agent)
        await quiet()
        await cluster.objects.create(attachment("other", "n2"))
        await cluster.objects.create(attachment("late", "n1"))
        await quiet()
        await cluster.remove(CSI_DRIVER, "first")
        await quiet()
        assert agent.updates == ["+first", "+early", "+late", "-first"]
        nodes = hub.informers.of(NODE)
        assert nodes.get("", "n1").metadata.annotations[csi.CONTROLLER_MANAGED] == "true"


async def test_an_earlier_detach_reaches_the_agent_before_the_acknowledgement():
    async with running() as cluster:
        await cluster.objects.create(attachment("disk", "n1"))
        agent = CsiAgent(await cluster.leader())
        cluster.agents.append(agent)
        await quiet()
        await cluster.remove(VOLUME_ATTACHMENT, "disk")
        agent.report(1, DISK)
        await quiet()
        assert agent.updates == ["+disk", "-disk", 1]
        assert (await cluster.objects.get(NODE, "", "n1")).status.volumesInUse == [DISK]


async def test_the_node_lists_what_the_agent_uses_and_keeps_its_attached_volumes():
    def overwrite(node):
        del node.status.volumesInUse[:]
        node.status.volumesAttached.add(name=DISK)

    async with running() as cluster:
        hub = await cluster.leader()
        nodes = hub.informers.of(NODE)
        agent = CsiAgent(hub, in_use=[DISK])
        await quiet()
        await cluster.objects.mutate(NODE, "", "n1", overwrite, subresource="status")
        await quiet()
        assert nodes.get("", "n1").status.volumesInUse == [DISK]
        await agent.disconnect()
        cluster.agents.append(CsiAgent(hub, in_use=[]))
        await quiet()
        status = nodes.get("", "n1").status
        assert (status.volumesInUse, [each.name for each in status.volumesAttached]) == ([], [DISK])
