"""Host paths, NFS and CSI volumes through a backup and back, with the default settings."""

import asyncio
import os

from orchestra.objects.kinds import POD
from orchestra_agent.volumes.persistent_volumes.folder_names import HALF_RESTORED
from tests.conformance.claims import claim, volume
from tests.conformance.place import pod, shell
from tests.integration.clusters import PATIENT
from tests.integration.csi.rig import IDLE, new_rig
from tests.integration.features.backups.restic_clusters import PASSWORD, site_of
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("restic")]

# The kernel may have no NFS. To the agent, an export is whatever `mount` puts into the spawner's namespace.
MOUNT = """#!/bin/sh
[ "$2" = nfs ] || exec /bin/mount "$@"
exec /bin/mount --bind "${6#*:}" "$8"
"""


def deployment(name, source, replicas=1):
    container = shell(IDLE, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    spec = pod(name, container, volumes=[{"name": "data", **source}])["spec"]
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": spec | {"restartPolicy": "Always"}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


def of_claim(name):
    return {"persistentVolumeClaim": {"claimName": name}}


async def test_all_that_applications_write_is_saved_and_shared_storage_is_restored_only_by_name(
    tmp_path, monkeypatch
):
    home, nas, disks = (tmp_path / each for each in ("home", "nas", "disks"))
    for folder in (tmp_path / "bin", home / "films", nas, disks):
        folder.mkdir(parents=True)
    (tmp_path / "bin/mount").write_text(MOUNT)
    (tmp_path / "bin/mount").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(home / "credentials"))
    (home / "credentials").write_text("{}")
    (home / "films/large").write_bytes(bytes(50_000))
    (tmp_path / "password").write_text(PASSWORD)
    async with site_of(
        agent_flags=("--images=ignore",), master_flags=[PATIENT, "--caller-objects=77"]
    ) as site:
        rig = await new_rig(site.cluster, site.client, disks)
        name = rig.name
        await rig.driver.start()
        await rig.declare()
        await rig.add_volume()
        await rig.place.create(
            volume("nas", nfs={"server": "nas", "path": str(nas)}, accessModes=["ReadWriteMany"]),
            claim("shared", mode="ReadWriteMany", volumeName="nas", storageClassName=""),
            deployment("db", of_claim("data")),
            deployment("nightly", of_claim("shared"), replicas=0),
            deployment("files", {"hostPath": {"path": str(home)}}),
        )

        async def running():
            pods = (await site.client.list(POD, name)).items
            return {each.metadata.uid for each in pods if each.status.phase == "Running"}, len(pods)

        async def settled():
            return (await until(running, lambda found: len(found[0]) == found[1] == 2))[0]

        await settled()
        notes = [each / "note" for each in (home, nas, disks / "volumes/disk")]
        for note in notes:
            note.write_text("x" * 2000)

        assert f"leave out {home}/films" in await site.type(f"backup exclude {home}/films")
        enable = f"backup enable {home}/backups --password-file {tmp_path}/password"
        shown = await site.type(f"{enable} --dry-run")
        sizes = {row.split()[1]: row.split(None, 4)[4] for row in shown.splitlines() if row.startswith(name)}
        assert sizes == {str(home): "2 kB", "data": "2 kB", "shared": "unknown"}
        assert not (home / "backups").exists()
        await site.type(enable)
        await site.type("backup now")
        report = await site.client.backups.report(with_sources=True)
        assert [(each.state, each.good_size) for each in report.sources] == [("Saved", 2000)] * 3
        before = await settled()

        for note in notes:
            note.write_text("newer")
        restore = f"snapshot restore-volumes {home}/backups --password-file {tmp_path}/password"
        assert "name volume/shared" in await site.type(f"backup restore nightly note -n {name}", 1)
        await site.type(restore)
        await site.type(f"{restore.replace('-volumes', '-namespace')} {name}")
        assert [each.read_text() for each in notes] == ["newer"] * 3
        assert await settled() == before

        assert "volume/data" in await site.type(f"backup restore db note -n {name}", code=1)
        assert notes[2].read_text() == "newer"
        await site.type(f"backup restore volume/data note -n {name}")
        assert len(notes[2].read_text()) == 2000
        notes[2].write_text("newer")

        # Restores were killed.
        for each in (nas, disks / "volumes/disk"):
            (each / HALF_RESTORED).mkdir()
        await site.type(f"scale deployment nightly --replicas 1 -n {name}")
        await site.type(f"delete pods -l app=db -n {name}")
        await until(
            lambda: site.client.list(POD, name), lambda pods: str(pods).count("mix of old and new") == 2
        )
        await site.type(f"scale deployment nightly --replicas 0 -n {name}")

        await site.type(f"{restore} {home} data shared -n {name}")
        assert [len(each.read_text()) for each in notes] == [2000] * 3
        assert [each.read_text() for each in nas.glob(".before-restore-*/note")] == ["newer"]
        assert (home / "credentials").exists()
        assert before.isdisjoint(await settled())
        await site.type(f"snapshot restore {restore.split(None, 2)[2]} --data-dir {tmp_path}/new")
        assert "caller-objects: 77" in (tmp_path / "new/flags-of-m1.yaml").read_text()
        await site.type(f"delete deployments --all -n {name}")
        await asyncio.wait_for(rig.until_clean(), 120)
        await rig.driver.stop()
        assert not rig.driver.violations
