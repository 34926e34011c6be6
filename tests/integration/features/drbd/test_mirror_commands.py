"""The commands and metrics that show or wait for a mirrored volume's redundancy, on a master without agents."""

import asyncio
import json
from functools import partial
from pathlib import Path

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.api.grpc.prometheus import _add_object_states
from orchestra.control.controllers.plans.pods import pod_from_template
from orchestra.features.maintenance.commands.draining import DrainOptions, drain
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, POD
from orchestra_agent.daemon.reset import plan_reset
from orchestra_agent.server.monitoring.volume_usage import _provisioned_stats
from tests.conformance.claims import claim, storage_class
from tests.conformance.place import message
from tests.integration.features.diagnosis.leading import diagnosing
from tests.integration.shell import Shell
from tests.mirrored_volumes import RESYNCING, mirrored_volume, mount_claim, set_state, supporting_node
from tests.unit.control.controllers.cluster import replica_set
from tests.waiting import until


async def create_volume(shell: Shell, why_degraded: str) -> None:
    client = shell.master.client
    for name in "ab":
        node = await client.create(supporting_node(name))
        node.status.CopyFrom(supporting_node(name).status)
        await client.update(node, subresource="status")
    volume = mirrored_volume(why_degraded)
    volume.spec.claimRef.uid = (await client.create(message(claim(volumeName="pvc-1")))).metadata.uid
    await client.create(volume)


async def change(shell: Shell, why_degraded: str = "", primary: str = "a") -> int:
    edit = partial(set_state, why_degraded=why_degraded, primary=primary)
    return int(
        (await shell.master.objects.mutate(PERSISTENT_VOLUME, "", "pvc-1", edit)).metadata.resourceVersion
    )


async def problems(shell: Shell) -> str:
    async with diagnosing(shell.master):
        findings = json.loads((await shell("doctor -o json"))[1])["findings"]
    return "\n".join(each["problem"] for each in findings if each["scope"] == "cluster")


async def scrape(shell: Shell, revision: int) -> str:
    metrics = Metrics()
    await _add_object_states(metrics, shell.master.informers, revision)
    return metrics.text()


async def test_the_listing_the_doctor_and_the_metrics_say_whether_a_volume_is_redundant(shell: Shell) -> None:
    labels = 'namespace="default",persistentvolume="pvc-1",persistentvolumeclaim="data"'
    await create_volume(shell, "")
    text = await scrape(shell, await change(shell, RESYNCING))
    assert f"orchestra_volume_redundant{{{labels}}} 0.0\n" in text
    assert f'orchestra_volume_degraded_info{{{labels},reason="{RESYNCING}"}} 1.0\n' in text
    listed = await shell.good("volume ls")
    assert "b (behind)" in listed
    assert listed.endswith(f", not redundant: {RESYNCING}\n")
    assert f"Claim default/data is not redundant: {RESYNCING}" in await problems(shell)

    text = await scrape(shell, await change(shell))
    assert f"orchestra_volume_redundant{{{labels}}} 1.0\n" in text
    assert "degraded" not in text
    assert (await shell("volume ls data"))[1].split() == [
        "NODE",
        "REPLICA",
        "COMPARED",
        "STATUS",
        "a",
        "b",
        "(in",
        "sync)",
        "<never>",
        "redundant",
    ]
    assert "not redundant" not in await problems(shell)


async def test_the_doctor_mentions_mirrors_only_if_a_claim_needs_them(shell: Shell) -> None:
    client = shell.master.client
    await client.create(NODE.message(metadata={"name": "n1"}))
    await client.create(message(storage_class("mirrored", parameters={"replication": "synchronous"})))
    assert "mirrored" not in (await shell("doctor --role=agent"))[1]
    await client.create(message(claim(storageClassName="mirrored")))
    assert "needs two nodes that support it, and none does (node n1: no agent has" in await problems(shell)


async def test_a_drain_waits_for_the_second_copy_and_then_for_the_handover(shell: Shell) -> None:
    client = shell.master.client
    await create_volume(shell, RESYNCING)
    for name in "ab":
        shell.master.liveness.connected(name, "", 0)
    pod = pod_from_template(await client.create(replica_set("db", 1)))
    pod.spec.nodeName = "a"
    mount_claim(pod)
    await client.create(pod)
    said: list[str] = []
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        draining = group.create_task(
            drain(client, "a", DrainOptions(grace_seconds=0), said.append, said.append)
        )
        await until(lambda: f"waiting for the second copy of claim default/data: {RESYNCING}" in said)
        assert (await client.list(POD, "default")).items
        await change(shell)
        await until(lambda: said[-1].startswith("waiting for the move to b of claim default/data"))
        assert not draining.done()
        await change(shell, primary="b")
    assert not [line for line in said if "Warning" in line]


@pytest.mark.parametrize("node", ["a", "b"])
async def test_only_force_drains_the_node_of_the_only_usable_copy(shell: Shell, node: str) -> None:
    await create_volume(shell, "node b: the disk is full")
    if node == "a":
        code, out, err = await shell("drain a --timeout 2s")
        assert (code, "drained" in out) == (1, False)
        assert "timed out waiting for the second copy of claim default/data: node b: the disk is full" in err
    code, _, err = await shell("drain a --force" if node == "a" else "drain b")
    warning = "Warning: claim default/data is not redundant: node b: the disk is full. It is unavailable without node a\n"
    assert (code, err) == (0, warning if node == "a" else "")


@pytest.mark.parametrize("why_degraded", ["", RESYNCING])
def test_a_reset_warns_of_the_only_current_copy(tmp_path: Path, why_degraded: str) -> None:
    (tmp_path / "volumes/pvc-1/mirror").mkdir(parents=True)
    (tmp_path / "held").mkdir()
    (tmp_path / "held/pvc-1.volume").write_bytes(mirrored_volume(why_degraded).SerializeToString())
    steps = plan_reset(tmp_path)
    assert steps[0].startswith("stop mirroring claim default/data, and keep this node's copy in ")
    assert ("warning: only node a has an up-to-date copy of claim default/data" in steps) == bool(
        why_degraded
    )


def test_the_usage_of_a_mirrored_volume_is_that_of_its_file_system(tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to("mounted")
    with pytest.raises(FileNotFoundError):
        _provisioned_stats(tmp_path / "data")
    (tmp_path / "mounted").mkdir()
    # The folder is empty, but its file system holds at least this test's other files.
    (tmp_path / "other").write_bytes(b"x" * (1 << 20))
    assert _provisioned_stats(tmp_path / "data").used_bytes >= 1 << 20
