"""Logs outlive their pod and a power cut, need the usual permissions, and end with their namespace."""

import json

import pytest

from orchestra.base.errors import NotFound
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.waiting import until

CONTAINER = {"name": "main", "command": ["sh", "-c", "echo password refused; exit 3"]}
JOB = {
    "apiVersion": "batch/v1",
    "kind": "Job",
    "metadata": {"name": "nightly"},
    "spec": {
        "backoffLimit": 1,
        "template": {"spec": {"restartPolicy": "OnFailure", "containers": [CONTAINER]}},
    },
}


async def test_the_life_of_a_deleted_pods_log(tmp_path):
    (tmp_path / "job.json").write_text(json.dumps(JOB))
    async with cluster_of(1, keep=False) as (cluster, client):
        agent = next(each for each in cluster.members() if each.name == "n1")
        archive = cluster.data_dir / "n1" / "deleted-pods"

        async def run(line):
            code, out, err = await typed(f"--server {cluster.server} {PATIENT_COMMAND} -n shop {line}")
            return f"{out}{err}exit {code}"

        async def said(line, *texts):
            return await until(lambda: run(line), lambda out: all(each in out for each in texts))

        await said("create namespace shop", "exit 0")
        await said(f"apply -f {tmp_path / 'job.json'}", "exit 0")
        await said("run web --image= --command -- sh -c 'echo serving; exec sleep 1000'", "exit 0")
        await said("logs job/nightly", "password refused", "was deleted", "exit code 3", "exit 0")
        await said("why nightly", "has been deleted", "| password refused", "exit 3")
        await said("logs job/nightly -c other", "only of: main", "exit 1")
        (pod,) = (await client.deleted_pods("shop")).pods

        await said("create role reader --verb=get,list --resource=pods,jobs", "exit 0")
        await said("create rolebinding reader --role=reader --user=ada", "exit 0")
        assert "password" not in await said("why nightly --as ada", "You may not read the logs")
        await said(f"logs {pod.name} --deleted --as ada", "Forbidden")
        await said(f"create role logs --verb=get --resource=pods/log --resource-name={pod.name}", "exit 0")
        await said("create rolebinding logs --role=logs --user=ada", "exit 0")
        await said(f"logs {pod.name} --as ada", "password refused")
        await said("logs --deleted --as ada", "Forbidden")
        for namespace, name in (("default", pod.name), ("shop", "web"), ("shop", "")):
            with pytest.raises(NotFound):
                await anext(client.logs(namespace, name, deleted=pod))

        await said("logs web", "serving")
        await until(
            lambda: any(b"echo serving" in each.read_bytes() for each in archive.parent.glob("kept/pod*"))
        )
        cluster.kill_machine(agent)
        await said("delete pod/web job/nightly --force --grace-period=0", "exit 0")
        await said("logs --deleted", "1 node could not be asked")
        await cluster.restart(agent)
        await said("logs job/nightly", "password refused")
        await said("logs web", "serving", "was deleted")
        await said("why web", "That pod was deleted")
        await said("why nightly", "That Job was deleted", "logs job/nightly", "exit 1")

        cluster.kill_machine(agent)
        await said("delete namespace shop", "exit 0")
        await said("create namespace shop", "exit 0")
        assert any(archive.iterdir())
        await cluster.restart(agent)
        found = await until(lambda: client.deleted_pods("shop"), lambda found: not found.missing_nodes)
        assert not found.pods
        await until(lambda: not any(archive.iterdir()))
