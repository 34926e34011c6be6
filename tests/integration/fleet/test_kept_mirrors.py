"""An uninstalled host keeps its mirrored volumes for the next cluster."""

import io
from pathlib import Path

from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.kept.volumes import read_manifest, record_kept_volumes
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import Installation
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.ssh.shell import SshPool
from orchestra.objects.volumes.drbd import Mirror, read_mirror
from tests.mirrored_volumes import RESYNCING, mirrored_volume
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS

pytestmark = needs_root


async def test_the_image_is_listed_and_outlives_a_deleted_copy(tmp_path: Path) -> None:
    copy = tmp_path / "volumes/pvc-1/mirror"
    copy.mkdir(parents=True)
    (copy / "image").write_text("blocks")
    (copy.parent / "data").symlink_to("mirror/mounted/data")
    (tmp_path / "held").mkdir()
    (tmp_path / "held/pvc-1.volume").write_bytes(mirrored_volume(RESYNCING).SerializeToString())
    out = io.StringIO()
    async with SshPool() as pool:
        host = InventoryHost("a", is_local=True)
        (remote,) = FleetOperation([host], pool, FleetProgress(out), DEADLINE_SECONDS).remotes
        remote.installed = Installation(settings={"agent": {"data-dir": str(tmp_path)}})
        assert await record_kept_volumes(remote, ()) == [("claim default/data", str(copy))]
        (listed,), _ = await read_manifest(remote)
    assert read_mirror(listed) == Mirror(serial=2, link=8, is_formatted=True)
    assert "warning: it has the only up-to-date copy of the claim default/data" in out.getvalue()
    (copy / "image").unlink()
    assert (copy / "kept-image").read_text() == "blocks"
