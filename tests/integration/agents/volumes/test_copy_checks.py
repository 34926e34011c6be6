"""A node notices a lost folder, whatever the state of its other disks."""

import asyncio
import os

from orchestra.objects import volumes
from orchestra.pb import storage
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.copy_checks import check_copies
from orchestra_agent.volumes.persistent_volumes.data_folders import DataFolders
from tests.needs import needs_root


def volume_in(folder):
    annotations = {volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "true"}
    volume = storage.PersistentVolume(metadata={"name": folder.name, "annotations": annotations})
    volumes.set_home(volume, str(folder))
    volumes.set_node(volume, "n1")
    return volume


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
    folders = DataFolders("n1", tmp_path, catalog, {}.get, None)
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
