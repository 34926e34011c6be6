"""What the masters believe of a node's account of a volume."""

from copy import deepcopy

import pytest

from orchestra.control.agents.reports.volume_recovery import (
    TAKEOVER_NS,
    adopt_node_record,
    recreated_volume,
    unconfirmed_volume,
)
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.copies import read_copies
from orchestra.objects.volumes.drbd import Mirror, write_mirror
from orchestra.objects.volumes.matching import UNCONFIRMED
from orchestra.objects.volumes.versions import VERSION, version_of
from orchestra.pb import agent_v1_pb2 as wire
from tests.unit.features.volume_copies.plans.test_planner import REPLICATED, S, World

RESTORED_NS = 1000 * S


def told(world, node, volume, restored_ns=RESTORED_NS, now_ns=RESTORED_NS):
    report = wire.VolumeReport(held=world.volume, has_data="data" in world.disks[node])
    return adopt_node_record(node, report, restored_ns, now_ns, volume)


def history(parameters):
    """Returns a world after a snapshot, moves there and back, a restore and a failover, and each past record."""
    world, backups = World(parameters), []
    for task in (("snapshot", "n3", "s"), ("move", "n2"), ("move", "n1"), ("restore", "", "s"), None):
        if task:
            world.ask(*task)
        elif parameters:
            world.lost["n1"] = world.now
        for _ in range(30):
            backups.append(copy_of(world.volume))
            world.now += 10 * S
            world.live()
            world.step()
    world.lost.clear()
    return world, backups


@pytest.mark.parametrize("parameters", [{}, REPLICATED])
def test_a_backup_of_any_moment_ends_on_the_newest_data_and_deletes_none(parameters):
    present, backups = history(parameters)
    for volume in {each.metadata.resourceVersion: each for each in backups}.values():
        world, node = deepcopy(present), present.node
        told(world, node, volume)
        assert not told(world, node, volume)
        world.volume = volume
        world.settle()
        assert (world.node, world.copies.task, world.copies.chores) == (node, None, [])
        assert world.copies.named("s")


def moved():
    world = World()
    backup = copy_of(world.volume)
    world.ask("move", "n2")
    world.settle()
    return world, backup


def test_without_a_restore_only_the_volumes_own_node_is_believed():
    world, backup = moved()
    assert not told(world, "n2", backup, None)
    assert told(world, "n1", backup, None)
    assert volumes.node_of(backup) == "n2"


def test_a_node_that_never_knew_the_volume_is_not_believed():
    world, backup = moved()
    world.volume.metadata.uid = "guessed"
    assert not told(world, "n2", backup)


def test_the_data_of_a_node_that_comes_very_late_is_kept_aside():
    world, backup = moved()
    assert told(world, "n2", backup, now_ns=RESTORED_NS + TAKEOVER_NS + 1)
    (chore,) = read_copies(backup).chores
    assert (volumes.node_of(backup), chore.keep.node, chore.remove) == ("n1", "n2", [])
    assert version_of(backup) > version_of(world.volume)


@pytest.mark.parametrize(
    ("stored", "primary"),
    [
        (Mirror(peer="n2"), "n2"),
        (Mirror(peer="n3"), "n1"),
        (Mirror(peer="n2", confirmed_restore_ns=RESTORED_NS), "n1"),
    ],
)
def test_only_the_peer_that_a_mirrored_volume_waits_for_may_come_very_late(stored, primary):
    world, backup = moved()
    write_mirror(backup, stored)
    write_mirror(world.volume, Mirror(peer="n1"))
    assert told(world, "n2", backup, now_ns=RESTORED_NS + TAKEOVER_NS + 1)
    assert volumes.node_of(backup) == primary


def test_an_empty_volume_that_was_made_after_the_restore_yields():
    world, twin = World(), World().volume
    twin.metadata.uid, twin.metadata.creationTimestamp.seconds = "new", 1001
    twin.metadata.annotations[VERSION] = "0.3"
    volumes.set_node(twin, "n2")
    assert told(world, "n1", twin)
    assert volumes.node_of(twin) == "n1"
    assert not told(world, "n1", twin)


def test_a_volume_that_has_grown_keeps_its_size():
    world, backup = World(), World().volume
    world.volume.spec.capacity["storage"].string = "5Gi"
    assert told(world, "n1", backup)
    assert backup.spec.capacity["storage"].string == "5Gi"


def test_only_a_volume_that_a_restore_has_lost_is_brought_back():
    report = wire.VolumeReport(held=World().volume, has_data=True)
    assert volumes.node_of(recreated_volume("n1", report, RESTORED_NS)) == "n1"
    assert not recreated_volume("n1", report, None)
    assert not recreated_volume("n2", report, RESTORED_NS)
    report.held.metadata.deletionTimestamp.seconds = 1
    assert not recreated_volume("n1", report, RESTORED_NS)


def test_a_volume_of_an_earlier_cluster_comes_back_but_binds_to_no_claim_unasked():
    report = wire.VolumeReport(held=World().volume, has_data=True)
    report.held.metadata.creationTimestamp.seconds = 999
    assert unconfirmed_volume("n1", report, 1000 * S).spec.claimRef.uid == UNCONFIRMED
    assert not unconfirmed_volume("n1", report, 999 * S)
    report.held.metadata.annotations[volumes.RESTORED_FROM] = "former"
    assert unconfirmed_volume("n1", report, 1000 * S).metadata.annotations[volumes.RESTORED_FROM] == "former"


@pytest.mark.parametrize("stored_source", ["", "pvc-own"])
def test_a_node_cannot_choose_the_volume_that_it_gets_a_copy_of(stored_source):
    world, stored = moved()
    snapshots.set_source(world.volume, "pvc-of-another-node")
    if stored_source:
        snapshots.set_source(stored, stored_source)
    assert told(world, "n1", stored, None)
    assert (snapshots.source_of(stored), bool(volumes.why_held(stored))) == (
        stored_source,
        bool(stored_source),
    )

    recreated = recreated_volume("n2", wire.VolumeReport(held=world.volume, has_data=True), RESTORED_NS)
    assert (snapshots.source_of(recreated), volumes.why_held(recreated)) == ("", "")
