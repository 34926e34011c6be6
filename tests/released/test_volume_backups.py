"""A scheduled backup with volumes that version 0.5.0 has taken is restored by this one, in another cluster."""

import os
from pathlib import Path

from tests.integration.backups.restic_clusters import site_of
from tests.integration.backups.test_scheduled import RARELY
from tests.released.site import Site
from tests.released.versions import old_code
from tests.waiting import until

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {volume.kubernetes.io/selected-node: n1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
ADDRESS = "127.84.0.1:7170"
MASTER = ("master", "--data-dir", "m1", "--listen", ADDRESS)
AGENT = ("agent", "--name", "n1", "--data-dir", "n1", "--master", ADDRESS, "--network", "host")


async def test_volumes_that_were_appended_to_a_backup_still_restore(tmp_path: Path) -> None:
    old = old_code("0.5.0")
    content = os.urandom(3 << 20)
    (tmp_path / "claim.yaml").write_text(CLAIM)
    async with Site(tmp_path) as site:
        await site.start("m1", *MASTER, code=old)
        await site.until_listening("127.84.0.1", 7170)
        await site.start("n1", *AGENT, code=old)
        await site.until_done("apply", "-f", "claim.yaml", "-s", ADDRESS, code=old)
        (data,) = await until(lambda: list(tmp_path.glob("n1/volumes/*/data")))
        (data / "rows").write_bytes(content)
        await until(
            lambda: site.printed("get", "pv", "-o", "yaml", "-s", ADDRESS, code=old),
            lambda printed: "orchestra.dev/provided" in printed,
        )
        await site.stop("m1")
        await site.start("m1", *MASTER, "--backup-to=backups", "--backup-volumes", RARELY, code=old)
        await until(lambda: list(tmp_path.glob("backups/*.snapshot")))
    async with site_of() as cluster:
        await cluster.type(f"snapshot restore-volumes {tmp_path}/backups data --to-namespace restored")
        assert (await cluster.data("restored", "data")).joinpath("rows").read_bytes() == content
