"""CSI volumes through the loss of the driver's pod, of the agent and of the machine."""

import os
import signal
import sys
from pathlib import Path

import pytest

from orchestra.objects.kinds import POD, VOLUME_ATTACHMENT
from tests import csi_driver
from tests.conformance.place import Manifest, container, is_deleting, is_running, pod, restarts
from tests.integration.clusters import cluster_of
from tests.integration.csi.rig import IDLE, NODE_NAME, Rig, new_rig
from tests.needs import needs_root
from tests.waiting import until

pytestmark = [needs_root, pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("csi")]

# Copies the file `question` to `answer`, which shows that the pod still has the volume.
_ECHO = "trap exit TERM; while :; do cp /data/question /data/answer 2>/dev/null; sleep 0.05; done"


def _driver_pod(rig: Rig) -> Manifest:
    """The test driver as drivers are deployed: privileged, with the kubelet's folder."""
    mounts = [
        {"name": "kubelet", "mountPath": "/var/lib/kubelet", "mountPropagation": "Bidirectional"},
        {"name": "storage", "mountPath": "/mnt/storage"},
    ]
    command = (sys.executable, csi_driver.__file__, rig.name, "/mnt/storage")
    paths = {"kubelet": "/var/lib/kubelet", "storage": str(rig.driver.storage)}
    return pod(
        "driver",
        container(*command, volumeMounts=mounts, securityContext={"privileged": True}),
        volumes=[{"name": name, "hostPath": {"path": path}} for name, path in paths.items()],
    )


async def _check_pod_has_volume(rig: Rig, text: str) -> None:
    folder = rig.driver.folder("disk")
    (folder / "question").write_text(text)
    await until((folder / "answer").read_text, text.__eq__, retry_on=FileNotFoundError)


async def test_mounts_outlive_the_drivers_pod(rig: Rig) -> None:
    await rig.declare()
    await rig.add_volume()
    await rig.place.create(_driver_pod(rig))
    await rig.run("user", _ECHO)
    await _check_pod_has_volume(rig, "first")
    await rig.remove("driver")
    assert len(rig.driver.mounts()) == 2
    await _check_pod_has_volume(rig, "second")

    # Another instance removes the mounts of the first, as after an upgrade of the driver.
    await rig.place.delete(POD, "user")
    await rig.driver.start()
    await rig.place.gone(POD, "user")


async def test_a_new_agent_keeps_running_pods_volumes_and_finishes_a_mount(rig: Rig) -> None:
    cluster = rig.place.cluster
    driver = rig.driver
    await driver.start()
    await rig.add_volume()
    await rig.place.create(rig.pod("running", _ECHO))
    await rig.set_attachment(attached=True)
    await rig.place.until(POD, "running", is_running)
    with driver.holding("NodePublishVolume"):
        await rig.place.create(rig.pod("starting"), rig.pod("forced"))
        await driver.wait_for("NodePublishVolume", 2)
        cluster.kill(cluster.agents[NODE_NAME])
        await rig.place.delete(POD, "forced", grace_seconds=0)
    await cluster.restart(cluster.agents[NODE_NAME])
    await rig.place.until(POD, "starting", is_running)
    await _check_pod_has_volume(rig, "after the restart")
    assert await rig.is_in_use()
    assert "Unstage" not in driver.sequence()
    await rig.remove("running", "starting")
    await rig.place.gone(VOLUME_ATTACHMENT, rig.attachment)


async def test_a_reboot_mounts_again_and_cleans_up_after_deleted_pods(rig: Rig) -> None:
    cluster = rig.place.cluster
    driver = rig.driver
    await driver.start()
    await rig.declare()
    await rig.add_volume()
    await rig.run("kept", _ECHO, restartPolicy="Always")
    deleted = await rig.run("deleted")
    await driver.stop()
    cluster.kill_machine(cluster.agents[NODE_NAME])
    driver.lose_mounts()
    await rig.place.delete(POD, "deleted")
    driver.calls.clear()
    await cluster.restart(cluster.agents[NODE_NAME])
    await rig.event("FailedMount", "not found in the list of registered CSI drivers", about="kept")
    assert is_deleting(await rig.place.get(POD, "deleted"))

    await driver.start()
    await rig.place.gone(POD, "deleted")
    await rig.place.until(POD, "kept", lambda found: is_running(found) and restarts(found) == 1)
    await _check_pod_has_volume(rig, "after the reboot")
    assert sorted(driver.sequence()) == ["Publish", "Stage", "Unpublish"]
    assert deleted.metadata.uid in driver.requests("NodeUnpublishVolume")[0].target_path
    await rig.remove("kept")


@pytest.mark.exhaustive
async def test_a_stopping_node_has_its_volumes_unstaged_before_it_stops_the_driver(tmp_path: Path) -> None:
    async with cluster_of(1, data_dir=tmp_path / "cluster", agent_flags=("--images=ignore",)) as running:
        rig = await new_rig(*running, tmp_path)
        await rig.declare()
        await rig.add_volume()
        await rig.place.create(_driver_pod(rig))
        await rig.run("user", IDLE)
        assert list(rig.data_dir.glob("csi/*"))
    await rig.until_clean()


@pytest.mark.exhaustive
async def test_at_a_shutdown_other_pods_do_not_wait_for_those_with_csi_volumes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for program, answer in (("systemctl", "stopping"), ("runlevel", "N 6")):
        (tmp_path / program).write_text(f"#!/bin/sh\necho {answer}\n")
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    async with cluster_of(1, keep=False, agent_flags=("--images=ignore",)) as (cluster, client):
        rig = await new_rig(cluster, client, tmp_path)
        folder = rig.driver.folder("disk")
        await rig.declare()
        await rig.add_volume()
        # The pod with the CSI volume can finish only after the other pod has got its stop signal.
        on_stop = {
            "user": "until [ -e /data/other ]; do sleep 0.05; done; touch /data/user",
            "other": "touch /data/other",
        }
        sources = {"other": {"hostPath": {"path": str(folder)}}}
        await rig.place.create(_driver_pod(rig))
        for name, command in on_stop.items():
            script = f"trap '{command}; exit' TERM; echo ready; sleep infinity & wait"
            await rig.run(name, script, source=sources.get(name), terminationGracePeriodSeconds=60)
            await rig.place.log_until(name, "ready")
        # Without a master, the agent stops the pods itself.
        cluster.kill(cluster.masters["m1"])
        os.kill(cluster.agents[NODE_NAME].pid, signal.SIGTERM)
        await until((folder / "other").exists)
        await until((folder / "user").exists)
