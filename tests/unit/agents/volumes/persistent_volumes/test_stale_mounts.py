"""What a node reports of a volume whose running pod has another directory than the volume's folder."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.control.agents.reports.volumes import apply_report
from orchestra.control.controllers.storage.plans.missing_data import lacks_data, lost_volume_text
from orchestra.objects import volumes
from orchestra.objects.problems.missing_data import IN_USE_BY_READER, IN_USE_DELETED, IN_USE_MOVED
from orchestra.objects.volumes.versions import BEFORE_PLACE_IN_USE, FAILURE, FOLDER_IS_MISSING, FOUND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage
from orchestra_agent.volumes.persistent_volumes.catalog import StaleMount, VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.folders import DiskFolders
from orchestra_agent.volumes.persistent_volumes.provisioner import VolumeProvisioner

WRITER = StaleMount(True, f"/data {IN_USE_MOVED} /aside (pod default/db)")
READER = StaleMount(False, f"/data {IN_USE_BY_READER} (pod default/web)")


def provided_volume():
    annotations = {volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "1Gi"}
    volume = storage.PersistentVolume(
        metadata={"name": "pv", "annotations": annotations},
        spec={"claimRef": {"namespace": "default", "name": "data"}},
    )
    volume.spec.capacity["storage"].string = "1Gi"
    volumes.set_home(volume, volumes.VOLUMES_FOLDER)
    volumes.set_node(volume, "n1")
    return volume


def send_list(catalog, volume):
    catalog.start_list()
    order = wire.Order(object=wire.OrderedObject(persistent_volume=volume))
    catalog.handle(wire.Orders(orders=[order], synced=True))


@asynccontextmanager
async def node_with_writer(data_dir, volume):
    catalog, reports = VolumeCatalog(), asyncio.Queue()
    send_list(catalog, volume)
    catalog.use("writer", {"pv"})
    catalog.set_stale_mounts("pv", {"writer": WRITER})
    provisioner = VolumeProvisioner(
        "n1", catalog, DiskFolders(data_dir, are_mounted=True), reports.put_nowait
    )
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(provisioner.run())
        yield catalog, reports
        running.cancel()


async def test_a_folder_that_has_only_moved_is_missing_and_its_place_is_named(tmp_path):
    volume = provided_volume()
    async with node_with_writer(tmp_path, volume) as (_, reports):
        assert apply_report("n1", await reports.get(), volume)
    assert lacks_data(volume, has_node=True)
    cause, remedy = lost_volume_text(volume, [], lambda _: True).splitlines()
    assert cause.endswith(f"is missing on node n1. Also, {WRITER.why}")
    assert remedy.startswith("the pod's newest data is in the moved folder")


async def test_a_failure_that_the_last_leader_has_not_stored_is_reported_again(tmp_path):
    volume = provided_volume()
    (tmp_path / volumes.home_of(volume) / volumes.DATA_FOLDER).mkdir(parents=True)
    async with node_with_writer(tmp_path, volume) as (catalog, reports):
        assert (await reports.get()).failure == WRITER.why
        send_list(catalog, volume)
        assert (await reports.get()).failure == WRITER.why
        catalog.set_stale_mounts("pv", {})
        assert (await reports.get()).provided == "1Gi"


async def test_a_volume_that_starts_empty_forgets_the_former_folder(tmp_path):
    volume = provided_volume()
    del volume.metadata.annotations[volumes.PROVIDED]
    async with node_with_writer(tmp_path, volume) as (catalog, reports):
        assert (await reports.get()).provided == "1Gi"
        assert catalog.stale_mount("pv") is None


@pytest.mark.parametrize(
    ("failure", "leaves_notice"),
    [
        (WRITER.why, True),
        (READER.why, False),
        (f"/data {IN_USE_DELETED}", False),
        (f"/data{FOLDER_IS_MISSING}{BEFORE_PLACE_IN_USE}{WRITER.why}", False),
    ],
)
def test_only_a_writers_replaced_folder_leaves_a_notice(failure, leaves_notice):
    volume = provided_volume()
    volume.metadata.annotations.update({FAILURE: failure, FOUND: "Earlier"})
    assert apply_report("n1", wire.VolumeReport(provided="1Gi"), volume)
    assert FAILURE not in volume.metadata.annotations
    notice = volume.metadata.annotations[FOUND]
    assert (failure in notice, notice.endswith("Earlier")) == (leaves_notice, True)


def test_only_another_pod_that_still_writes_has_the_data():
    catalog = VolumeCatalog()
    for uid in ("reader", "writer"):
        catalog.use(uid, {"pv"})
    catalog.set_stale_mounts("pv", {"reader": READER, "writer": WRITER})
    assert catalog.why_data_elsewhere("pv") == WRITER.why
    assert catalog.why_data_elsewhere("pv", except_uid="writer") == ""
    catalog.use("writer", set())
    assert (catalog.why_data_elsewhere("pv"), catalog.stale_mount("pv")) == ("", READER)
