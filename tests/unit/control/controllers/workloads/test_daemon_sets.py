"""A DaemonSet on a small cluster: with a node whose disk is full, and with a very large template."""

import asyncio
import sys
from itertools import pairwise

import pytest

from orchestra.base.offloading import YIELD_HOOK
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import CONTROLLER_REVISION, DAEMON_SET, NODE
from orchestra.objects.workloads.controller_revisions import revision_data
from orchestra.pb import core
from orchestra_agent.pods.provisioning import pressure_failure
from tests.unit.control.controllers.cluster import World
from tests.unit.store.samples import sample


async def test_rejected_pods_return_less_and_less_often_and_run_once_the_pressure_ends(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    conditions = {"DiskPressure"}
    arrivals_ns: dict[str, int] = {}
    run = world.run

    def admit(pod: core.Pod, ready: bool) -> bool:
        arrivals_ns.setdefault(pod.metadata.uid, world.clock.monotonic_ns())
        failure = pressure_failure(pod, conditions)
        if failure is None:
            return run(pod, ready)
        pod.status.phase = "Failed"
        pod.status.reason, pod.status.message = failure
        return True

    monkeypatch.setattr(world, "run", admit)
    for name in ("n2", "n3"):
        await world.objects.delete(NODE, "", name)
    await world.objects.create(sample(DAEMON_SET, "logs"))
    await asyncio.sleep(50 * 60)
    gaps = [round((later - earlier) / NS_PER_SECOND) for earlier, later in pairwise(arrivals_ns.values())]
    assert gaps == [0, 0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900]
    assert [pod.status.reason for pod in world.pods.list()] == ["Evicted"]
    (failure,) = (await world.objects.get(DAEMON_SET, "default", "logs")).status.conditions
    assert "node n1: Evicted: Pod was rejected: The node had condition: [DiskPressure]" in failure.message
    assert {"FailedDaemonPod", "BackOff"} <= world.notes.reasons()

    conditions.clear()
    await asyncio.sleep(15 * 60)
    status = (await world.objects.get(DAEMON_SET, "default", "logs")).status
    assert (status.numberReady, list(status.conditions)) == (1, [])
    assert [pod.status.phase for pod in world.pods.list()] == ["Running"]


async def test_the_revision_of_a_large_template_is_not_encoded_on_the_event_loop(world: World) -> None:
    daemon_set = sample(DAEMON_SET, "large")
    daemon_set.spec.template.spec.nodeSelector["no"] = "node"
    daemon_set.spec.template.spec.containers[0].args.extend(["<é>"] * 10_001)
    calls_on_the_loop = []

    def record(frame, event, argument) -> None:
        if frame.f_code is revision_data.__code__ and YIELD_HOOK.get() is None:
            calls_on_the_loop.append(event)

    sys.setprofile(record)
    try:
        created = await world.objects.create(daemon_set)
        await asyncio.sleep(5)
    finally:
        sys.setprofile(None)
    assert calls_on_the_loop == []
    (revision,) = (await world.objects.list(CONTROLLER_REVISION, "default")).items
    # A thread uses another JSON encoder for this many values, and kubectl compares the bytes.
    assert revision.data == revision_data(created.spec.template)
