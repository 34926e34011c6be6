"""Pods that wait for a share, for binding conditions, or for the claim of their extended resources."""

import asyncio

import pytest

from orchestra.control.scheduling.devices.simulation import SimulatedDevices
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.objects.devices.binding_conditions import BINDING_TIMEOUT_SECONDS
from orchestra.objects.devices.extended import claim_name_for, classes_by_resource, draft_claim
from orchestra.objects.kinds import (
    DEVICE_TAINT_RULE,
    NODE,
    POD,
    RESOURCE_CLAIM,
    RESOURCE_QUOTA,
    RESOURCE_SLICE,
)
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.resources import CLASS_RESOURCE_PREFIX
from orchestra.pb import core, meta, scheduling
from tests.unit.control.scheduling.devices.making import (
    DRIVER,
    allocated,
    claim,
    device,
    device_class,
    option,
    pod_using,
    slice_of,
    taint_rule,
    template,
)
from tests.unit.control.scheduling.devices.test_allocator import cycle_of
from tests.unit.control.scheduling.devices.test_device_claims import Cluster, cluster, new_cluster
from tests.unit.control.scheduling.devices.test_shares import part, shareable
from tests.unit.control.scheduling.making import HOST

__all__ = ["cluster"]

GPU = "example.com/gpu"
CONDITIONS = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Stuck"]}
PROVIDER = device_class(name="provider", extendedResourceName=GPU)


async def test_pods_take_shares_of_a_device_until_it_is_full(cluster: Cluster) -> None:
    await cluster.create(slice_of("a", shareable(total="8Gi")), template(part("3Gi")))
    await cluster.create(*(pod_using(f"p{index}") for index in range(3)))
    assert await cluster.nodes() == ["a", "a", ""]
    results = [result for each in await cluster.claims() for result in each.status.allocation.devices.results]
    assert [each.consumedCapacity["m"].string for each in results] == ["3Gi", "3Gi"]
    assert len({each.shareID for each in results}) == 2
    await cluster.finish("p0")
    assert (await cluster.pod("p2")).spec.nodeName == "a"


@pytest.mark.parametrize("better", "ab")
async def test_the_node_with_the_earlier_alternative_is_preferred(cluster: Cluster, better: str) -> None:
    slices = (slice_of(node, *("xy" if node == better else "x")) for node in "ab")
    await cluster.create(*slices, template([option(2), option(1)]), pod_using("p"))
    assert await cluster.nodes() == [better]


async def report(cluster: Cluster, condition: str) -> None:
    """Plays the driver of the claim `c`."""

    def change(live) -> None:
        (result,) = live.status.allocation.devices.results
        status = live.status.devices.add(driver=DRIVER, pool=result.pool, device=result.device)
        status.conditions.add(type=condition, status="True", reason="Test", lastTransitionTime={"seconds": 1})

    await cluster.objects.mutate(RESOURCE_CLAIM, "default", "c", change, subresource="status")
    await cluster.create()


async def test_pods_wait_on_their_node_for_binding_conditions_also_under_a_new_leader() -> None:
    cluster = await new_cluster()
    async with cluster.leader():
        offered = slice_of("fabric", device("d", CONDITIONS), allNodes=True)
        await cluster.create(offered, claim("c"), pod_using("p", "c"), pod_using("q", "c"))
        assert (await cluster.nodes(), allocated(await cluster.claim("c"))) == (["", ""], ["fabric/d"])
        nominated = [(await cluster.pod(name)).status.nominatedNodeName for name in "pq"]
        assert all(nominated)
        simulated = SimulatedDevices([device_class(), offered, await cluster.claim("c")])
        pod = await cluster.pod("p")
        simulated.release(pod)
        explanation = simulated.needs(cycle_of("a"), pod, shape_of(pod)).obstacle
        assert explanation.startswith(f"it waits for the condition Attached of device {DRIVER}/fabric/d")
    async with cluster.leader():
        await asyncio.sleep(60)
        assert await cluster.nodes() == ["", ""]
        await report(cluster, "Attached")
        assert await cluster.nodes() == nominated


async def test_a_device_without_binding_conditions_is_tried_first(cluster: Cluster) -> None:
    await cluster.create(slice_of("a", device("slow", CONDITIONS), "quick"), claim("c"), pod_using("p", "c"))
    assert (await cluster.nodes(), allocated(await cluster.claim("c"))) == (["a"], ["a/quick"])


@pytest.mark.parametrize("why", ["reports Stuck: Test", "timed out after 600 s"])
async def test_an_allocation_whose_binding_fails_is_given_up_and_made_again(
    cluster: Cluster, why: str
) -> None:
    await cluster.create(slice_of("a", device("d", CONDITIONS)), claim("c"), pod_using("p", "c"))
    if "Stuck" in why:
        await report(cluster, "Stuck")
    else:
        await asyncio.sleep(BINDING_TIMEOUT_SECONDS - 2)
        assert allocated(await cluster.claim("c"))
        await asyncio.sleep(3)
    assert why in unscheduled_message(await cluster.pod("p"))
    assert not allocated(await cluster.claim("c"))
    await asyncio.sleep(6)
    await report(cluster, "Attached")
    assert await cluster.nodes() == ["a"]


async def test_a_timeout_that_passes_during_an_attempt_is_noticed(cluster: Cluster) -> None:
    await cluster.create(slice_of("a", device("d", CONDITIONS)), claim("c"), pod_using("p", "c"))
    await asyncio.sleep(BINDING_TIMEOUT_SECONDS - 2)
    record = cluster.events.record

    def record_slowly(obj, type: str, reason: str, message: str) -> None:
        record(obj, type, reason, message)
        if reason == "BindingConditionsPending":
            asyncio.get_running_loop().compute(3)

    cluster.events.record = record_slowly
    # A change of the claim causes an attempt.
    await report(cluster, "Other")
    await asyncio.sleep(1)
    assert "timed out after 600 s" in unscheduled_message(await cluster.pod("p"))


def container(name: str, count: int, resource: str = GPU, **fields) -> dict:
    limits = {resource: {"string": str(count)}}
    return {"name": name, "command": ["true"], "resources": {"limits": limits, "requests": limits}, **fields}


def wanting(name: str, count: int = 1, resource: str = GPU, **spec) -> core.Pod:
    metadata = {"name": name, "namespace": "default"}
    return core.Pod(metadata=metadata, spec={"containers": [container("c", count, resource)], **spec})


async def offer_plugin_devices(cluster: Cluster, name: str, plugin_devices: int = 0) -> None:
    """Gives a node this many devices of a device plugin."""

    def change(node: core.Node) -> None:
        for amounts in (node.status.capacity, node.status.allocatable):
            amounts[GPU].string = str(plugin_devices)

    await cluster.objects.mutate(NODE, "", name, change, subresource="status")


@pytest.mark.parametrize("resource", [GPU, f"{CLASS_RESOURCE_PREFIX}provider"])
async def test_a_class_provides_an_extended_resource(cluster: Cluster, resource: str) -> None:
    await offer_plugin_devices(cluster, "a")
    await cluster.create(slice_of("a", "x", "y", "z"), *(wanting(f"p{n}", 2, resource) for n in range(5)))
    assert f"Insufficient {resource}" in unscheduled_message(await cluster.pod("p0"))
    await cluster.create(PROVIDER)
    await asyncio.sleep(15)
    assert await cluster.nodes() == ["a", "", "", "", ""]
    (made,) = await cluster.claims()
    status = (await cluster.pod("p0")).status.extendedResourceClaimStatus
    assert (status.resourceClaimName, allocated(made)) == (made.metadata.name, ["a/x", "a/y"])
    (mapping,) = status.requestMappings
    assert (mapping.containerName, mapping.resourceName) == ("c", resource)
    assert mapping.requestName == made.spec.devices.requests[0].name == "container-0-request-0"
    await cluster.finish("p0")
    assert await cluster.nodes() == ["a", "a", "", "", ""]
    assert [each.metadata.ownerReferences[0].name for each in await cluster.claims()] == ["p1"]


async def test_a_node_with_a_device_plugin_uses_only_that(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a", plugin_devices=1)
    await offer_plugin_devices(cluster, "b")
    await cluster.create(PROVIDER, slice_of("a", "x"), slice_of("b", "x"), *map(wanting, "pqr"))
    assert sorted(await cluster.nodes()) == ["", "a", "b"]
    assert list(map(allocated, await cluster.claims())) == [["b/x"]]


async def test_a_pod_gets_its_own_claims_together_with_its_extended_claim(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a")
    entries = [{"name": "own", "resourceClaimName": "c"}]
    await cluster.create(PROVIDER, slice_of("a", "x"), claim("c"), wanting("p", resourceClaims=entries))
    assert (await cluster.nodes(), list(map(allocated, await cluster.claims()))) == ([""], [[]])
    await cluster.create(slice_of("more", "y", nodeName="a"))
    assert await cluster.nodes() == ["a"]
    assert sorted(map(allocated, await cluster.claims())) == [["a/x"], ["more/y"]]


@pytest.mark.parametrize("loss", ["device", "claim"])
async def test_a_pod_whose_extended_claim_is_of_no_use_goes_to_a_device_plugin(
    cluster: Cluster, loss: str
) -> None:
    await offer_plugin_devices(cluster, "a")
    await cluster.create(PROVIDER, slice_of("a", device("d", CONDITIONS)), wanting("p"))
    (made,) = await cluster.claims()
    await offer_plugin_devices(cluster, "b", plugin_devices=1)
    await cluster.remove(RESOURCE_SLICE, "a")
    if loss == "claim":
        await cluster.remove(RESOURCE_CLAIM, made.metadata.name)
    await asyncio.sleep(15 if loss == "claim" else BINDING_TIMEOUT_SECONDS + 15)
    assert (await cluster.nodes(), await cluster.claims()) == (["b"], [])
    assert not (await cluster.pod("p")).status.HasField("extendedResourceClaimStatus")


async def test_a_claim_that_an_earlier_leader_left_behind_is_replaced() -> None:
    cluster = await new_cluster()
    await offer_plugin_devices(cluster, "a")
    await cluster.create(PROVIDER, slice_of("a", "x"), wanting("p"))
    await cluster.create(draft_claim(await cluster.pod("p"), {GPU: "gone"}).claim)
    async with cluster.leader():
        await asyncio.sleep(15)
        assert (await cluster.nodes(), list(map(allocated, await cluster.claims()))) == (["a"], [["a/x"]])


async def test_a_pod_with_an_extended_resource_preempts_for_cpu(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a")
    low = wanting("low", 1, "cpu", nodeSelector={HOST: "a"})
    high = wanting("high", priorityClassName="high")
    high.spec.containers[0].resources.limits["cpu"].string = "1"
    await cluster.create(PROVIDER, slice_of("a", "x"), low)
    await cluster.create(scheduling.PriorityClass(metadata={"name": "high"}, value=9), high)
    assert (await cluster.pod("low")).metadata.HasField("deletionTimestamp")
    await cluster.remove(POD, "low")
    await asyncio.sleep(15)
    assert await cluster.nodes() == ["a"]


async def test_a_pod_whose_extended_claim_exceeds_a_quota_says_so_and_keeps_no_room(cluster: Cluster) -> None:
    await offer_plugin_devices(cluster, "a")
    hard = {"provider.deviceclass.resource.k8s.io/devices": {"string": "0"}}
    quota = core.ResourceQuota(metadata={"name": "few", "namespace": "default"}, spec={"hard": hard})
    refused = wanting("p")
    refused.spec.containers[0].resources.limits["cpu"].string = "1"
    await cluster.create(PROVIDER, slice_of("a", "x"), quota, refused)
    await cluster.create(wanting("q", 1, "cpu", nodeSelector={HOST: "a"}))
    assert await cluster.nodes() == ["", "a"]
    assert "exceeded quota: few" in unscheduled_message(await cluster.pod("p"))
    await cluster.finish("q")
    await asyncio.sleep(15)
    revision = cluster.store.revision
    await asyncio.sleep(60)
    assert (cluster.store.revision, (await cluster.pod("p")).status.nominatedNodeName) == (revision, "")
    await cluster.remove(RESOURCE_QUOTA, "few")
    await asyncio.sleep(15)
    assert await cluster.nodes() == ["a", "a"]


def test_the_claims_of_a_large_workload_with_a_long_name_have_different_names() -> None:
    pods = (core.Pod(metadata={"name": f"{'w' * 57}-{n}", "uid": str(n)}) for n in range(5000))
    names = set(map(claim_name_for, pods))
    assert (len(names), max(map(len, names))) == (5000, 63)


def test_init_containers_borrow_the_devices_of_later_containers() -> None:
    init = [container("big", 5), container("side", 1, restartPolicy="Always"), container("late", 3)]
    pod = wanting("p", 2, initContainers=[*init, container("small", 1)])
    draft = draft_claim(pod, {GPU: "provider"})
    counts = {each.name: each.exactly.count for each in draft.claim.spec.devices.requests}
    assert counts == {"container-0-request-0": 2, "container-1-request-0": 1, "container-4-request-0": 2}
    indexes: dict[str, set[str]] = {}
    for mapping in draft.status.requestMappings:
        indexes.setdefault(mapping.containerName, set()).add(mapping.requestName.split("-")[1])
    assert indexes == {"big": {*"014"}, "side": {"1"}, "late": {*"04"}, "small": {"4"}, "c": {"4"}}


def test_the_newest_class_provides_a_resource() -> None:
    classes = [device_class(name=name, extendedResourceName=GPU) for name in "acb"]
    for each, seconds in zip(classes, (1, 2, 2), strict=True):
        each.metadata.creationTimestamp.CopyFrom(meta.Time(seconds=seconds))
    assert classes_by_resource(classes)[GPU] == "b"


def test_a_simulation_counts_the_devices_behind_an_extended_resource() -> None:
    cycle = cycle_of("a1")
    devices = SimulatedDevices([PROVIDER, slice_of("a1", "x")])
    first, second = map(wanting, "pq")

    def fits(pod: core.Pod) -> bool:
        return cycle.fits(devices.needs(cycle, pod, shape_of(pod)).constrain(shape_of(pod)))

    assert fits(first)
    devices.place(cycle, first, "a1")
    assert not fits(second)
    devices.release(first)
    assert fits(second)


async def test_a_taint_rule_reports_what_it_would_evict_and_then_its_progress(cluster: Cluster) -> None:
    async def condition() -> tuple[str, str, str]:
        await asyncio.sleep(5)
        (found,) = (await cluster.objects.get(DEVICE_TAINT_RULE, "", "rule")).status.conditions
        return found.status, found.reason, found.message

    def evict(rule) -> None:
        rule.spec.taint.effect = "NoExecute"

    patient = option(tolerations=[{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}])
    await cluster.create(slice_of("a", "x", "y", "z"), claim("c"), claim("d", patient))
    await cluster.create(pod_using("p", "c"), pod_using("q", "d"))
    await cluster.create(taint_rule("None"))
    status, reason, message = await condition()
    assert (status, reason) == ("False", "NoEffect")
    assert "3 published devices and 2 allocated devices" in message
    assert "2 pods in 1 namespace" in message
    # The toleration counts from the change of the effect.
    await asyncio.sleep(100)
    await cluster.objects.mutate(DEVICE_TAINT_RULE, "", "rule", evict)
    pending = "1 pod in 1 namespace still to be evicted, 1 pod evicted so far."
    assert await condition() == ("True", "PodsPendingEviction", pending)
    await asyncio.sleep(60)
    assert await condition() == ("False", "Completed", "2 pods evicted so far.")
