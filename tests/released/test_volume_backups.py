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
        # With the same flags, this version's master also takes a full copy, here from the old agent.
        for name, flags in (("old", {"code": old}), ("new", {})):
            await site.stop("m1")
            schedule = RARELY if name == "old" else "--backup-schedule=@every 1s"
            await site.start("m1", *MASTER, f"--backup-to={name}", "--backup-volumes", schedule, **flags)
            await until(lambda name=name: list(tmp_path.glob(f"{name}/*.snapshot")))
    async with site_of() as cluster:
        for name in ("old", "new"):
            await cluster.type(f"snapshot restore-volumes {tmp_path / name} data --to-namespace {name}")
            assert (await cluster.data(name, "data")).joinpath("rows").read_bytes() == content
