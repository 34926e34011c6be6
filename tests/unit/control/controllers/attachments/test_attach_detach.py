"""The attach/detach controller among the other controllers. The tests play the attacher and the agents."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.apiserver import WriteOptions
from orchestra.apiserver.reservations import none_created_after, unchanged_since_read
from orchestra.base.errors import PreconditionFailed
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD, VOLUME_ATTACHMENT
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from orchestra.objects.volumes import csi
from orchestra.pb import core, meta, storage
from tests.unit.control import csi_objects
from tests.unit.control.csi_objects import DRIVER

DATA = csi.unique_name(DRIVER, "data")


class Disks:
    def __init__(self, world):
        self.world = world
        self.objects = world.objects

    async def add(self, name="data", mode="ReadWriteOnce", handle=""):
        await self.objects.create(csi_objects.csi_volume(name, mode, handle))
        await self.objects.create(csi_objects.claim(name, mode))

    async def run(self, name, node, claim="data", **options):
        await self.objects.create(csi_objects.pod(name, node, claim, **options))
        await asyncio.sleep(1)

    async def remove(self, pod):
        await self.objects.delete(POD, "default", pod, meta.DeleteOptions(gracePeriodSeconds=0))
        await asyncio.sleep(1)

    async def change(self, kind, name, change, subresource=""):
        await self.objects.mutate(kind, "", name, change, subresource=subresource)
        await asyncio.sleep(1)

    async def answer(self, node, **status):
        """Does what the external-attacher does with a new attachment."""
        name = csi.attachment_name(DRIVER, "data", node)
        await self.change(
            VOLUME_ATTACHMENT, name, lambda live: live.metadata.finalizers.append("a.b/attacher")
        )
        answer = storage.VolumeAttachmentStatus(**status)
        await self.change(VOLUME_ATTACHMENT, name, lambda live: live.status.CopyFrom(answer), "status")

    async def finish_detach(self, node):
        name = csi.attachment_name(DRIVER, "data", node)
        await self.change(VOLUME_ATTACHMENT, name, lambda live: live.metadata.ClearField("finalizers"))

    async def report(self, node, *in_use):
        def change(live):
            live.status.volumesInUse[:] = in_use

        await self.change(NODE, node, change, "status")

    async def mount(self, pod, node, **options):
        await self.run(pod, node, **options)
        await self.answer(node, attached=True)
        await self.report(node, DATA)

    def states(self):
        return {
            each.spec.nodeName: "detaching" if each.metadata.HasField("deletionTimestamp") else "wanted"
            for each in self.world.informers.of(VOLUME_ATTACHMENT).list()
        }

    def listed_on(self, node):
        return [each.name for each in self.world.informers.find(NODE, "", node).status.volumesAttached]

    def events(self, pod):
        return [(reason, text) for name, reason, text in self.world.notes.events if name == pod]


@pytest.fixture
async def disks(world):
    def mark(node):
        node.metadata.annotations[csi.CONTROLLER_MANAGED] = "true"

    for name in ("n1", "n2"):
        await world.objects.mutate(NODE, "", name, mark)
    controllers = [world.group.dormant[name] for name in ("attachdetach", "attached-volumes")]
    assert not [each for each in controllers if each.actor]
    yield Disks(world)
    assert not [each.actor.name for each in controllers if each.actor and each.actor.errors]


def test_an_attachment_has_the_name_that_kubernetes_gives_it():
    # printf vol-1disk.example.comn1 | sha256sum
    assert (
        csi.attachment_name(DRIVER, "vol-1", "n1")
        == "csi-67beaef07640111ae4680dbb1618fdc2d7e8b400988a31892dc9e25a33572edd"
    )


async def test_a_volume_moves_after_its_unmount_and_its_detach(disks):
    await disks.add()
    await disks.mount("first", "n1")
    assert disks.listed_on("n1") == [DATA]
    assert disks.events("first") == [
        ("SuccessfulAttachVolume", 'AttachVolume.Attach succeeded for volume "data" ')
    ]
    await disks.run("second", "n2")
    assert disks.events("second") == [
        ("FailedAttachVolume", 'Multi-Attach error for volume "data" Volume is already used by pod(s) first')
    ]
    await disks.remove("first")
    await asyncio.sleep(3600)
    assert disks.states() == {"n1": "wanted"}
    assert disks.events("second")[-1][1].endswith("node n1 has not unmounted it yet")
    await disks.report("n1")
    assert (disks.states(), disks.listed_on("n1")) == ({"n1": "detaching"}, [])
    await disks.finish_detach("n1")
    assert disks.states() == {"n2": "wanted"}


@pytest.mark.parametrize(
    ("first_mode", "second_mode", "nodes"),
    [
        ("ReadWriteMany", "ReadOnlyMany", {"n1", "n2"}),
        ("ReadWriteOnce", "ReadWriteMany", {"n1"}),
        ("ReadWriteMany", "ReadWriteOncePod", {"n1"}),
    ],
)
async def test_two_persistent_volumes_with_one_handle_are_one_volume(disks, first_mode, second_mode, nodes):
    await disks.add("data", first_mode)
    await disks.add("alias", second_mode, handle="data")
    await disks.run("first", "n1")
    await disks.run("second", "n2", "alias")
    assert set(disks.states()) == nodes


async def test_an_attachment_blocks_and_is_detached_after_its_persistent_volume_is_gone(disks):
    await disks.add()
    await disks.add("alias", handle="data")
    await disks.mount("first", "n1")
    await disks.objects.delete(PERSISTENT_VOLUME, "", "data")
    await disks.change(PERSISTENT_VOLUME, "data", lambda live: live.metadata.ClearField("finalizers"))
    await disks.run("second", "n2", "alias")
    assert disks.states() == {"n1": "wanted"}
    await disks.report("n1")
    assert disks.states() == {"n1": "detaching"}


async def test_a_failing_or_silent_attacher_is_reported_and_a_late_driver_ends_the_attachment(disks):
    await disks.add()
    await disks.run("first", "n1")
    await asyncio.sleep(30)
    await disks.answer("n1", attachError={"message": "no such disk"})
    assert [text.partition('failed for volume "data" : ')[2] for _, text in disks.events("first")] == [
        f"timed out waiting for external-attacher of {DRIVER} CSI driver to attach volume data",
        "no such disk",
    ]
    await disks.objects.create(storage.CSIDriver(metadata={"name": DRIVER}, spec={"attachRequired": False}))
    await asyncio.sleep(1)
    assert disks.states() == {"n1": "detaching"}


async def test_nothing_is_attached_to_a_node_whose_agent_lacks_csi(disks):
    await disks.add()
    await disks.run("first", "n3")
    assert disks.states() == {}
    await disks.change(
        NODE, "n3", lambda live: live.metadata.annotations.update({csi.CONTROLLER_MANAGED: "true"})
    )
    assert disks.states() == {"n3": "wanted"}


@pytest.mark.parametrize(
    ("fenced", "is_node_deleted", "seconds"),
    [([True], False, 33), ([True], True, 33), ([False], True, 360), ([True, False], True, 360)],
)
async def test_the_volume_of_a_dead_node_moves_when_that_is_safe(disks, fenced, is_node_deleted, seconds):
    await disks.add()
    await disks.mount("pod-0", "n1", is_fenced=fenced[0])
    if len(fenced) > 1:
        await disks.run("pod-1", "n1", is_fenced=fenced[1])
        await disks.remove("pod-1")
    await asyncio.sleep(1000)
    disks.world.kill_node("n1")
    if is_node_deleted:
        await disks.objects.delete(NODE, "", "n1")
    await disks.remove("pod-0")
    await disks.run("next", "n2")
    await asyncio.sleep(seconds - 3)
    assert disks.states() == {"n1": "wanted"}
    await asyncio.sleep(2)
    assert disks.states() == {"n1": "detaching"}
    assert "ForceDetached" in disks.world.notes.reasons()


def mark_out_of_service(node):
    node.spec.taints.add(key=OUT_OF_SERVICE_TAINT, effect="NoExecute")


@pytest.mark.parametrize("is_node_replaced", [False, True])
async def test_a_volume_that_may_be_written_stays_until_its_node_is_out_of_service(disks, is_node_replaced):
    await disks.add()
    await disks.mount("first", "n1")
    disks.world.kill_node("n1")
    if is_node_replaced:
        await disks.objects.delete(NODE, "", "n1")
        await disks.objects.create(core.Node(metadata={"name": "n1"}))
    await disks.remove("first")
    await disks.run("next", "n2")
    await asyncio.sleep(3600)
    assert disks.states() == {"n1": "wanted"}
    assert f"orchestra taint node n1 {OUT_OF_SERVICE_TAINT}" in disks.events("next")[-1][1]
    await disks.change(NODE, "n1", mark_out_of_service)
    assert disks.states() == {"n1": "detaching"}


async def test_a_connected_node_keeps_a_mounted_volume_despite_the_taint_out_of_service(disks):
    await disks.add()
    await disks.mount("first", "n1")
    await disks.change(NODE, "n1", mark_out_of_service)
    await disks.remove("first")
    assert disks.states() == {"n1": "wanted"}
    await disks.report("n1")
    assert disks.states() == {"n1": "detaching"}


async def test_the_taint_out_of_service_ends_the_wait_for_the_lease(disks):
    await disks.add()
    await disks.mount("first", "n1", is_fenced=True)
    pod = csi_objects.pod("second", "n1", "data", is_fenced=True)
    del pod.spec.tolerations[:]
    await disks.objects.create(pod)
    disks.world.kill_node("n1")
    await disks.remove("first")
    await disks.change(NODE, "n1", mark_out_of_service)
    assert (disks.world.pods.list(), disks.states()) == ([], {"n1": "detaching"})


@asynccontextmanager
async def lagging(informer):
    """Holds back the informer's changes during the block, as a busy or new leader's cache may lag."""
    await asyncio.sleep(1)
    apply = informer._apply
    may_continue = asyncio.Event()

    async def apply_later(batch):
        if batch.events:
            informer._is_applying = True
            await may_continue.wait()
        await apply(batch)

    informer._apply = apply_later
    yield
    may_continue.set()
    await asyncio.sleep(5)


async def test_a_stale_cache_of_nodes_causes_no_detach_under_a_mount(disks):
    await disks.add()
    await disks.run("first", "n1")
    await disks.answer("n1", attached=True)
    async with lagging(disks.world.informers.of(NODE)):
        await disks.report("n1", DATA)
        await disks.remove("first")
    assert disks.states() == {"n1": "wanted"}


async def test_a_stale_cache_of_attachments_causes_no_second_attachment(disks):
    await disks.add()
    spec = {"attacher": DRIVER, "nodeName": "n1", "source": {"persistentVolumeName": "data"}}
    async with lagging(disks.world.informers.of(VOLUME_ATTACHMENT)):
        await disks.objects.create(storage.VolumeAttachment(metadata={"name": "unseen"}, spec=spec))
        await disks.run("second", "n2")
    assert disks.states() == {"n1": "wanted"}


async def test_a_write_fails_if_an_object_on_which_it_depends_has_changed(world):
    objects = world.objects
    node = await objects.get(NODE, "", "n1")
    no_new_volume = WriteOptions(preconditions=(none_created_after(PERSISTENT_VOLUME, world.store.revision),))
    same_node = WriteOptions(preconditions=(unchanged_since_read(node),))
    await objects.create(csi_objects.csi_volume("first"), write_options=no_new_volume)
    with pytest.raises(PreconditionFailed):
        await objects.create(csi_objects.csi_volume("second"), write_options=no_new_volume)
    await objects.mutate(NODE, "", "n1", lambda live: live.metadata.labels.update({"a": "b"}))
    with pytest.raises(PreconditionFailed):
        await objects.delete(PERSISTENT_VOLUME, "", "first", write_options=same_node)
    assert [each.metadata.name for each in (await objects.list(PERSISTENT_VOLUME)).items] == ["first"]
