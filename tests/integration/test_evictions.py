"""Pods that are ended because the node runs out of something, or because they took more disk than they may."""

import sys
from dataclasses import replace
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.node.pressure import EvictionSignal
from tests.conformance.place import condition, is_true
from tests.integration.api_master import serving
from tests.integration.test_agent import pod, running, seen, settings
from tests.waiting import until

# Takes some memory, so that it is above a request of nothing.
EAT = "import time; b = bytearray(30 << 20); print('full', flush=True); time.sleep(1000)"


def is_evicted(found: core.Pod) -> bool:
    return found.status.phase == "Failed" and found.status.reason == "Evicted"


def is_running(found: core.Pod) -> bool:
    return found.status.phase == "Running"


async def test_under_memory_pressure_the_pod_above_its_requests_goes(tmp_path: Path) -> None:
    async with serving() as master:
        thresholds = {EvictionSignal.MEMORY: "1"}
        given = settings(
            master,
            tmp_path,
            eviction=thresholds,
            pressure_interval_seconds=1.0,
            pressure_transition_seconds=1.0,
        )
        modest, greedy = pod("modest", ["sleep", "1000"]), pod("greedy", [sys.executable, "-c", EAT])
        modest.spec.containers[0].resources.requests["memory"].string = "100Mi"
        await master.client.create(modest)
        await master.client.create(greedy)
        async with running(given):
            await seen(master, "greedy", is_running)
            thresholds[EvictionSignal.MEMORY] = "100%"
            gone = await seen(master, "greedy", is_evicted)
            said = gone.status.message
            assert said.startswith("The node was low on resource: memory. Threshold quantity: ")
            assert "Container main was using " in said
            assert gone.status.containerStatuses[0].state.terminated.exitCode == 137
            nodes = await until(
                lambda: master.client.list("nodes"),
                lambda found: any(is_true(node, "MemoryPressure") for node in found.items),
            )
            assert condition(nodes.items[0], "DiskPressure").status == "False"


async def test_a_volume_above_its_size_limit_ends_its_pod(tmp_path: Path) -> None:
    async with serving() as master:
        given = settings(master, tmp_path, pressure_interval_seconds=0.2)
        writer = pod(
            "writer", ["sh", "-c", 'head -c 3000000 /dev/urandom > "$VOLUME_DATA/file"; exec sleep 1000']
        )
        volume = writer.spec.volumes.add(name="data")
        volume.volumeSource.emptyDir.sizeLimit.string = "2Mi"
        writer.spec.containers[0].volumeMounts.add(name="data", mountPath="/data")
        await master.client.create(writer)
        async with running(given):
            gone = await seen(master, "writer", is_evicted)
            assert gone.status.message == 'Usage of EmptyDir volume "data" exceeds the limit "2Mi". '


async def test_a_full_disk_rejects_new_pods_but_runs_critical_ones(tmp_path: Path) -> None:
    async with serving() as master:
        given = settings(
            master, tmp_path, eviction={EvictionSignal.DISK: "100%"}, pressure_interval_seconds=0.1
        )
        async with running(given):
            await until(
                lambda: master.client.list("nodes"),
                lambda found: any(is_true(node, "DiskPressure") for node in found.items),
            )
            await master.client.create(pod("ordinary", ["sleep", "1000"]))
            rejected = await seen(master, "ordinary", is_evicted)
            assert rejected.status.message == "Pod was rejected: The node had condition: [DiskPressure]. "
            assert "DisruptionTarget" not in [each.type for each in rejected.status.conditions]
            critical = pod("critical", ["sleep", "1000"])
            critical.spec.priorityClassName = "system-node-critical"
            await master.client.create(critical)
            await seen(master, "critical", is_running)


async def test_disk_pressure_ends_as_soon_as_the_space_is_back(tmp_path: Path) -> None:
    async with serving() as master:
        thresholds = {EvictionSignal.DISK: "100%"}
        given = settings(master, tmp_path, eviction=thresholds, pressure_interval_seconds=0.1)

        async def has_pressure() -> list[bool]:
            return [is_true(node, "DiskPressure") for node in (await master.client.list("nodes")).items]

        async with running(replace(given, pressure_transition_seconds=1e6)):
            await until(has_pressure, lambda found: found == [True])
            thresholds[EvictionSignal.DISK] = "1"
            await until(has_pressure, lambda found: found == [False])
