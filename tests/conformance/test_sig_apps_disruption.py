"""sig-apps: disruption budgets, drains within them, and controllers under a quota."""

import asyncio
import time
from typing import Any

import pytest

from orchestra.base.errors import TooManyRequests
from orchestra.objects.kinds import POD, REPLICATION_CONTROLLER
from orchestra.objects.kinds import POD_DISRUPTION_BUDGET as BUDGET
from orchestra.objects.times import format_seconds
from tests.conformance.place import (
    Place,
    condition,
    is_deleting,
    is_ready,
    is_true,
    names,
    pod,
    workload_manifest,
)
from tests.conformance.policies import budget, quota
from tests.conformance.verbs import copies

# This file is in no batch: a drain would meet the pods of the test before, whose namespace is still being deleted.
pytestmark = pytest.mark.asyncio(loop_scope="session")

WEB = {"app": "web"}
GATE = "example.com/registered"


async def counted(place: Place, *wanted: int) -> Any:
    """Waits for the expected, healthy and desired pods, and the allowed disruptions."""

    def holds(found: Any) -> bool:
        s = found.status
        counts = (s.expectedPods, s.currentHealthy, s.desiredHealthy, s.disruptionsAllowed)
        return s.observedGeneration == found.metadata.generation and counts == wanted

    return await place.until(BUDGET, "web", holds)


async def set_gate(place: Place, name: str, status: str) -> None:
    await place.patch(POD, name, {"status": {"conditions": [{"type": GATE, "status": status}]}}, "status")


async def test_list_and_delete_collection(place: Place) -> None:
    """PDB list and deletecollection"""
    *here, other = copies(place, budget(minAvailable=1))
    made = [*await place.create_all(*here), await Place(place.client, place.cluster, "default").create(other)]
    label = f"special={place.namespace}"
    assert names((await place.client.list(BUDGET, labels=label)).items) == names(made)
    assert await place.client.delete_collection(BUDGET, place.namespace, labels=label) == 2
    assert await place.client.delete_collection(BUDGET, labels=label) == 1


async def test_blocks_an_eviction(place: Place) -> None:
    """PDB blocks an eviction until updated"""
    await place.create(workload_manifest("ReplicaSet", "web", 2), budget(minAvailable=2))
    name = (await place.ready_pods("web", 2))[0].metadata.name
    await counted(place, 2, 2, 2, 0)
    with pytest.raises(TooManyRequests, match="budget web needs 2 healthy pods and has 2"):
        await place.client.evict(place.namespace, name)
    await place.patch(BUDGET, "web", {"spec": {"minAvailable": 1}})
    async with place.watching(POD) as seen:
        await place.client.evict(place.namespace, name)
        assert condition(await seen.until("DELETED"), "DisruptionTarget").reason == "EvictionByEvictionAPI"


async def test_verbs(place: Place) -> None:
    """PDB create/update/patch/delete"""
    await place.type("create pdb web --selector=app=web --min-available=1%")
    updated = await place.replace(
        BUDGET, "web", lambda found: setattr(found.spec.minAvailable, "strVal", "2%")
    )
    assert (updated.spec.minAvailable.strVal, updated.spec.selector.matchLabels) == ("2%", WEB)
    await place.patch(BUDGET, "web", {"spec": {"minAvailable": "3%"}})
    assert (await place.type("get pdb --no-headers")).split()[:4] == ["web", "3%", "N/A", "0"]
    await place.delete(BUDGET, "web")
    assert not await place.all(BUDGET)


async def test_status(place: Place) -> None:
    """PDB status updated"""
    await place.create(workload_manifest("Deployment", "web", 3), budget(maxUnavailable="34%"))
    assert is_true(await counted(place, 3, 3, 1, 2), "DisruptionAllowed")
    await place.type("scale deployment web --replicas=0")
    assert not is_true(await counted(place, 0, 0, 0, 0), "DisruptionAllowed")


async def test_status_verbs(place: Place) -> None:
    """PDB update/patch status"""
    await place.create(pod("p", labels=WEB), budget(minAvailable=0))
    found = await counted(place, 1, 1, 0, 1)
    found.metadata.ClearField("resourceVersion")
    found.status.disruptedPods["p"].seconds = int(time.time())
    await place.client.update(found, subresource="status")
    assert "p" in (await counted(place, 1, 0, 0, 0)).status.disruptedPods
    await place.patch(BUDGET, "web", {"status": {"disruptedPods": {"p": format_seconds(1)}}}, "status")
    assert not (await counted(place, 1, 1, 0, 1)).status.disruptedPods


@pytest.mark.beyond
async def test_a_readiness_gate_opens_and_closes(place: Place) -> None:
    await place.create(pod("p", readinessGates=[{"conditionType": GATE}]))
    assert not is_ready(await place.until(POD, "p", lambda found: is_true(found, "ContainersReady")))
    await set_gate(place, "p", "True")
    await place.until(POD, "p", is_ready)
    await set_gate(place, "p", "False")
    await place.until(POD, "p", lambda found: condition(found, "Ready").reason == "ReadinessGatesNotReady")


@pytest.mark.beyond
@pytest.mark.parametrize("unavailable", [1, 2], ids=["for its budget", "as the last ready pod"])
async def test_a_drain_waits_for_the_replacement(place: Place, unavailable: int) -> None:
    gated = workload_manifest("Deployment", "web", 2)
    gated["spec"]["template"]["spec"]["readinessGates"] = [{"conditionType": GATE}]
    await place.type("cordon n2")
    await place.create(gated, budget(maxUnavailable=unavailable))
    old = names(await place.until_all(POD, lambda pods: len(pods) == 2))
    for name in old:
        await set_gate(place, name, "True")
    await counted(place, 2, 2, 2 - unavailable, unavailable)
    await place.type("uncordon n2")
    try:
        async with asyncio.timeout(120), asyncio.TaskGroup() as group:
            draining = group.create_task(place.type("drain n1 --wait-for-replacements"))
            pods = await place.until_all(
                POD, lambda pods: len(names(pods) & old) == len(names(pods) - old) == 1
            )
            assert not any(map(is_deleting, pods))
            await set_gate(place, (names(pods) - old).pop(), "True")
            last = await place.until_all(POD, lambda found: len(found) == len(names(found) - old) == 2)
            assert not draining.done()
            await set_gate(place, (names(last) - names(pods)).pop(), "True")
        assert draining.result().endswith("node/n1 drained\n")
        assert not names(await place.all(POD)) & old
    finally:
        await place.type("uncordon n1")


async def test_failure_condition_on_quota(place: Place) -> None:
    """RC failure condition on quota"""
    await place.create(quota({"pods": 2}))
    await place.create(workload_manifest("ReplicationController", "rc", 3))
    found = await place.until(REPLICATION_CONTROLLER, "rc", lambda found: is_true(found, "ReplicaFailure"))
    assert "exceeded quota: q" in condition(found, "ReplicaFailure").message
    assert len(await place.all(POD)) == 2
    await place.type("scale rc rc --replicas=2")
    await place.until(REPLICATION_CONTROLLER, "rc", lambda found: not is_true(found, "ReplicaFailure"))
