"""A release's scheduled backup with a volume and an image is restored by this version, in another cluster."""

import os
from pathlib import Path

import pytest

from tests.integration.features.backups.restic_clusters import site_of
from tests.integration.features.backups.test_contents import pieces
from tests.integration.features.backups.test_scheduled import RARELY
from tests.released.site import Site
from tests.released.versions import VERSIONS, is_at_least, old_code
from tests.variants import exhaustive_except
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


@pytest.mark.parametrize(
    "version", exhaustive_except(["0.5.0", "0.7.0"], VERSIONS[VERSIONS.index("0.5.0") :])
)
async def test_the_volumes_and_images_of_a_scheduled_backup_restore(version: str, tmp_path: Path) -> None:
    old = old_code(version)
    (tmp_path / "password").write_text("correct horse battery staple")
    # Without a password, which came with 0.6.0, the file has a full copy of the volume.
    has_password = is_at_least(version, "0.6.0")
    flags = ["--backup-to=backups", "--backup-volumes", "--backup-images", RARELY]
    backup = f"{tmp_path}/backups"
    keys = "" if has_password else f"--key-file={tmp_path}/m1/master.keys"
    if has_password:
        flags.append("--backup-password-file=password")
        backup += f" --password-file={tmp_path}/password"
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/main.py").write_text("print('hello')")
    (tmp_path / "shop/model").write_bytes(os.urandom(3 << 20))
    content = os.urandom(3 << 20)
    (tmp_path / "claim.yaml").write_text(CLAIM)
    async with Site(tmp_path) as site:
        await site.start("m1", *MASTER, code=old)
        await site.until_listening("127.84.0.1", 7170)
        await site.start("n1", *AGENT, code=old)
        await site.until_done("wait", "node/n1", "--for=condition=Ready", "-s", ADDRESS, code=old)
        await site.until_done("apply", "-f", "claim.yaml", "-s", ADDRESS, code=old)
        (data,) = await until(lambda: list(tmp_path.glob("n1/volumes/*/data")))
        (data / "rows").write_bytes(content)
        await until(
            lambda: site.printed("get", "pv", "-o", "yaml", "-s", ADDRESS, code=old),
            lambda printed: "orchestra.dev/provided" in printed,
        )
        await site.until_done("push", "-q", "shop", "shop:1", "-s", ADDRESS, code=old)
        await site.stop("m1")
        await site.start("m1", *MASTER, *flags, code=old)
        await until(lambda: list(tmp_path.glob("backups/*.snapshot")))
    async with site_of() as cluster:
        await cluster.type(f"snapshot restore-volumes {backup} data --to-namespace restored")
        assert (await cluster.data("restored", "data")).joinpath("rows").read_bytes() == content
        await cluster.type(f"snapshot restore {backup} --data-dir {tmp_path}/new {keys}")
    assert pieces(tmp_path / "new") == pieces(tmp_path / "m1") != {}
