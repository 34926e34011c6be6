"""A volume whose server does not answer delays only the pods that use it."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from orchestra.objects.kinds import POD
from orchestra.pb import core
from tests.conformance.place import is_over, is_running, pod, shell
from tests.integration.csi.file_server import served_at
from tests.integration.csi.rig import IDLE, NODE_NAME, Rig
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet.refusals import api_session
from tests.needs import needs_root

pytestmark = [
    needs_root,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("csi"),
]

# The size of asyncio's default thread pool.
_POOL_THREADS = min(32, (os.cpu_count() or 1) + 4)


def _waits_for_volume(found: core.Pod) -> bool:
    return any("does not respond" in each.state.waiting.message for each in found.status.containerStatuses)


async def test_a_dead_volume_blocks_nothing_else(rig: Rig, tmp_path: Path) -> None:
    with served_at(rig.driver.folder("disk")) as stop_server:
        await _use_node(rig, tmp_path, stop_server)
    # While the server was stopped, this would have waited for the two minutes that a container's start may take.
    await rig.remove("late")


async def _use_node(rig: Rig, tmp_path: Path, stop_server: Callable[[], None]) -> None:
    place = rig.place
    # The test's own process would block if its driver measured the volume.
    rig.driver.capabilities = ("STAGE_UNSTAGE_VOLUME",)
    await rig.driver.start()
    await rig.declare()
    await rig.add_volume(mode="ReadWriteMany")
    await rig.run("reader", "while :; do stat /data >/dev/null; sleep 0.1; done")
    greedy = rig.pod("greedy")
    greedy["spec"]["volumes"].append({"name": "scratch", "emptyDir": {"sizeLimit": "1Mi"}})
    await place.create(greedy)
    await place.until(POD, "greedy", is_running)
    stop_server()

    # This pod's first process blocks while it mounts the volume in the container.
    await place.create(rig.pod("late"))

    # The agent itself has to look into the volume for a subPath.
    stuck = [f"sub-path-{number}" for number in range(_POOL_THREADS)]
    for name in stuck:
        manifest = rig.pod(name)
        manifest["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "folder"
        await place.create(manifest)
    await rig.driver.wait_for("NodePublishVolume", 3 + len(stuck))

    # This pod sees the dead mounts, as a driver or a backup tool does.
    mount = {"name": "kubelet", "mountPath": "/kubelet", "mountPropagation": "HostToContainer"}
    volumes = [{"name": "kubelet", "hostPath": {"path": "/var/lib/kubelet"}}]
    await place.create(pod("other", shell(IDLE, volumeMounts=[mount]), volumes=volumes))
    await place.until(POD, "other", is_running)

    admin = await Kubectl.of_new_user(place.client, place.cluster.server, tmp_path, name=rig.name)
    async with (
        api_session(admin) as api,
        api.get(f"/api/v1/nodes/{NODE_NAME}/proxy/stats/summary") as response,
    ):
        assert {"reader", "other"} <= {each["podRef"]["name"] for each in (await response.json())["pods"]}

    (scratch,) = rig.data_dir.glob(f"pods/{rig.name}_greedy_*/volumes/scratch")
    (scratch / "file").write_bytes(os.urandom(2 << 20))
    assert (await place.until(POD, "greedy", is_over)).status.reason == "Evicted"

    await place.until(POD, stuck[0], _waits_for_volume)
    await rig.remove("reader", "other", "greedy", *stuck)
