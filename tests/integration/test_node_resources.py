"""Free space, extended resources and nodes by demand, with a real master, real agents and a real program."""

import asyncio
import json
import os
import shlex

import pytest

from orchestra.features.node_autoscaler.provider import run_program
from orchestra.objects.kinds import EVENT, NODE, POD
from tests.conformance.claims import claim, storage_class, user
from tests.conformance.place import Place, is_over, is_running, pod, shell
from tests.integration.clusters import PATIENT, cluster_of

DONGLE = "example.com/dongle"
SHAPES = """
shapes:
- {name: pi, resources: {cpu: 4, memory: 1Gi}, labels: {place: rack}, max: 1, removable: true}
"""


def wants_dongle(name: str, **spec):
    return pod(name, shell("exec sleep infinity", resources={"limits": {DONGLE: "1"}}), **spec)


async def test_a_node_has_the_resources_and_the_room_that_it_is_found_to_have(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", "/dev/null")
    async with cluster_of(1, agent_flags=["--images=ignore"], keep=False) as (cluster, client):
        place = Place(client, cluster, "default")
        await place.create(wants_dongle("first"))
        await place.unschedulable("first", f"Insufficient {DONGLE}")
        patch = "patch node n1 --subresource=status --type=merge -p "
        await place.type(patch + shlex.quote(json.dumps({"status": {"capacity": {DONGLE: "1"}}})))
        await place.until(POD, "first", is_running)
        assert f"{DONGLE}  1 (100%)" in await place.type("describe node n1")

        cluster.kill(cluster.agents["n1"])
        await cluster.restart(cluster.agents["n1"])
        await place.create(wants_dongle("second", nodeName="n1"))
        assert (await place.until(POD, "second", is_over)).status.reason == f"OutOf{DONGLE}"
        await place.type(patch + shlex.quote(json.dumps({"status": {"capacity": {DONGLE: None}}})))
        assert DONGLE not in (await place.get(NODE, "n1")).status.allocatable
        assert is_running(await place.get(POD, "first"))

        disk = os.statvfs(tmp_path)
        await place.create(storage_class("ssd", parameters={"folder": str(tmp_path)}))
        for name in ("local", "ssd"):
            # It fits the size of the disk, and not its free space.
            size = str(disk.f_blocks * disk.f_frsize - (1 << 20))
            await place.create(claim(name, size, storageClassName=name), user(f"large-{name}", "true", name))
            await place.create(claim(f"{name}2", storageClassName=name), user(name, "true", f"{name}2"))
            await place.until(POD, name, is_over)
            await place.unschedulable(f"large-{name}", "1 node(s) did not have enough free storage")


async def test_the_master_calls_its_provider_and_shows_its_failure(tmp_path):
    (tmp_path / "shapes.yaml").write_text(SHAPES)
    program = shlex.join(["sh", "-c", f"cat >{tmp_path}/request; echo no stock >&2; exit 3"])
    flags = [PATIENT, f"--node-provider={program}", f"--node-shapes={tmp_path}/shapes.yaml"]
    async with cluster_of(0, master_flags=flags, keep=False) as (cluster, client):
        place = Place(client, cluster, "default")
        await place.create(pod("guest", shell("true"), nodeSelector={"place": "rack"}))
        said = "the program exited with 3: no stock"
        await place.until_all(EVENT, lambda events: any(said in each.message for each in events))
    request = json.loads((tmp_path / "request").read_text())
    assert (request["shape"], request["add"], request["remove"], request["wanted"]) == ("pi", 1, [], 1)
    assert request["labels"] == {"place": "rack", "orchestra.dev/shape": "pi"}


async def test_a_program_that_is_missing_or_too_slow_is_a_failure(tmp_path):
    assert "could not be run" in await run_program([str(tmp_path / "missing")], {}, 60)
    assert await run_program(["sleep", "infinity"], {}, 0.05) == "the program did not end within 0.05s"


async def test_a_program_ends_with_its_children_when_the_master_stops_leading(tmp_path):
    os.mkfifo(held := tmp_path / "held")
    running = asyncio.create_task(run_program(["sh", "-c", f"sleep infinity >{held} & wait"], {}, 600))
    with await asyncio.to_thread(open, held) as reading:
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        assert await asyncio.to_thread(reading.read) == ""
