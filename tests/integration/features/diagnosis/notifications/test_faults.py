"""Real faults of a real cluster each give one message and one recovery, through an outage and new leaders."""

import json
import os
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

from orchestra.objects.kinds import SECRET
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT, PATIENT_COMMAND, cluster_of
from tests.integration.features.diagnosis.notifications.receiver import receiving
from tests.needs import needs, needs_pod_network, needs_root
from tests.unit.features.ingress.control.leader import ingress
from tests.unit.features.ingress.control.tls import pair, secret
from tests.waiting import until

# What names each fault in a message, and its cause.
FAULTS = {
    "node/n2": "This affects deployment/pinned in default",
    "deployment/crash in default": "exit code 7",
    "job/report in default": "exit code 3",
    "Backups fail": "Not a directory",
    "disk of node n1": "% is used",
    "ingress/shop in default": "default/tls expires in",
}


def workload(kind, name, script, node="n1"):
    container = {
        "name": "main",
        "command": ["sh", "-c", script],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    pod = {
        "containers": [container],
        "nodeSelector": {"kubernetes.io/hostname": node},
        "terminationGracePeriodSeconds": 0,
        "restartPolicy": "Never" if kind == "Job" else "Always",
    }
    spec = {"backoffLimit": 0} if kind == "Job" else {"selector": {"matchLabels": {"app": name}}}
    return {
        "apiVersion": "batch/v1" if kind == "Job" else "apps/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {**spec, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}},
    }


def faults_in(paragraphs):
    return sorted(next((fault for fault in FAULTS if fault in each), each) for each in paragraphs)


@pytest.fixture
def small_disk(tmp_path):
    folder = tmp_path / "cluster" / "n1"
    folder.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m,mode=755", "disk", folder], check=True)
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


@needs_root
@needs_pod_network
@needs("haproxy")
async def test_each_fault_gives_one_message_and_one_recovery(tmp_path, small_disk):
    backups = tmp_path / "backups"
    backups.write_text("in the way")
    options = {
        "masters": 3,
        "keep": False,
        "data_dir": small_disk.parent,
        "master_flags": [PATIENT, f"--backup-to={backups}", "--backup-schedule=@every 10s"],
        "agent_flags": ["--eviction-hard=nodefs.available<1%"],
    }
    async with receiving(is_reachable=False) as receiver, cluster_of(2, **options) as (cluster, client):

        async def run(line, code=0):
            result, out, err = await typed(f"{line} --server={cluster.server} {PATIENT_COMMAND}")
            assert result == code, out + err
            return out + err

        async def apply(*items):
            (tmp_path / "all.json").write_text(
                json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
            )
            await run(f"apply -f {tmp_path}/all.json")

        async def waiting():
            return sum(each.waiting for each in await client.notification_destinations())

        async def kill_the_leader():
            # This write follows the notifier's last one.
            await run("annotate namespace default --overwrite written=" + os.urandom(4).hex())
            leader = await cluster.leader()
            cluster.kill(leader)
            await cluster.leader(but=leader.name)
            await cluster.restart(leader)

        await apply(
            workload("Deployment", "web", f"exec {sys.executable} -m http.server 8080"),
            workload("Deployment", "pinned", "exec sleep 1000", node="n2"),
            workload("Deployment", "crash", "echo swordfish; sleep 1; exit 7"),
            workload("Job", "report", "echo swordfish; exit 3"),
        )
        await run("expose deployment/web --port=80 --target-port=8080")
        await run("rollout status deployment/pinned")
        await run("rollout status deployment/web")
        await client.create(secret("tls", *pair("shop.test", ends=datetime.now(UTC) + timedelta(days=3))))
        await client.create(ingress("shop", "shop.test/ web", tls={"tls": ["shop.test"]}))
        cluster.kill_machine(cluster.agents["n2"])
        disk = shutil.disk_usage(small_disk)
        with (small_disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, disk.free - disk.total * 8 // 100)

        # The killed masters take as long to return as the machine's load makes them.
        await run("notify mute master")
        assert "connection refused" in await run(f"notify add http://{receiver.address}/ --after=5s", code=1)
        await until(waiting, lambda count: count >= len(FAULTS))
        await until(lambda: run("status -o json", code=1), lambda out: "notification/webhook" in out)
        # The next leader can know of this Job only from the store.
        await run("delete job report")
        await kill_the_leader()
        await receiver.start()
        await until(receiver.recoveries)
        assert faults_in(receiver.problems()) == sorted(FAULTS)
        for paragraph in receiver.problems():
            assert FAULTS[faults_in([paragraph])[0]] in paragraph
        assert [each["type"] for each in receiver.messages] == ["info", "failure", "success"]
        assert receiver.recoveries()[0].endswith("(it was deleted)")

        await until(waiting, lambda count: count == 0)
        await kill_the_leader()
        await run("rollout restart deployment/web")
        await run("rollout status deployment/web")
        assert faults_in(receiver.recoveries()) == ["job/report in default"]

        backups.unlink()
        (small_disk / "filler").unlink()
        await cluster.restart(cluster.agents["n2"])
        await apply(workload("Deployment", "crash", "exec sleep 1000"))
        renewed = await client.get(SECRET, "default", "tls")
        renewed.data.update(secret("tls", *pair("shop.test")).data)
        await client.update(renewed)
        await until(receiver.recoveries, lambda found: len(found) >= len(FAULTS))
        await until(waiting, lambda count: count == 0)
        print(*(f"{each['title']}\n{each['message']}\n" for each in receiver.messages), sep="\n")
        assert faults_in(receiver.problems()) == faults_in(receiver.recoveries()) == sorted(FAULTS)
        assert "swordfish" not in str(receiver.messages)
