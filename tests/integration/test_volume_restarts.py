"""A volume's data through a reboot without a master, a reset of its agent, and the loss of the store."""

import json
import shutil
from pathlib import Path

from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes.matching import CONFIRMING_PATCH, UNCONFIRMED
from orchestra_agent.daemon.reset import reset
from tests.conformance.claims import claim, user
from tests.conformance.place import Place
from tests.integration.clusters import PATIENT, patient_client
from tests.needs import needs_root
from tests.waiting import until


async def _has(folder: Path, pattern: str, content: bytes) -> Path:
    def find() -> list[Path]:
        return [path for path in folder.glob(pattern) if not path.suffix and content in path.read_bytes()]

    return (await until(find))[0]


async def _start_writer(cluster: LocalCluster, *, has_kept_volume: bool = False) -> None:
    writer = user("writer", "echo start >> starts; echo written; exec sleep infinity")
    writer["spec"]["restartPolicy"] = "Always"
    async with patient_client(cluster.server) as client:
        await wait_for_nodes(client, cluster, print)
        place = Place(client, cluster, "default")
        if has_kept_volume:
            (kept,) = await until(lambda: place.all(PERSISTENT_VOLUME))
            assert kept.spec.claimRef.uid == UNCONFIRMED
            await client.patch(PERSISTENT_VOLUME, "", kept.metadata.name, json.loads(CONFIRMING_PATCH))
        await place.create(claim(), writer)
        await place.log_until("writer", "written")
        assert len(await place.all(PERSISTENT_VOLUME)) == 1


@needs_root
async def test_data_outlives_its_agent_and_its_cluster() -> None:
    said: list[str] = []
    flags = [PATIENT]
    cluster = LocalCluster(
        1, port=free_port(), master_flags=flags, keep=False, keeps_volumes=True, report=said.append
    )
    async with cluster:
        node, agent = cluster.data_dir / "n1", cluster.agents["n1"]
        await _start_writer(cluster)
        await _has(node, "kept/volumes", b"orchestra.dev/provided")
        await _has(node, "kept/pod-*", b"Running")
        cluster.kill(cluster.masters["m1"])
        cluster.kill_machine(agent)
        await cluster.restart(agent)
        starts = await _has(node, "volumes/*/data/starts", b"start\nstart\n")
    try:
        assert any("stays, because volumes have data" in line for line in said)
        await reset(node, said.append)
        assert f"{node}/volumes has the data of persistent volumes, and is kept" in said
        fresh = cluster.data_dir / "fresh"
        fresh.mkdir()
        moved = node.rename(fresh / "n1")
        async with LocalCluster(1, data_dir=fresh, port=free_port(), master_flags=flags) as other:
            await _start_writer(other, has_kept_volume=True)
        assert (moved / starts.relative_to(node)).read_text() == "start\n" * 3
    finally:
        shutil.rmtree(cluster.data_dir)
