"""Moves, restores and conversions of mirrored volumes. `MirrorWorld` checks at each step that no row is lost."""

import random

import pytest

from orchestra.control.controllers.plans.failover import Storage, claim_use
from orchestra.features.drbd.control import arbiter, status
from orchestra.objects import volumes
from orchestra.objects.volumes.copies import CONVERT, COPYING, INSTALLING, NO_ROOM, STOPPING
from orchestra.pb import storage
from tests.unit.features.volume_copies.plans.mirror_world import NODES, MirrorWorld, S


def third_node(volume):
    (node,) = set(NODES) - {volume.node, volume.mirror.peer}
    return node


def reach(world, stage, number=0):
    world.until(lambda: world.volumes[number].copies.task.stage == stage)


@pytest.mark.parametrize("is_to_peer", [True, False])
def test_a_move_swaps_the_roles_and_restarts_the_pod_once(is_to_peer):
    world = MirrorWorld("mirrored")
    (volume,) = world.volumes
    node = volume.mirror.peer if is_to_peer else third_node(volume)
    assert world.outcome("move", node) == f"has moved from node n1 to {node}"
    assert (world.pod.spec.nodeName, world.pods_started) == (node, 2)
    assert volume.mirror.is_in_sync
    assert set(volume.images) == {"n1", node}
    assert ("VolumePeerReplaced" in world.events) != is_to_peer


@pytest.mark.parametrize("number", [0, 1, 2])
def test_plain_and_mirrored_volumes_of_a_pod_move_together(number):
    world = MirrorWorld("mirrored", "local", "mirrored")
    node = third_node(world.volumes[0])
    assert "together with" in world.outcome("move", node, number=number)
    assert (world.pod.spec.nodeName, world.pods_started) == (node, 2)
    assert world.events.count("VolumeHandover") == 2


def test_a_mirrored_volume_follows_a_plain_one_that_has_moved_alone():
    world = MirrorWorld("mirrored", "local")
    mirrored, plain = world.volumes
    node = third_node(mirrored)
    world.replace_pod()
    plain.folders[node] = plain.folders.pop("n1")
    volumes.set_node(plain.object, node)
    world.settle()
    assert world.pod.spec.nodeName == node


def test_a_move_to_a_node_without_room_fails_and_redundancy_returns():
    world = MirrorWorld("mirrored")
    (volume,) = world.volumes
    node = third_node(volume)
    world.full_nodes.add(node)
    assert world.outcome("move", node).endswith(f"has failed: node {node}: no usable copy")
    assert (volume.node, world.pods_started, volume.mirror.is_in_sync) == ("n1", 1, True)


def test_a_move_to_a_node_without_drbd_is_rejected():
    world = MirrorWorld("mirrored")
    node = third_node(world.volumes[0])
    world.nodes[NODES.index(node)].ClearField("status")
    assert f'node "{node}" does not support mirrored volumes' in world.outcome("move", node)


def test_a_failover_to_the_target_completes_a_move():
    world = MirrorWorld("mirrored")
    (volume,) = world.volumes
    world.ask("move", volume.mirror.peer)
    reach(world, STOPPING)
    world.lose("n1")
    world.settle()
    assert not volume.copies.ended.failed
    assert world.pod.spec.nodeName == volume.node != "n1"


def with_snapshot(node=""):
    world = MirrorWorld("mirrored")
    (volume,) = world.volumes
    world.outcome("snapshot", node, "one")
    snapshot = volume.copies.named("one")
    return world, volume, volume.folders[snapshot.node][snapshot.folder]


def restore(world, node, name, **options):
    """Returns the outcome of a restore, and the rows that the volume has before its pod starts again."""
    (volume,) = world.volumes
    world.rows = None
    world.ask("restore", node, name, **options)
    while volume.copies.task:
        world.tick()
        world.take_step(volume)
    rows = volume.data
    message = volume.copies.ended.message
    world.settle()
    return message, rows


def test_a_restore_in_place_keeps_both_copies_and_the_old_data():
    world, volume, saved = with_snapshot()
    link = volume.mirror.link
    message, rows = restore(world, "", "one")
    assert rows[: len(saved)] == saved
    assert len(rows) <= len(saved) + 1
    assert "the data that was there is snapshot before-restore-" in message
    assert (volume.mirror.link, volume.set_aside) == (link, {})


@pytest.mark.parametrize("node", NODES)
def test_a_restore_onto_empty_disks_begins_new_copies(node):
    world, volume, saved = with_snapshot("n3")
    world.replace_pod()
    volume.images.clear()
    message, rows = restore(world, node, "one")
    assert message.startswith("is restored from one")
    assert rows[: len(saved)] == saved
    assert (world.pod.spec.nodeName, volume.mirror.is_in_sync, volume.mirror.superseded) == (node, True, [])


def test_a_restore_to_another_node_keeps_the_old_images():
    world, volume, _ = with_snapshot()
    peer = volume.mirror.peer
    latest = world.rows
    message, _ = restore(world, peer, "one")
    assert "keep it as volumes/v0/mirror-before-*/image" in message
    assert volume.set_aside == {"n1": latest, peer: latest}


def test_a_restore_that_needs_new_copies_is_rejected_without_a_second_node():
    world, volume, _ = with_snapshot("n2")
    world.lose("n1")
    world.lose("n3")
    volume.images.pop("n2", None)
    world.ask("restore", "n2", "one")
    world.take_step(volume)
    assert "no second node is ready" in volume.copies.ended.message


def test_a_restore_does_not_undo_a_failover():
    world, volume, _ = with_snapshot()
    world.ask("restore", "", "one")
    reach(world, COPYING)
    world.lose("n1")
    world.settle()
    assert f"the volume has gone to node {volume.node} meanwhile" in volume.copies.ended.message
    assert world.pod.spec.nodeName == volume.node


def test_a_restore_that_does_not_fit_ends_the_hold():
    world, volume, _ = with_snapshot()
    world.ask("restore", "", "one")
    reach(world, INSTALLING)
    world.take_step(volume, fault=f"{NO_ROOM}: the volume is too small")
    world.take_step(volume)
    assert volume.copies.ended.failed
    assert not volumes.why_held(volume.object)


def with_stale_peer():
    """Returns a world whose primary is lost after it has written alone, and the rows of the peer."""
    world = MirrorWorld("mirrored")
    (volume,) = world.volumes
    peer = volume.mirror.peer
    world.lose(peer)
    world.settle()
    world.lose("n1")
    del world.lost[peer]
    world.settle()
    assert volume.node == "n1"
    return world, volume, peer, volume.images[peer]


def test_an_outdated_copy_becomes_the_primary_only_on_request():
    world, volume, peer, stale = with_stale_peer()
    latest = world.rows
    situation = arbiter.Situation(
        mirror=volume.mirror,
        primary="n1",
        reports={peer: world.report(volume, peer)},
        lost_for_ns={"n1": 60 * S},
        addresses={},
    )
    assert status.why_degraded(situation, volume.object.spec.claimRef).endswith(f"v0 replica --to {peer}")
    assert "has no copy of the volume" in world.outcome("restore", third_node(volume), "replica")
    message, rows = restore(world, "", "replica")
    assert f"the writes that had not reached node {peer} are lost" in message
    assert rows[: len(stale)] == stale
    assert world.pod.spec.nodeName == peer
    world.lost.clear()
    world.settle()
    assert volume.set_aside == {"n1": latest}
    assert "the volume works on node" in world.outcome("restore", volume.mirror.peer, "replica")


def test_an_inconsistent_copy_needs_force():
    world, _, peer, _ = with_stale_peer()
    world.inconsistent.add(peer)
    assert "use --force" in world.outcome("restore", peer, "replica")
    assert restore(world, peer, "replica", force=True)[0].startswith("continues from its copy")


@pytest.mark.parametrize("kind", ["local", "replicated"])
def test_the_claims_of_a_pod_are_converted_onto_the_same_nodes(kind):
    world = MirrorWorld(kind, kind)
    for number in (1, 0):
        assert world.outcome(CONVERT, number=number).startswith("is mirrored (checksum")
    assert world.pods_started == 3
    assert "VolumePeerReplaced" not in world.events
    for volume in world.volumes:
        (snapshot,) = volume.copies.all()
        assert [name for folders in volume.folders.values() for name in folders] == [snapshot.folder]
        assert claim_use(storage.PersistentVolumeClaim(), volume.object, []).storage is Storage.MIRRORED
    assert world.outcome(CONVERT) == "is mirrored already"
    world.lose("n1")
    world.settle()
    assert world.pod.spec.nodeName == world.volumes[0].node != "n1"


@pytest.mark.parametrize(
    ("prepare", "why"),
    [
        (lambda world: setattr(world.volumes[0], "size", 1000 << 20), "to more than 1112Mi first"),
        (lambda world: [world.lose(node) for node in ("n2", "n3")], "no second node"),
        (lambda world: world.full_nodes.update(("n2", "n3")), "no usable copy"),
        (lambda world: world.full_nodes.add("n1"), "node n1: no usable copy"),
        (lambda world: world.pod.metadata.ClearField("ownerReferences"), "use --force"),
    ],
)
def test_a_conversion_that_cannot_work_leaves_the_volume_and_its_pod_alone(prepare, why):
    world = MirrorWorld("local")
    (volume,) = world.volumes
    prepare(world)
    assert why in world.outcome(CONVERT)
    assert (volume.is_mirrored, volume.images, volume.copies.chores, world.pods_started) == (False, {}, [], 1)


def test_a_cancelled_conversion_deletes_its_copies_before_another_begins():
    world = MirrorWorld("local")
    (volume,) = world.volumes
    world.ask(CONVERT)
    reach(world, STOPPING)
    peer = volume.mirror.peer
    world.lose(peer)
    world.cancel()
    world.settle()
    assert (volume.is_mirrored, set(volume.images), world.pod.spec.nodeName) == (False, {peer}, "n1")
    assert f"node {peer} has yet to delete" in world.outcome(CONVERT)
    world.lost.clear()
    world.settle()
    assert not volume.images
    assert world.outcome(CONVERT).startswith("is mirrored")


def suffer(seed):
    rng = random.Random(seed)
    world = MirrorWorld(*(rng.choice(("mirrored", "local")) for _ in range(2)))
    for _ in range(120):
        world.now += rng.choice((0, 1, 1, 5, 40)) * S
        draw = rng.random()
        node = rng.choice(NODES)
        number = rng.randrange(2)
        volume = world.volumes[number]
        if draw < 0.03:
            world.lose(node)
        elif draw < 0.15:
            world.lost.pop(node, None)
        elif draw < 0.17:
            world.cancel(number)
        elif draw < 0.3:
            world.ask(rng.choice(("move", "move", CONVERT)), node, number=number)
        elif draw < 0.6:
            world.run_pod()
        world.take_step(volume, rng.choice(("", "", "", "", "the answer was lost")))
        if volume.is_mirrored:
            world.arbitrate(volume)
    world.lost.clear()
    world.now += 200 * S
    world.settle()
    for volume in world.volumes:
        assert (volume.data, volume.copies.chores) == (world.rows, [])
        assert set(volume.images) == ({volume.node, volume.mirror.peer} if volume.is_mirrored else set())
    if any(volume.is_mirrored for volume in world.volumes):
        assert world.pod.spec.nodeName
    return world


@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 500), marks=pytest.mark.exhaustive)])
def test_no_fault_during_moves_and_conversions_loses_a_row_or_strands_the_pod(seeds):
    events = {event for seed in seeds for event in suffer(seed).events}
    assert events >= {"VolumeMoved", "VolumeConverted", "VolumeFailover", "CopyFailed"}
