"""`orchestra why` and the dashboard name what a claim or a pod waits for from its storage driver."""

import asyncio

from orchestra.features.diagnosis.control.explanations.chain import CauseChain
from orchestra.features.diagnosis.control.explanations.csi_volumes import attachment_step, change_step
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME_CLAIM, POD, VOLUME_ATTACHMENT
from orchestra.objects.volumes import csi
from orchestra.pb import core, meta, storage
from orchestra.pb import insight_v1_pb2 as pb
from tests.unit.control import csi_objects
from tests.unit.control.csi_objects import DRIVER
from tests.unit.control.rig import scheduled_world


async def no_advice(pod):
    return None


async def cause(world, kind, name, after_seconds=1):
    """Returns the state and the text of an explanation's last step."""
    await asyncio.sleep(after_seconds)
    chain = CauseChain(world.objects, world.informers, CallerPermissions(), no_advice)
    step = (await chain.explain(await world.objects.get(kind, "default", name))).steps[-1]
    return f"{pb.State.Name(step.state)} {step.text}"


async def test_a_claim_waits_for_its_provisioner_and_then_for_its_resizer():
    def grow(claim):
        claim.spec.resources.requests["storage"].string = "2Gi"

    def fail(claim):
        claim.status.conditions.add(type="ControllerResizeError", status="True", message="the pool is full")

    kind = PERSISTENT_VOLUME_CLAIM
    async with scheduled_world() as world:
        objects = world.objects
        await objects.create(
            storage.StorageClass(metadata={"name": "san"}, provisioner=DRIVER, allowVolumeExpansion=True)
        )
        await objects.create(csi_objects.claim("data", storage_class="san"))
        waits = f"It waits for the provisioner {DRIVER} to create its volume."
        assert await cause(world, kind, "data") == f"BUSY {waits}"
        assert await cause(world, kind, "data", after_seconds=60) == f"BAD {waits}"
        await objects.create(csi_objects.csi_volume("data"))
        assert await cause(world, kind, "data") == "WELL It has its volume."
        await objects.mutate(kind, "default", "data", grow)
        assert (
            await cause(world, kind, "data")
            == f"BUSY It waits for the external-resizer of {DRIVER} to expand it."
        )
        await objects.mutate(kind, "default", "data", fail, subresource="status")
        assert (
            await cause(world, kind, "data")
            == "BAD Its driver could not expand the volume. The pool is full."
        )


def test_an_infeasible_change_of_attributes_is_a_failure():
    claim = csi_objects.claim("data")
    claim.status.conditions.add(type="ModifyingVolume", status="True", message="invalid parameters")
    assert change_step(claim, DRIVER).state == pb.BUSY
    claim.status.modifyVolumeStatus.status = "Infeasible"
    step = change_step(claim, DRIVER)
    assert (step.state, step.text.endswith("Invalid parameters.")) == (pb.BAD, True)


def test_a_shared_volume_does_not_wait_for_its_other_nodes():
    step = attachment_step(
        csi_objects.pod("second", "n2", "data"),
        csi_objects.csi_volume("data", "ReadWriteMany"),
        [storage.VolumeAttachment(spec={"nodeName": "n1"})],
        now_ns=0,
        nodes_with_users={"n1", "n2"},
        nodes={},
    )
    assert step.text == "It is about to be attached to node n2."


async def test_a_pod_waits_for_its_driver_and_its_attachment():
    def register(node):
        node.metadata.annotations[csi.CONTROLLER_MANAGED] = "true"
        node.status.volumesInUse.append(csi.unique_name(DRIVER, "data"))

    def fail(attachment):
        attachment.status.attachError.message = "no such disk"

    async with scheduled_world() as world:
        objects = world.objects
        for name in ("n1", "n2", "n3"):
            await world.join(name)
        # No pod starts on these nodes.
        world.dead.update(("n1", "n2"))
        for obj in (
            csi_objects.csi_volume("data"),
            csi_objects.claim("data"),
            csi_objects.pod("old", "n1", "data"),
        ):
            await objects.create(obj)
        for name in ("n1", "n2"):
            await objects.mutate(NODE, "", name, register)
        await objects.mutate(NODE, "", "n1", register, subresource="status")
        assert await cause(world, POD, "old") == f"BAD The CSI driver {DRIVER} is not registered on node n1."
        for name in ("n1", "n2"):
            await objects.create(csi_objects.csi_node(name))
        assert (
            await cause(world, POD, "old")
            == f"BUSY It waits for the driver {DRIVER} to attach it to node n1."
        )
        await objects.mutate(
            VOLUME_ATTACHMENT, "", csi.attachment_name(DRIVER, "data", "n1"), fail, subresource="status"
        )
        assert (
            await cause(world, POD, "old") == "BAD Its driver could not attach it to node n1. No such disk."
        )
        await objects.create(csi_objects.pod("new", "n2", "data"))
        assert (
            await cause(world, POD, "new")
            == "BAD It can be attached to only one node, and a pod on n1 uses it."
        )
        world.kill_node("n1")
        await objects.delete(POD, "default", "old", meta.DeleteOptions(gracePeriodSeconds=0))
        assert "orchestra taint node n1 node.kubernetes.io/out-of-service:NoExecute" in await cause(
            world, POD, "new"
        )


async def test_a_deleted_pod_waits_for_its_unmount_although_its_containers_were_killed():
    def kill(pod):
        pod.status.phase = "Failed"

    async with scheduled_world() as world:
        objects = world.objects
        await world.join("n1")
        world.dead.add("n1")
        pod = await objects.create(csi_objects.pod("writer", "n1"))
        await objects.delete(POD, "default", "writer")
        await objects.mutate(POD, "default", "writer", kill, subresource="status")
        assert await cause(world, POD, "writer") == "LEAVING It is being deleted."
        about = {"kind": "Pod", "namespace": "default", "name": "writer", "uid": pod.metadata.uid}
        metadata = {"namespace": "default", "name": "writer.1"}
        await objects.create(
            core.Event(metadata=metadata, involvedObject=about, type="Warning", reason="FailedUnMount")
        )
        assert (await cause(world, POD, "writer")).endswith("It stays until n1 has unmounted its volumes.")
