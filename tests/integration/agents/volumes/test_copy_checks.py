"""A node notices a lost folder whatever the state of its other disks, and raises no false alarm."""

import asyncio
import os

from orchestra.objects import volumes
from orchestra.pb import core, storage
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.copy_checks import check_copies
from orchestra_agent.volumes.persistent_volumes.data_folders import DataFolders
from orchestra_agent.volumes.persistent_volumes.folder_places import find_displaced_mount
from tests.needs import needs_root


def volume_in(folder):
    annotations = {volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "true"}
    volume = storage.PersistentVolume(metadata={"name": folder.name, "annotations": annotations})
    volumes.set_home(volume, str(folder))
    volumes.set_node(volume, "n1")
    return volume


async def no_containers():
    return {}


@needs_root
async def test_a_disk_that_hangs_hides_no_loss_on_another(tmp_path):
    hung = tmp_path / "hung"
    hung.mkdir()
    # Nobody answers the requests of this file system.
    fd = os.open("/dev/fuse", os.O_RDWR)
    syscalls.mount("driver", str(hung), "fuse", 0, f"fd={fd},rootmode=40000,user_id=0,group_id=0")
    catalog = VolumeCatalog()
    catalog.volumes = {"hung": volume_in(hung), "lost": volume_in(tmp_path / "lost")}
    catalog.is_current = True
    before = dict(catalog.volumes)
    folders = DataFolders("n1", tmp_path, catalog, {}.get, no_containers)
    checking = asyncio.create_task(check_copies("n1", tmp_path, catalog, print, folders))
    try:
        # A new object makes the provisioner look at the folder.
        await asyncio.wait_for(catalog.wait_for(lambda: catalog.volumes["lost"] is not before["lost"]), 120)
        assert catalog.volumes["hung"] is before["hung"]
    finally:
        checking.cancel()
        await asyncio.wait([checking])
        os.close(fd)
        syscalls.unmount(str(hung))


async def test_a_mount_of_the_node_is_not_that_of_a_container_without_a_namespace(tmp_path):
    container = {"name": "main", "volumeMounts": [{"name": "data", "mountPath": "/sys"}]}
    pod = core.Pod(metadata={"uid": "u"}, spec={"containers": [container], "volumes": [{"name": "data"}]})
    directories = {"u/main": f"/proc/{os.getpid()}"}
    assert await find_displaced_mount(str(tmp_path), [pod], directories, lambda *_: str(tmp_path)) is None
