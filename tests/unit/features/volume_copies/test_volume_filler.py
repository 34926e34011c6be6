"""Filling a new volume from its source, on a store in memory. The test plays the agents."""

import asyncio
from functools import partial

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.features.volume_copies.control.command_locks import CommandLocks
from orchestra.features.volume_copies.control.snapshots.filler import VolumeFiller
from orchestra.informers import Informers
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes import drbd, snapshots
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import RecordedEvents
from tests.unit.features.volume_copies.test_snapshot_plans import own_volume, snapshot_volume
from tests.virtual_loop import UnsteadyClock

COPY_SECONDS = 60


class Site:
    """The volume pvc-1 and an unfilled snapshot volume, both on node n1."""

    def __init__(self):
        self.clock = UnsteadyClock(SystemClock())
        self.objects = ObjectStore(MemoryStore(), clock=self.clock)
        self.liveness = Liveness()
        self.locks = CommandLocks(self.obey)
        self.is_connected = True
        self.verbs = []
        self.locked = set()

    async def obey(self, commands):
        if not self.is_connected:
            raise Unavailable("node n1 is not connected")
        names = {command.volume for _, command in commands}
        assert not names & self.locked
        self.locked |= names
        verb = commands[0][1].verb
        self.verbs.append(verb)
        await asyncio.sleep(COPY_SECONDS if verb == CopyCommand.SEND else 0)
        self.locked -= names
        return CopyResult()

    async def annotations(self):
        return (await self.objects.get(PERSISTENT_VOLUME, "", "snapshot-uid-s")).metadata.annotations


@pytest.fixture
async def site():
    made = Site()
    source = own_volume()
    source.spec.accessModes.append("ReadWriteOnce")
    for volume in (source, snapshot_volume()):
        await made.objects.create(volume)
    informers = Informers(made.objects)
    context = ControllerContext(
        made.objects,
        informers,
        made.liveness,
        lambda _: RecordedEvents(),
        made.clock,
        ControllerSettings(),
        PodLoads(made.clock),
    )
    async with Supervisor("leader") as tasks:
        tasks.start("filler", Controller("filler", VolumeFiller(context, made.locks.run), 1).run)
        tasks.start("informers", informers.run)
        yield made


async def provide_source(site):
    def change(volume):
        volume.metadata.annotations[volumes.PROVIDED] = "1Gi"

    await site.objects.mutate(PERSISTENT_VOLUME, "", "pvc-1", change)


async def test_a_copy_waits_for_its_source_without_commands_and_another_copy_waits_for_it(site):
    await asyncio.sleep(5)
    assert not site.verbs
    await provide_source(site)
    await asyncio.sleep(5)
    assert "pvc-1" in site.locked
    await site.locks.run([("n1", CopyCommand(verb=CopyCommand.SEND, volume="pvc-1"))])
    assert snapshots.COPY_SOURCE not in await site.annotations()


async def test_a_copy_that_keeps_failing_says_why_and_resumes_when_the_node_connects(site):
    site.is_connected = False
    await provide_source(site)
    await asyncio.sleep(2)
    assert snapshots.COPY_PROBLEM not in await site.annotations()
    await asyncio.sleep(300)
    assert (await site.annotations())[snapshots.COPY_PROBLEM] == "node n1 is not connected"

    site.is_connected = True
    site.liveness.connected("n1", "", site.clock.monotonic_ns())
    await asyncio.sleep(COPY_SECONDS + 1)
    assert not {snapshots.COPY_SOURCE, snapshots.COPY_PROBLEM, volumes.HOLD} & set(await site.annotations())


async def test_a_mirrored_volume_is_filled_once_it_has_a_file_system(site):
    def set_record(mirror, volume):
        drbd.write_mirror(volume, mirror)
        volume.metadata.annotations[drbd.DEGRADED] = "no second node"

    await site.objects.mutate(PERSISTENT_VOLUME, "", "snapshot-uid-s", partial(set_record, drbd.Mirror()))
    await asyncio.sleep(1)
    await provide_source(site)
    await asyncio.sleep(300)
    assert (site.verbs, (await site.annotations())[snapshots.COPY_PROBLEM]) == ([], "no second node")

    formatted = drbd.Mirror(serial=2, is_formatted=True)
    await site.objects.mutate(PERSISTENT_VOLUME, "", "snapshot-uid-s", partial(set_record, formatted))
    await asyncio.sleep(COPY_SECONDS + 1)
    assert site.verbs == [CopyCommand.LOOK, CopyCommand.SEND, CopyCommand.INSTALL_MIRRORED]
    assert snapshots.COPY_SOURCE not in await site.annotations()
