"""Eviction in the store, without a controller."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import PreconditionFailed, TooManyRequests
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.kinds import POD
from orchestra.pb import meta
from tests.conformance.place import message, pod, workload_manifest
from tests.conformance.policies import budget
from tests.unit.apiserver.admission.test_quotas import DistantStore, create


@pytest.fixture
def store(clock):
    return DistantStore(clock=clock)


async def add_pods(objects, states, owner=None):
    """p0, p1, ...: Ready, Unready, Pending or Failed."""
    for number, state in enumerate(states):
        made = message(pod(f"p{number}", labels={"app": "web"}, nodeName="n1"))
        if owner is not None:
            made.metadata.ownerReferences.append(controller_reference(owner))
        made = type(made).FromString((await objects.create(made)).SerializeToString())
        made.status.phase = {"P": "Pending", "F": "Failed"}.get(state, "Running")
        made.status.conditions.add(type="Ready", status=str(state == "R"))
        await objects.update(made, subresource="status")


async def is_evicted(objects, name="p0", **options):
    try:
        await objects.evict("default", name, meta.DeleteOptions(**options))
    except TooManyRequests:
        return False
    return True


@pytest.mark.parametrize(
    ("spec", "states", "expected"),
    [
        ({"minAvailable": 1}, "RR", True),
        ({"minAvailable": 1}, "RU", False),
        ({"minAvailable": 1}, "UR", True),
        ({"minAvailable": 2}, "UR", False),
        ({"minAvailable": 2, "unhealthyPodEvictionPolicy": "AlwaysAllow"}, "UR", True),
        ({"minAvailable": 2, "unhealthyPodEvictionPolicy": "AlwaysAllow"}, "RR", False),
        ({"minAvailable": 2}, "P", True),
        ({"minAvailable": 2}, "F", True),
        ({"minAvailable": "34%"}, "RR", False),
        ({"minAvailable": "33%"}, "RR", True),
        ({"maxUnavailable": 1}, "RR", False),
        ({"maxUnavailable": "1%"}, "RRR", True),
        ({"maxUnavailable": 0}, "RRR", False),
        ({"minAvailable": 1, "selector": {}}, "R", False),
        ({"minAvailable": 1, "selector": None}, "R", True),
    ],
)
async def test_the_first_pod_of_a_deployment_of_three(objects, spec, states, expected):
    deployment = await create(objects, budget(**spec), workload_manifest("Deployment", "web", 3))
    replica_set = message(workload_manifest("ReplicaSet", "web", 1))
    replica_set.metadata.ownerReferences.append(controller_reference(deployment))
    await add_pods(objects, states, await objects.create(replica_set))
    revision = objects.store.revision
    assert await is_evicted(objects, dryRun=["All"]) == expected
    assert objects.store.revision == revision
    assert await is_evicted(objects) == expected


@pytest.mark.parametrize("grace", [0, 30])
@pytest.mark.parametrize("count", [10, 150])
async def test_simultaneous_evictions_on_many_masters(objects, store, clock, grace, count):
    await add_pods(objects, "R" * count)
    await create(objects, budget(minAvailable=count - 3), budget("lax", minAvailable=1))
    last = [each.metadata.name for each in (await objects.list(POD)).items][-10:]
    tries = (is_evicted(ObjectStore(store, clock=clock), name, gracePeriodSeconds=grace) for name in last)
    assert sum(await asyncio.gather(*tries)) == 3


async def test_a_pod_that_goes_during_an_eviction_is_not_counted(objects):
    await add_pods(objects, "RR")
    await create(objects, budget(minAvailable=1))
    assert not (await asyncio.gather(objects.delete(POD, "default", "p1"), is_evicted(objects)))[1]


async def test_a_budget_that_comes_during_an_eviction_holds(objects):
    await add_pods(objects, "R")
    assert not (await asyncio.gather(create(objects, budget(minAvailable=1)), is_evicted(objects)))[1]


async def test_what_a_refusal_says(objects):
    await add_pods(objects, "RR")
    await create(objects, budget(maxUnavailable=1))
    with pytest.raises(TooManyRequests, match="pod p0 has no controller with replicas: set minAvailable"):
        await objects.evict("default", "p0")
    with pytest.raises(PreconditionFailed):
        await is_evicted(objects, preconditions=meta.Preconditions(uid="another"))
