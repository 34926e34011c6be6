"""A fleet gets restic, takes a scheduled backup, is lost, and returns from that backup and its password."""

import base64
import io
import shutil
import tarfile
from dataclasses import replace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import open_destination
from orchestra.features.backups.hosts import provider
from orchestra.features.backups.hosts.fleet import ensure_restic
from orchestra.features.backups.restic.locating import BUNDLE_EXECUTABLE_PATH
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.rolling_changes import copy_upgrade
from orchestra.hosts.fleet.ssh.shell import SshPool
from tests.integration.features.backups.conftest import bucket  # noqa: F401
from tests.integration.fleet.debian_mirror import Mirror
from tests.integration.fleet.laptop import Laptop
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.test_disasters import DATABASE, RUNS
from tests.integration.laptops.systems import MACOS
from tests.needs import needs, needs_pod_network

pytestmark = [
    needs_pod_network,
    needs("restic", "haproxy"),
    pytest.mark.timeout(1500),
]

BACKUP_FLAGS = {
    "backup-to": "/var/backups/o",
    "backup-volumes": True,
    "backup-password-file": "/etc/password",
}


async def test_a_host_gets_debian_s_restic_and_without_any_keeps_its_working_backups(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", "file:///nowhere")
    monkeypatch.setattr(provider, "OWN_FOLDERS", ())
    mirror = Mirror(tmp_path / "mirror", has_restic=True).archive
    away = DebianArchive((tmp_path / "away").as_uri())
    with Machines(tmp_path, 1) as machines:
        machines.run("pi1", "rm -f $(which -a restic)")
        machines.run("pi1", "cd /usr/local/bin; echo 'echo restic 0.14.0' >restic; chmod +x restic")
        async with SshPool(str(machines.ssh_config)) as ssh:
            for debian, flags in ((away, {}), (away, BACKUP_FLAGS), (mirror, {})):
                assert "orchestra" not in machines.run("pi1", "ls /opt")
                hosts = [
                    InventoryHost("pi1", roles=frozenset(["agent"])),
                    InventoryHost("master", roles=frozenset(["master"]), master=flags),
                ]
                output = io.StringIO()
                fleet = FleetOperation(hosts, ssh, FleetProgress(output), 300)
                node = fleet.remotes[0]
                await node.inspect()
                bundles = BundleBuilder(cache=tmp_path / "cache", say=fleet.print_line, debian=debian)
                await ensure_restic(ProgramSupply(fleet, bundles, node))
                assert ("restic" in output.getvalue()) == (debian is mirror or bool(flags))
                assert ("warning: it gets no restic" in output.getvalue()) == bool(flags)
                assert node.relies_on_other_restic == bool(flags)
                if flags:
                    node.installed = replace(node.installed, release="0.7.0-abc")
                    with pytest.raises(OrchestraError, match="its backups would stop"):
                        await copy_upgrade(bundles, node)
            await releases.prune(node.shell)
            program = f"/opt/orchestra/restic/{BUNDLE_EXECUTABLE_PATH}"
            assert "restic 0.18" in machines.run("pi1", f"env -i {program} version")
            assert "drwx------" not in machines.run(
                "pi1", "ls -ldL /opt/orchestra/restic /opt/orchestra/restic/*"
            )
            await releases.remove_all(node.shell)
            assert "orchestra" not in machines.run("pi1", "ls /opt")


async def test_a_lost_fleet_returns_from_the_bucket_in_one_command(bucket, tmp_path):  # noqa: F811
    with Machines(tmp_path, 2) as machines:
        laptop = Laptop(tmp_path, machines, MACOS)
        (laptop.home / "db.yaml").write_text(DATABASE)
        (laptop.home / "shop").mkdir()
        (laptop.home / "shop/main.py").write_text("import signal\nsignal.pause()\n")
        (laptop.home / "password").write_text("swordfish\n")
        await laptop.type("orchestra fleet up pi1")
        assert "restic 0.18.1" in machines.run(
            "pi1", f"/opt/orchestra/restic/{BUNDLE_EXECUTABLE_PATH} version"
        )
        await laptop.type(f"orchestra push -q shop shop:1 && orchestra apply -f db.yaml && {RUNS}")
        await laptop.type("orchestra exec db-0 -- sh -c 'echo row >/data/rows'")
        await laptop.type("orchestra create secret generic s --from-literal=k=v")
        await laptop.type(
            "orchestra backup enable /var/backups/o --password-file password --schedule @yearly"
        )
        assert "Saved" in await laptop.type("orchestra backup status")

        # The machines do not reach the test's S3 server, so the test copies their folder into the bucket.
        packed = base64.b64decode(machines.run("pi1", "tar -cC /var/backups/o . | base64"))
        async with open_destination(bucket.location) as place:
            with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
                for entry in filter(tarfile.TarInfo.isfile, archive):
                    await place.write(entry.name.removeprefix("./"), archive.extractfile(entry).read())
        machines.power_off("pi1")
        shutil.rmtree(laptop.home / ".orchestra")

        said = await laptop.type(f"orchestra fleet up pi2 --password-file password --restore {bucket.words}")
        assert "claim default/data-db-0 is restored on node pi2" in said
        assert "`orchestra backup enable` resumes them" in said.splitlines()[-1]
        await laptop.type(RUNS)
        assert await laptop.type("orchestra exec db-0 -- cat /data/rows") == "row\n"
        assert await laptop.type("orchestra get secret s -o jsonpath={.data.k}") == "dg=="
        assert "restore" not in machines.run("pi2", "ls /var/lib")
        assert "Saved /var/backups/o/" in await laptop.type("orchestra backup enable")
