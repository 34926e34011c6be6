"""Restores that create a claim: no pod sees its empty volume, and a claim that appears meanwhile is kept."""

import io
import subprocess
import sys

from orchestra.cli.main import run
from orchestra.features.backups.control.restored_state import RESTORER
from orchestra.objects import volumes
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import EVENT, PERSISTENT_VOLUME, POD
from tests.integration.clusters import PATIENT_COMMAND, until_objects
from tests.integration.features.backups.restic_clusters import site_of
from tests.released.stored import lost
from tests.waiting import until

CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {volume.kubernetes.io/selected-node: n1}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
READER = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      nodeName: "NODE"
      terminationGracePeriodSeconds: 0
      containers:
      - name: reader
        command: [sh, -c, "cat /data/rows >/data/NAME; exec sleep 1000"]
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""


async def back_up_and_delete_claim(site, folder, volume_patch=None):
    """Saves `folder/backup`, in which the claim `data` has the file `rows`."""
    (folder / "claim.yaml").write_text(CLAIM)
    await site.type(f"apply -f {folder}/claim.yaml")

    def is_provided(found):
        return any(volumes.PROVIDED in each.metadata.annotations for each in found.values())

    await until_objects(site.client, PERSISTENT_VOLUME, "", is_provided)
    if volume_patch:
        (volume,) = (await site.client.list(PERSISTENT_VOLUME)).items
        await site.client.patch(PERSISTENT_VOLUME, "", volume.metadata.name, volume_patch)
    (await site.data("default", "data")).joinpath("rows").write_text("saved")
    await site.type(f"snapshot save {folder}/backup --volumes")
    await site.type("delete pvc/data")


async def test_pods_wait_for_the_data_of_a_new_claim_even_after_a_failed_restore(tmp_path):
    # The scheduler holds back the first pod, and the node's agent the second.
    nodes = {"scheduled": "", "pinned": "n1"}
    readers = (READER.replace("NAME", name).replace("NODE", node) for name, node in nodes.items())
    (tmp_path / "readers.yaml").write_text("---".join(readers))
    async with site_of() as site:
        await back_up_and_delete_claim(site, tmp_path)
        restore = f"snapshot restore-volumes {tmp_path}/backup data"
        assert '"gone" not found' in await site.type(f"{restore} --to gone", 1)
        await site.type(f"apply -f {tmp_path}/readers.yaml")

        def are_both_waiting(events):
            waiting = (each for each in events.values() if "waits for its data from a backup" in each.message)
            return {each.involvedObject.name.partition("-")[0] for each in waiting} == nodes.keys()

        await until_objects(site.client, EVENT, "default", are_both_waiting)
        await site.type(restore.removesuffix(" data"))
        data = await site.data("default", "data")
        for name in nodes:
            assert await until((data / name).read_text, retry_on=FileNotFoundError) == "saved"
        assert not [path for name in nodes for path in data.parent.glob(f"snapshots/before-*/{name}")]


async def test_a_recreated_claim_is_restored_only_by_name_and_its_pod_waits_meanwhile(tmp_path):
    (tmp_path / "reader.yaml").write_text(READER.replace("NAME", "reader").replace("NODE", ""))
    async with site_of() as site:
        await back_up_and_delete_claim(site, tmp_path)
        await site.type(f"apply -f {tmp_path}/claim.yaml -f {tmp_path}/reader.yaml")
        await site.type("rollout status deployment/reader")
        data = await site.data("default", "data")
        await until((data / "reader").exists)
        said = await site.type(f"snapshot restore-volumes {tmp_path}/backup", 1)
        assert "claim default/data: it was created again" in said
        by_name = said.splitlines()[-1].strip().removeprefix("orchestra ")

        await site.type(f"{by_name} --to gone", 1)

        def is_only_pending(pods):
            return [each.status.phase for each in pods.values()] == ["Pending"]

        await until_objects(site.client, POD, "default", is_only_pending)
        await site.type(by_name)
        assert await until((data / "reader").read_text, retry_on=FileNotFoundError) == "saved"
        assert list(data.parent.glob("snapshots/before-*/reader"))
        assert "keeps the data" in await site.type(f"snapshot restore-volumes {tmp_path}/backup")

        # The pod keeps the deleted claim in place, and a restore into that would be lost with it.
        (data / "rows").write_text("newer")
        await site.type("delete pvc/data --wait=false")
        assert "keeps its data" in await site.type(by_name)
        restored = await site.data("default", "data")
        assert await until((restored / "reader").read_text, retry_on=FileNotFoundError) == "saved"
        assert (data / "rows").read_text() == "newer"


async def test_a_new_volume_gets_the_settings_of_the_saved_one(tmp_path):
    annotations = {"note": "precious", "orchestra.dev/backup": "true", "orchestra.dev/backup-exclude": "tmp"}
    settings = {
        "metadata": {"labels": {"tier": "gold"}, "annotations": annotations},
        "spec": {"persistentVolumeReclaimPolicy": "Retain", "capacity": {"storage": "1100Mi"}},
    }
    async with site_of() as site:
        await back_up_and_delete_claim(site, tmp_path, settings)
        for namespace, words in (("a", "restore-volumes {} data"), ("b", "restore-namespace {} default")):
            await site.type(f"snapshot {words.format(tmp_path / 'backup')} --to-namespace {namespace}")
            claim = await site.client.get("pvc", namespace, "data")
            volume = await site.client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
            assert list(lost(settings, to_json(volume))) == []
            assert RESTORER not in {each.manager for each in claim.metadata.managedFields}


async def test_a_claim_that_appears_during_the_restore_of_a_namespace_keeps_its_data(tmp_path):
    async with site_of() as site:
        await site.type("create configmap settings")
        await back_up_and_delete_claim(site, tmp_path)
        await site.type("delete configmap/settings")
        flags = ["--server", site.server, PATIENT_COMMAND]

        class Output(io.StringIO):
            def write(self, text):
                # The command has looked for the claim, and has not created it yet.
                if "configmap/settings created" in text:
                    words = ["apply", "-f", tmp_path / "claim.yaml", *flags]
                    subprocess.run([sys.executable, "-m", "orchestra", *words], check=True)
                return super().write(text)

        out = Output()
        words = ["snapshot", "restore-namespace", f"{tmp_path}/backup", "default", *flags]
        assert await run(words, out=out, err=out) == 0, out.getvalue()
        assert "persistentvolumeclaim/data exists, and is kept" in out.getvalue()
