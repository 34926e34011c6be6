"""Two clusters, one after the other, that pull through caches on one folder."""

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.images.cache.registry_settings import registries_file
from orchestra.images.cache.store import ImageCache
from orchestra.objects.kinds import POD
from tests.conformance.place import Place, pod
from tests.faulty_registry import FaultyRegistry
from tests.images import busybox
from tests.integration.clusters import PATIENT
from tests.integration.pulling.mirror import SECRET, serving
from tests.needs import needs_root

pytestmark = needs_root


async def run_in_new_cluster(folder, image):
    """Runs a pod of the image to its end."""
    async with serving(ImageCache(folder / "cache", registries=folder / "absent")) as address:
        (folder / "registries.yaml").write_text(registries_file(address, SECRET))
        flags = {"agent_flags": [f"--registries={folder}/registries.yaml"], "master_flags": [PATIENT]}
        async with LocalCluster(1, port=0, keep=False, **flags) as cluster, Client(cluster.server) as client:
            await wait_for_nodes(client, cluster, lambda line: None)
            place = Place(client, cluster, "default")
            container = {"name": "c", "image": image, "command": ["grep", "ID=test", "/etc/os-release"]}
            await place.create(pod("web", container, restartPolicy="Never"))
            await place.until(POD, "web", lambda found: found.status.phase == "Succeeded")


async def test_the_second_cluster_needs_no_registry(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    async with FaultyRegistry().serving() as registry:
        registry.push("web:latest", [busybox()])
        image = f"{registry.address.replace('127.0.0.1', 'localhost')}/web"
        await run_in_new_cluster(tmp_path, image)
    await run_in_new_cluster(tmp_path, image)
