"""A mirrored claim gets its volume only where it can have two copies, and otherwise says why not."""

import asyncio

import pytest

from orchestra.base.errors import Invalid
from orchestra.control.agents.nodes.registration import update_conditions, update_node_status
from orchestra.control.scheduling.volume_constraints import NO_SECOND_NODE, NO_SPACE
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS
from orchestra.objects.strategies.storage_class import STRATEGY
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.volumes.drbd_support import why_unsupported
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from tests.conformance.claims import claim, storage_class, user
from tests.unit.control.rig import ScheduledWorld, scheduled_world

GI = 1 << 30
NO_UTILS = "drbd-utils is not installed"


@pytest.fixture
async def world():
    async with scheduled_world() as made:
        await made.create(
            storage_class("mirrored", parameters={"replication": "synchronous"}, allowVolumeExpansion=True)
        )
        yield made


def support(why_not: str) -> core.NodeCondition:
    return core.NodeCondition(type=volumes.MIRRORS_SUPPORTED, status=str(not why_not), message=why_not)


async def report(world: ScheduledWorld, name: str, why_not: str = "") -> None:
    await world.objects.mutate(
        NODE, "", name, lambda node: update_conditions(node, [support(why_not)]), subresource="status"
    )


async def join(world: ScheduledWorld, name: str, why_not: str = "", free_gi: int = 50) -> None:
    await world.join(name, ephemeral_storage="100Gi")
    world.scheduler.space.record_free_bytes(name, free_gi * GI)
    await report(world, name, why_not)


async def ask(world: ScheduledWorld, size: str = "10Gi", name: str = "a", **spec) -> None:
    await world.create(claim(name, size, storageClassName="mirrored"), user(name, "true", name, **spec))
    await asyncio.sleep(15)


def primaries(world: ScheduledWorld) -> list[str]:
    return [volumes.node_of(each) for each in world.informers.of(PERSISTENT_VOLUME).list()]


async def test_a_claim_waits_for_two_supporting_nodes_and_says_what_each_lacks(world):
    await join(world, "n1")
    await join(world, "n2", NO_UTILS)
    await world.join("old")
    await ask(world)
    assert primaries(world) == []
    assert world.said("FailedScheduling")[-1] == (
        f"0/3 nodes are available: 1 node(s) didn't support mirrored volumes ({NO_UTILS}), 1 node(s) didn't "
        f"support mirrored volumes (no agent has reported on this node), "
        f"1 {NO_SECOND_NODE}."
    )
    assert (
        'claim "a" gets no volume: a mirrored volume needs two nodes that support it, and only n1 does '
        f"(node n2: {NO_UTILS}; node old: no agent has reported on this node)"
    ) in world.said("ProvisioningFailed")
    await report(world, "n2")
    await asyncio.sleep(15)
    assert primaries(world) in (["n1"], ["n2"])
    (volume,) = world.informers.of(PERSISTENT_VOLUME).list()
    assert volume.spec.persistentVolumeSource.csi.volumeHandle == volume.metadata.name


async def test_both_copies_need_their_full_size_and_the_nodes_reserve(world):
    await join(world, "n1")
    await join(world, "n2", free_gi=11)
    await ask(world)
    assert primaries(world) == []
    assert world.said("ProvisioningFailed")[-1] == (
        f"its pod a fits no node: 0/2 nodes are available: 1 {NO_SPACE}, 1 {NO_SECOND_NODE}."
    )
    world.scheduler.space.record_free_bytes("n2", 12 * GI)
    await asyncio.sleep(15)
    assert len(primaries(world)) == 1


async def test_a_new_volume_counts_before_a_measurement_shows_it(world):
    await join(world, "n1")
    await join(world, "n2")
    await ask(world, "30Gi")
    await ask(world, "30Gi", "b")
    assert len(primaries(world)) == 1


async def test_a_pod_that_names_an_unsuitable_node_gets_no_volume(world):
    for name, why_not in (("n1", ""), ("n2", ""), ("n3", NO_UTILS)):
        await join(world, name, why_not)
    await ask(world, nodeName="n3")
    message = f'claim "a" gets no volume: node n3 does not support mirrored volumes ({NO_UTILS})'
    assert primaries(world) == []
    assert world.said("ProvisioningFailed").count(message) >= 2, "one Event for the claim, one for the pod"
    await report(world, "n3")
    await asyncio.sleep(15)
    assert primaries(world) == ["n3"]


async def test_a_claim_above_the_limit_is_refused(world):
    await join(world, "n1")
    await ask(world, "4Ti")
    for reason in ("FailedScheduling", "ProvisioningFailed"):
        assert world.said(reason)[-1].endswith("a mirrored volume can have at most 3900Gi")


async def test_an_expansion_beyond_the_disk_is_refused_and_a_smaller_one_is_recorded(world):
    async def request(size: str):
        def change(live):
            live.spec.resources.requests["storage"].string = size

        await world.objects.mutate(PERSISTENT_VOLUME_CLAIM, "default", "a", change)
        await asyncio.sleep(15)
        return (await world.objects.get(PERSISTENT_VOLUME_CLAIM, "default", "a")).status

    await join(world, "n1")
    await join(world, "n2")
    await ask(world)
    status = await request("200Gi")
    assert world.said("VolumeResizeFailed")[-1].endswith("holds only 102400Mi: request less")
    assert (status.capacity["storage"].string, dict(status.allocatedResources)) == ("10Gi", {})
    status = await request("20Gi")
    assert status.capacity["storage"].string == status.allocatedResources["storage"].string == "20Gi"
    assert [each.type for each in status.conditions] == ["Unused"]


def test_a_node_loses_its_support_when_its_agent_stops_reporting_it():
    node = core.Node()
    update_node_status(node, wire.Register(conditions=[support("")]))
    assert why_unsupported(node) == ""
    update_node_status(node, wire.Register())
    assert why_unsupported(node) == "no agent has reported on this node"


async def test_only_a_new_class_has_its_parameters_checked(world):
    good = {"replication": "synchronous", "replaceSeconds": "60", "verifySeconds": "3600"}
    await world.create(storage_class("good", parameters=good))
    await world.create(storage_class("foreign", "example.com/other", parameters={"replication": "3"}))
    stored = await world.objects.get(STORAGE_CLASS, "", "good")
    for parameters, complaint in (
        ({"replication": "sync"}, r"replication.*synchronous"),
        (good | {"copySeconds": "60"}, "copySeconds.*may not be used with"),
        (good | {"verifySeconds": "1h"}, "verifySeconds.*must be a number"),
        ({"replaceSeconds": "60"}, "replaceSeconds.*may only be used with"),
    ):
        with pytest.raises(Invalid, match=complaint):
            await world.create(storage_class("bad", parameters=parameters))
        stored.parameters.clear()
        stored.parameters.update(parameters)
        errors = FieldErrors()
        STRATEGY.validate(errors, stored)
        STRATEGY.validate_update(errors, stored, stored)
        assert not errors.violations
