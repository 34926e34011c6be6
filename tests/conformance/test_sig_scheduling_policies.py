"""sig-scheduling: LimitRanges and preemption."""

from typing import Any

import pytest

from orchestra.base.errors import Forbidden
from orchestra.objects.kinds import LIMIT_RANGE, POD
from tests.conformance.place import (
    SLEEP,
    Place,
    condition,
    container,
    is_deleting,
    is_running,
    names,
    pod,
    workload_manifest,
)
from tests.conformance.policies import asking, limit_range, texts
from tests.conformance.verbs import every_verb

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("scheduling"),
    pytest.mark.usefixtures("empty_nodes"),
]

# Each of the two nodes has room for one.
LARGE = container(*SLEEP, resources={"requests": {"cpu": "3"}})


async def test_limit_range_defaults(place: Place) -> None:
    """LimitRange defaults"""
    await place.create(limit_range(min={"cpu": "50m"}, max={"cpu": "500m"}, defaultRequest={"cpu": "100m"}))
    for manifest, wanted in (
        (asking("a"), ("100m", "500m")),
        (asking("b", {}, {"cpu": "300m"}), ("300m", "300m")),
    ):
        resources = (await place.create(manifest)).spec.containers[0].resources
        assert (texts(resources.requests)["cpu"], texts(resources.limits)["cpu"]) == wanted
    with pytest.raises(Forbidden, match="maximum cpu usage per Container is 500m, but limit is 1"):
        await place.create(asking("c", {}, {"cpu": 1}))
    with pytest.raises(Forbidden, match="minimum cpu usage per Container is 50m, but request is 10m"):
        await place.create(asking("c", {"cpu": "10m"}))
    await place.replace(LIMIT_RANGE, "l", lambda found: found.spec.limits[0].min.clear())
    await place.create(asking("c", {"cpu": "10m"}))


async def test_limit_range_verbs(place: Place) -> None:
    """LimitRange list, patch, deletecollection"""
    updated = await every_verb(
        place, limit_range(min={"cpu": 1}), lambda found: found.spec.limits[0].min.clear()
    )
    assert not updated.spec.limits[0].min


async def priority(place: Place, value: int) -> str:
    name = f"{place.namespace}-{value}"
    await place.type(f"create priorityclass {name} --value={value}")
    return name


async def fill(place: Place, **metadata: Any) -> None:
    low = pod("low", LARGE)
    low["metadata"].update(metadata)
    await place.create(low, pod("medium", LARGE, priorityClassName=await priority(place, 5)))
    await place.until_all(POD, lambda pods: sum(map(is_running, pods)) == 2)


async def displaces_the_lowest(place: Place, class_: str) -> None:
    await fill(place)
    await place.create(pod("high", LARGE, priorityClassName=class_))
    assert not (await place.until(POD, "high", is_running)).status.nominatedNodeName
    assert names([each for each in await place.all(POD) if not is_deleting(each)]) == {"medium", "high"}


async def test_basic_preemption(place: Place) -> None:
    """basic preemption"""
    await displaces_the_lowest(place, await priority(place, 10))


async def test_critical_pod(place: Place) -> None:
    """preemption by a critical pod"""
    await displaces_the_lowest(place, "system-cluster-critical")


async def test_disruption_target(place: Place) -> None:
    """DisruptionTarget on the preempted pod"""
    await fill(place, finalizers=["example.com/hold"])
    await place.create(pod("high", LARGE, priorityClassName=await priority(place, 10)))
    victim = await place.until(POD, "low", is_deleting)
    await place.patch(POD, "low", {"metadata": {"finalizers": None}})
    assert condition(victim, "DisruptionTarget").reason == "PreemptionByScheduler"
    await place.until(POD, "high", is_running)


async def test_replica_sets(place: Place) -> None:
    """preemption path with ReplicaSets"""
    for value, app in enumerate(("low", "medium", "high"), 1):
        manifest = workload_manifest("ReplicaSet", app, 1, LARGE)
        manifest["spec"]["template"]["spec"]["priorityClassName"] = await priority(place, value)
        await place.create(manifest)
        await place.ready_pods(app, 1)

    def placed(pods: list[Any]) -> list[tuple[str, bool]]:
        return sorted((each.metadata.labels["app"], bool(each.spec.nodeName)) for each in pods)

    await place.until_all(
        POD, lambda pods: placed(pods) == [("high", True), ("low", False), ("medium", True)]
    )
    await place.type("delete replicasets --all --cascade=foreground")
