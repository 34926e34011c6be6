"""Pods with images, where the registry or the agent is set up in a special way."""

import asyncio
import os
import signal
import subprocess
from contextlib import asynccontextmanager

import pytest

from orchestra.objects.kinds import EVENT, POD
from tests.conformance.networking import becomes
from tests.conformance.place import Place, container, is_over, pod
from tests.images import busybox, layer, registry
from tests.integration.clusters import cluster_of
from tests.needs import needs_root

pytestmark = needs_root

SYSTEM = container("grep", "^ID=", "/etc/os-release", image="busybox:1")


@asynccontextmanager
async def node(folder, *flags, private=False):
    with registry(folder, private=private) as images:
        images.push("library/busybox:1", [busybox()], {})
        flags = [f"--registries={images.mirrors}", *flags]
        async with cluster_of(1, agent_flags=flags) as (cluster, client):
            yield Place(client, cluster, "default"), images


async def test_a_private_image_is_pulled_once_its_secret_exists(tmp_path):
    async with node(tmp_path, private=True) as (place, images):
        private = {**SYSTEM, "image": f"{images.address}/library/busybox:1"}
        await place.create(pod("p", private, restartPolicy="Never", imagePullSecrets=[{"name": "key"}]))
        await place.until_all(
            EVENT, lambda events: any("authentication required" in each.message for each in events)
        )
        login = f"--docker-server={images.address} --docker-username=ali --docker-password=sesame"
        await place.type(f"create secret docker-registry key {login}")
        await place.until(POD, "p", is_over)
        assert await place.log("p") == "ID=test\n"


async def test_an_unused_image_goes_when_the_disk_is_short(tmp_path):
    (config := tmp_path / "agent.yaml").write_text("v: 0")
    async with node(tmp_path, f"--config={config}") as (place, _):
        assert await place.output(pod("p", SYSTEM, restartPolicy="Never")) == "ID=test\n"
        # No pull would pass this threshold, so it comes afterwards.
        config.write_text("eviction-hard: nodefs.available<100%")
        os.kill(place.cluster.agents["n1"].pid, signal.SIGHUP)
        log = place.cluster.data_dir / "n1.log"
        await asyncio.to_thread(becomes, lambda: "removed an unused image" in log.read_text(), True)
        assert not list((place.cluster.data_dir / "n1/images").rglob("busybox"))


async def test_an_image_with_deleted_files_runs_from_a_data_directory_on_overlayfs(tmp_path):
    for name in ("lower", "upper", "work", "data"):
        (tmp_path / name).mkdir()
    options = "lowerdir=lower,upperdir=upper,workdir=work"
    mount = ["mount", "-t", "overlay", "-o", options, "overlay", tmp_path / "data"]
    await asyncio.to_thread(subprocess.run, mount, cwd=tmp_path, check=True)
    layers = [
        busybox(),
        layer({"/x/deleted": "", "/x/kept": "", "/x/emptied/old": "", "/x/late": ""}),
        layer({"/x/.wh.deleted": ""}),
        layer({"/x/emptied/.wh..wh..opq": "", "/x/emptied/new": ""}),
    ]
    try:
        with registry(tmp_path) as images:
            images.push("library/busybox:1", layers, {})
            flags = [f"--registries={images.mirrors}"]
            async with cluster_of(1, agent_flags=flags, data_dir=tmp_path / "data/up") as (cluster, client):
                listing = container("sh", "-c", "rm /x/late && find /x | sort", image="busybox:1")
                output = await Place(client, cluster, "default").output(
                    pod("p", listing, restartPolicy="Never")
                )
    finally:
        await asyncio.to_thread(subprocess.run, ["umount", "--lazy", tmp_path / "data"], check=True)
    assert output.split() == ["/x", "/x/emptied", "/x/emptied/new", "/x/kept"]


# In CI, most of tests/conformance runs with --images=ignore.
@pytest.mark.parametrize(
    "flag", [pytest.param("--images=ignore", marks=pytest.mark.exhaustive), "--runtime=host"]
)
async def test_a_node_that_runs_no_images_runs_its_own_programs_as_in_0_3_0(tmp_path, flag):
    async with node(tmp_path, flag) as (place, _):
        assert await place.output(pod("p", SYSTEM, restartPolicy="Never")) != "ID=test\n"
        await place.create(pod("q", {"name": "c", "image": "busybox:1"}))
        await place.until(POD, "q", lambda found: "has no command, and this node" in str(found.status))
