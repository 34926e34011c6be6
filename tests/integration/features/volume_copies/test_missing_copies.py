"""Snapshots whose disk or node is gone are shown as missing, and are not forgotten."""

from functools import partial

from orchestra.control.agents.reports.volumes import apply_report
from orchestra.control.controllers.storage.plans.missing_data import lost_volume_text
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME
from orchestra.objects.volumes.copies import COPY_FOLDER, MISSING_COPIES, REPLICA, Copies, Copy, write_copies
from orchestra.pb import storage
from orchestra_agent.volumes.persistent_volumes.copy_checks import changed_copies
from tests.conformance.claims import claim
from tests.conformance.place import message

COPIES = Copies(
    replica=Copy(REPLICA, "b", COPY_FOLDER, 3),
    snapshots=[Copy("near", "a", "snapshots/near-1", 1), Copy("far", "c", "snapshots/far-2", 2)],
)


def volume_with_copies(disks):
    volume = storage.PersistentVolume(
        metadata={"name": "pvc-1", "annotations": {volumes.PROVISIONED_BY: volumes.PROVISIONER}},
        spec={"accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "default", "name": "data"}},
    )
    volume.spec.capacity["storage"].string = "1Gi"
    volumes.set_home(volume, volumes.VOLUMES_FOLDER)
    volumes.set_node(volume, "a")
    write_copies(volume, COPIES)
    for each in COPIES.all():
        (disks / each.node / volumes.home_of(volume) / each.folder).mkdir(parents=True)
    return volume


def check_disks(disks, volume):
    for node in "abc":
        for report in changed_copies(node, disks / node, [volume]):
            assert apply_report(node, report, volume)


async def create_volume(client, disks):
    for name in "abc":
        await client.create(NODE.message(metadata={"name": name}))
    volume = volume_with_copies(disks)
    volume.spec.claimRef.uid = (await client.create(message(claim(volumeName="pvc-1")))).metadata.uid
    await client.create(volume)


async def test_a_copy_is_missing_while_its_disk_or_its_node_is(shell, tmp_path):
    client = shell.master.client
    await create_volume(client, tmp_path)

    async def missing():
        await shell.master.objects.mutate(PERSISTENT_VOLUME, "", "pvc-1", partial(check_disks, tmp_path))
        rows = (await shell.good("volume ls data --no-headers")).splitlines()
        found = {row.split()[0]: row.partition("missing: ")[2] for row in rows}
        assert found.keys() == {REPLICA, "near", "far"}
        return {name: why for name, why in found.items() if why}

    # No node has ever been connected.
    assert await missing() == {}
    await client.delete(NODE, "", "c")
    assert await missing() == {"far": "its node was deleted"}
    for node in "ab":
        (tmp_path / node).rename(tmp_path / f"unplugged-{node}")
    assert (await missing())["near"] == "not on its node's disk"
    listed = await shell.good("volume ls --no-headers")
    assert listed.split()[4:6] == ["<none>", "0"]
    assert listed.endswith(", replica missing, 2 of 2 snapshots missing\n")

    await client.create(NODE.message(metadata={"name": "c"}))
    for node in "ab":
        (tmp_path / f"unplugged-{node}").rename(tmp_path / node)
    assert await missing() == {}
    assert MISSING_COPIES not in (await client.get(PERSISTENT_VOLUME, "", "pvc-1")).metadata.annotations


def test_the_remedy_for_a_lost_volume_offers_no_missing_copy(tmp_path):
    volume = volume_with_copies(tmp_path)
    assert "volume restore data replica" in lost_volume_text(volume, [], lambda node: node != "a")
    (tmp_path / "b").rename(tmp_path / "unplugged")
    check_disks(tmp_path, volume)
    assert "volume restore data far" in lost_volume_text(volume, [], lambda node: node != "a")
    assert "volume restore" not in lost_volume_text(volume, [], lambda node: node == "b")
