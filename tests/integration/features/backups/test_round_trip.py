"""A namespace with every kind of object is saved and restored, and the two states are compared."""

import io
import json
from pathlib import Path

import pytest

from orchestra.cli.main import run
from orchestra.features.backups.control.namespace_plan import STAGES, Stage
from orchestra.objects.kinds import KINDS, POD
from tests.integration.access.secure_master import secure_master
from tests.integration.clusters import PATIENT_COMMAND
from tests.released.stored import lost
from tests.waiting import until

APPLY = f"apply -n shop --server-side --field-manager helm -f {Path(__file__).with_name('every_kind.yaml')}"
POOL = "--load-balancer-pool=192.0.2.1-192.0.2.9"
RESTORED = [kind for kind in KINDS if kind.namespaced and STAGES[kind] is not Stage.NEVER]
CONTROLLERS = "kube-controller-manager"


async def said(master, line):
    code, out, err = await master.run(line)
    assert code == 0, err
    return out + err


async def state_of(master):
    """Returns all that a restore must bring back, by KIND/NAME. Each uid is replaced by such a name."""
    names = ",".join([*(kind.plural for kind in RESTORED), "orders", "notes", "httproutes", "pv", "crd"])
    code, text, err = await master.run(f"get {names} -n shop -o json --show-managed-fields")
    assert code == 0, err
    for each in json.loads(text)["items"]:
        text = text.replace(each["metadata"]["uid"], f"{each['kind']}/{each['metadata']['name']}")
    found = {}
    for each in json.loads(text)["items"]:
        metadata = each["metadata"]
        managers = {
            f"{entry['manager']} {entry['operation']}": entry["fieldsV1"]
            for entry in metadata.get("managedFields", [])
            if entry["manager"] != CONTROLLERS and entry.get("subresource") != "status"
        }
        if not managers and each["kind"] not in ("ReplicaSet", "ControllerRevision"):
            continue
        metadata.update(managedFields=managers, resourceVersion="", creationTimestamp="", generation=0)
        if each["kind"] == "PersistentVolumeClaim":
            each["status"] = each["status"]["phase"]
        elif metadata["uid"] == "Job/half":
            each["status"] = each["status"].get("completedIndexes")
        elif each["kind"] not in ("Job", "CronJob", "Service", "Order", "Note"):
            each.pop("status", None)
        if metadata["uid"] == "Secret/token":
            each["data"] = sorted(each["data"])
        found[metadata["uid"]] = each
    return found


async def until_state(master, wanted):
    async def differences():
        found = await state_of(master)
        return [*lost(wanted, found), *lost(found, wanted, "restored")]

    await until(differences, lambda found: not found)


async def fill(master):
    """Creates the objects, and gives them a past."""
    client = master.owner
    await said(master, APPLY)

    async def set_status(kind, name, status):
        await client.patch(kind, "shop", name, {"status": status}, "merge", subresource="status")

    async def until_count(kind, count, labels=""):
        found = await until(
            lambda: client.list(kind, "shop", labels=labels), lambda got: len(got.items) == count
        )
        return found.items

    for name in ("done", "half"):
        (pod,) = await until_count(POD, 1, f"job-name={name}")
        await set_status(POD, pod.metadata.name, {"phase": "Succeeded"})
    await said(master, "wait -n shop job/done --for=condition=complete")
    await until(lambda: client.get("job", "shop", "half"), lambda job: job.status.completedIndexes)
    await until_count("controllerrevisions", 2)
    await until_count("replicasets", 1)
    await said(master, "rollout restart -n shop deployment/web statefulset/db daemonset/everywhere")
    await until_count("controllerrevisions", 4)
    await until_count(POD, 2, "app=web")
    await set_status("orders.example.com", "paid", {"receipt": 17})
    await set_status("cronjob", "rarely", {"lastSuccessfulTime": "2026-03-01T02:30:00Z"})
    await set_status("service", "web", {"loadBalancer": {"ingress": [{"ip": "192.0.2.7", "ipMode": "VIP"}]}})
    uid = (await client.get("orders.example.com", "shop", "paid"))["metadata"]["uid"]
    owner = {"apiVersion": "example.com/v1", "kind": "Order", "name": "paid", "uid": uid}
    await client.patch("deployment", "shop", "web", {"metadata": {"ownerReferences": [owner]}})
    await until(lambda: client.get("pvc", "shop", "share"), lambda claim: claim.status.phase == "Bound")
    await until(lambda: client.get("secret", "shop", "token"), lambda secret: "token" in secret.data)


class Interrupted(BaseException):
    pass


class InterruptingOutput(io.StringIO):
    def write(self, text):
        if "job.batch/done created" in text:
            raise Interrupted
        return super().write(text)


async def check_copy(master, restore):
    client = master.owner
    warnings = await said(master, f"{restore} --to-namespace copy")
    for text in ('release "shop" is left out', "belongs to the claim shop/share", "yesterday is left out"):
        assert text in warnings
    assert not (await client.get("service", "copy", "outside")).spec.externalIPs
    assert "status" not in await client.get("orders.example.com", "copy", "paid")
    assert (await client.get("rolebinding", "copy", "reader")).subjects[0].name.endswith(":copy")
    assert list((await client.get("configmap", "copy", "settings")).metadata.annotations.values()) == ["copy"]
    (token,) = (await client.list("secrets", "copy")).items
    assert token.data.get("token") != (await client.get("secret", "shop", "token")).data["token"]
    await said(master, f"{restore} --to-namespace copy --overwrite")


async def test_every_kind_returns_as_it_was_saved(tmp_path):
    restore = f"snapshot restore-namespace {tmp_path}/backup shop"
    async with secure_master(tmp_path / "old", POOL) as master:
        await fill(master)
        saved = await state_of(master)
        assert {kind.kind for kind in RESTORED} <= {each["kind"] for each in saved.values()}
        await said(master, f"snapshot save {tmp_path}/backup")
        await check_copy(master, restore)
        await until_state(master, saved)

        await said(master, "delete -n shop pvc/share limitrange/claims service/web")
        await said(master, """patch -n shop configmap/settings -p '{"data": {"version": "2"}}'""")
        await said(master, f"{restore} --overwrite")
        await until_state(master, saved)

    async with secure_master(tmp_path / "new", POOL) as master:
        words = ["--server", master.address, PATIENT_COMMAND, *restore.split()]
        with pytest.raises(Interrupted):
            await run(words, out=InterruptingOutput(), err=io.StringIO())
        assert "/urgent, which this cluster lacks" in await said(master, restore)
        await until_state(master, saved)
        pods = await until(lambda: master.owner.list(POD, "shop", labels="job-name"), lambda got: got.items)
        assert [pod.metadata.name.rpartition("-")[0] for pod in pods.items] == ["half-1"]
