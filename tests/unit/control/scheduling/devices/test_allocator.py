"""Which devices the claims of a pod get, on which nodes."""

import pytest

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.devices.constraints import DeviceNeeds, DevicePlanner
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.control.scheduling.devices.pools import Location
from orchestra.control.scheduling.devices.simulation import SimulatedDevices
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.control.scheduling.model.work_budget import DecisionPaused
from orchestra.features.diagnosis.control.advice.explanation import examine
from orchestra.features.diagnosis.control.advice.model import ClusterSnapshot, SimulatedCluster
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject
from orchestra.features.node_autoscaler.shapes import SHAPE_LABEL
from orchestra.objects.devices import FINALIZER, reserve
from orchestra.objects.devices.selectors import compile_selector
from orchestra.objects.devices.taints import eviction_time
from orchestra.objects.generic.validation import validate_create
from orchestra.pb import core, resource
from tests.unit.control.scheduling.devices.making import (
    DRIVER,
    claim,
    device,
    device_class,
    option,
    pod_using,
    slice_of,
    taint_rule,
    template,
)
from tests.unit.control.scheduling.making import ZONE, in_zone
from tests.unit.features.node_autoscaler import test_plan as autoscaler

OF_DRIVER = f'device.attributes["{DRIVER}"]'
SAME_BUS = [{"matchAttribute": f"{DRIVER}/bus"}]


def cycle_of(*names: str) -> SchedulingCycle:
    view = ClusterView()
    for name in names:
        view.set_node(in_zone(name))
    return SchedulingCycle(view)


def needs_of(wanted, *objects, nodes=("a1",)) -> DeviceNeeds:
    claims = wanted if isinstance(wanted, list) else [wanted]
    pod = pod_using("p", *(each.metadata.name for each in claims))
    return SimulatedDevices([device_class(), *objects, *claims]).needs(cycle_of(*nodes), pod, shape_of(pod))


def outcome(wanted, *objects) -> str:
    """The names of the devices that the claims get on the node a1, or why they get none."""
    needs = needs_of(wanted, *objects)
    if needs.obstacle or needs.nodes:
        return needs.obstacle or needs.nodes[0][1].removeprefix("cannot allocate all claims").strip(" ()")
    return " ".join(result.device for each in needs.allocations_on("a1") for result in each.devices.results)


def holding(name: str, *devices: str, pool: str = "a1", **fields):
    made = claim(name)
    for each in devices:
        made.status.allocation.devices.results.add(
            request="r0", driver=DRIVER, pool=pool, device=each, **fields
        )
    return made


FOUR = slice_of("a1", device("w", bus=1), device("x", bus=2), device("y", bus=2), device("z"))


@pytest.mark.parametrize(
    ("wanted", "others", "expected"),
    [
        (claim("c", option(2)), [], "w x"),
        (claim("c", option(2)), [holding("o", "w", "y")], "x z"),
        (claim("c", option(2)), [holding("o", "w", adminAccess=True)], "w x"),
        (claim("c", option(2, adminAccess=True)), [holding("o", "w")], "w x"),
        (claim("c", option(adminAccess=True), option()), [], "w x"),
        (claim("c", option(3)), [holding("o", "w", "y")], "too few free devices for request r0"),
        (claim("c", option(5)), [], "too few devices for request r0"),
        (claim("c", option(33)), [], "number of requested devices 33 exceeds the claim limit of 32"),
        (claim("c", option(None)), [], "w x y z"),
        (claim("c", option(None)), [holding("o", "z")], "too few free devices for request r0"),
        (claim("c", option(None, "false")), [], "no matching device for request r0"),
        (claim("c", [option(5), option(3), option(1)]), [], "w x y"),
        (claim("c", [option(3), option(1)], option(2)), [], "w x y"),
        (claim("c", option(2), constraints=SAME_BUS), [], "x y"),
        (claim("c", option(), option(), constraints=SAME_BUS), [], "x y"),
        (claim("c", option(), option(2), constraints=[{**SAME_BUS[0], "requests": ["r1"]}]), [], "w x y"),
        (claim("c", option(3), constraints=SAME_BUS), [], ""),
        (claim("c", option(3), constraints=[{"distinctAttribute": f"{DRIVER}/bus"}]), [], ""),
        ([claim("c", option()), claim("d", option(1, f"{OF_DRIVER}.?bus == optional.of(1)"))], [], "x w"),
        (claim("c", option(deviceClassName="nic")), [], "request r0: device class nic does not exist"),
        (claim("c", option(2)), [taint_rule("NoSchedule", device="w")], "x y"),
        (claim("c", option(2)), [taint_rule("None")], "w x"),
        (claim("c"), [taint_rule("NoExecute")], "untolerated device taint for request r0"),
        (claim("c", option(tolerations=[{"operator": "Exists"}])), [taint_rule("NoExecute")], "w"),
        # The device z has no bus. That is an error only for a request that gets as far as z.
        (claim("c", option(2, f"{OF_DRIVER}.bus == 2")), [], "x y"),
        (
            claim("c", option(3, f"{OF_DRIVER}.bus == 2")),
            [],
            "request r0: selector #0: CEL runtime error: no such key: bus",
        ),
    ],
)
def test_a_claim_gets_the_first_devices_that_satisfy_it(wanted, others, expected: str) -> None:
    assert outcome(wanted, FOUR, *others) == expected


@pytest.mark.parametrize(
    "expression",
    [
        f'device.driver == "{DRIVER}"',
        f'{OF_DRIVER}.model == "big" && {OF_DRIVER}.bus == 1',
        f'cel.bind(gpu, {OF_DRIVER}, gpu.bus == 1 && gpu.model.startsWith("b"))',
        f'{OF_DRIVER}.firmware.isGreaterThan(semver("1.9.0"))',
        f'device.capacity["{DRIVER}"].memory.compareTo(quantity("16Gi")) >= 0',
        'device.attributes["pci.example.com"].shared',
        '"pci.example.com" in device.attributes && !("other.example.com" in device.attributes)',
        '!has(device.attributes["other.example.com"].bus) && size(device.attributes) == 2',
        f'{OF_DRIVER}.exists(name, name == "model")',
        f'{OF_DRIVER}.model.lowerAscii().matches("^.*big.*$")',
        f'cel.bind(gpu, {OF_DRIVER}, gpu.model.split("-").exists(word, word.contains("ig")))',
        f"{OF_DRIVER}.model in {[f'GPU-{index:036}' for index in range(200)] + ['big']}",
    ],
)
def test_selectors_see_attributes_and_capacities_by_domain(expression: str) -> None:
    rich = device("rich", {"capacity": {"memory": {"value": {"string": "16Gi"}}}}, model="big", bus=1)
    rich.attributes["firmware"].version = "1.10.0"
    rich.attributes["pci.example.com/shared"].bool = True
    assert validate_create(device_class(expression)) == []
    assert outcome(claim("c", option(1, expression)), slice_of("a1", rich)) == "rich"
    assert "no matching" in outcome(claim("c", option(1, f"!({expression})")), slice_of("a1", rich))


def test_only_the_newest_generation_of_a_valid_pool_counts() -> None:
    old = slice_of("a1", "old", name="s1")
    new = slice_of("a1", "new", name="s2", generation=2, count=2)
    assert outcome(claim("c"), old, new) == "new"
    assert outcome(claim("c", option(None)), old, new) == "a resource pool is being updated for request r0"
    assert outcome(claim("c", option(None)), new, slice_of("a1", "more", generation=2, count=2)) == "more new"
    assert "lists a device twice" in outcome(claim("c"), new, slice_of("a1", "new", generation=2, count=2))


def test_an_allocation_is_usable_on_the_nodes_that_reach_its_devices() -> None:
    in_a = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}]}
    objects = slice_of("a1", "local"), slice_of("net", "near", nodeSelector=in_a)
    needs = needs_of(claim("c"), *objects, nodes=("a1", "a2", "b1"))
    assert [allowed for allowed, _ in needs.nodes] == [{"a1", "a2"}]
    assert needs.allocations_on("a1")[0].nodeSelector.nodeSelectorTerms[0].matchFields[0].values == ["a1"]
    assert needs.allocations_on("a2")[0].nodeSelector == objects[1].spec.nodeSelector
    anywhere = needs_of(claim("c"), slice_of("net", "d", allNodes=True))
    assert not anywhere.allocations_on("a1")[0].HasField("nodeSelector")
    devices = device("far", {"nodeName": "b1"}), device("here", {"nodeName": "a1"})
    assert outcome(claim("c"), slice_of("rack", *devices, perDeviceNodeSelection=True)) == "here"


def test_an_allocation_has_the_configurations_of_its_classes_and_of_the_chosen_requests() -> None:
    def config(text: bytes, *requests: str) -> dict:
        parameters = {"opaque": {"driver": DRIVER, "parameters": {"raw": text}}}
        return {"deviceConfiguration": parameters, **({"requests": requests} if requests else {})}

    configs = [config(b"all"), config(b"unchosen", "r0/s0"), config(b"chosen", "r0/s1")]
    wanted = claim("c", [option(9), option()], option(), config=configs)
    (allocation,) = needs_of(wanted, FOUR, device_class(config=[config(b"class")])).allocations_on("a1")
    assert [
        (each.source, list(each.requests), each.deviceConfiguration.opaque.parameters.raw)
        for each in allocation.devices.config
    ] == [
        ("FromClass", [], b"class"),
        ("FromClaim", [], b"all"),
        ("FromClaim", ["r0/s1"], b"chosen"),
    ]


def test_partitions_of_a_device_never_overlap() -> None:
    def partition(name: str, memory: str, counter_set: str = "gpu"):
        counters = {"memory": {"value": {"string": memory}}}
        return device(name, {"consumesCounters": [{"counterSet": counter_set, "counters": counters}]})

    shared = [{"name": "gpu", "counters": {"memory": {"value": {"string": "8Gi"}}}}]
    parts = partition("whole", "8Gi"), partition("left", "4Gi"), partition("right", "4Gi")
    gpu = slice_of("a1", partition("stray", "1", "unknown"), *parts, sharedCounters=shared)
    assert outcome(claim("c"), gpu) == "whole"
    assert outcome(claim("c", option(2)), gpu) == "left right"
    assert outcome(claim("c"), gpu, holding("o", "left")) == "right"
    assert outcome(claim("c"), gpu, holding("o", "whole")) == ""


def test_a_hopeless_search_gives_up_and_later_attempts_reach_the_other_nodes() -> None:
    # Twelve distinct buses are wanted, and all nodes but the last have only eleven.
    names = [f"a{index}" for index in range(6)]
    inventory = DeviceInventory()
    inventory.set_class("gpu", device_class())
    for name in names:
        buses = 12 if name == names[-1] else 11
        inventory.set_slice(name, slice_of(name, *(device(f"d{at}", bus=at % buses) for at in range(48))))
    planner = DevicePlanner(inventory)
    cycle = cycle_of(*names)
    wanted = claim("c", option(12), constraints=[{"distinctAttribute": f"{DRIVER}/bus"}])

    def attempt() -> DeviceNeeds:
        needs = DeviceNeeds()
        while True:
            needs = DeviceNeeds(unallocated=[wanted], units=needs.units)
            try:
                with cycle.view.node_index.work_budget.limited(1500):
                    planner.restrict(core.Pod(), needs, cycle, cycle.view.node_index.all)
            except DecisionPaused:
                continue
            return needs

    first = attempt()
    assert (first.is_partial, first.solutions) == (True, {})
    second = attempt()
    assert second.nodes == [({"a5"}, "timed out trying to allocate devices")]


def test_the_scheduler_can_pause_between_the_compilations_of_selectors() -> None:
    def pause(units: int) -> None:
        raise DecisionPaused

    inventory = DeviceInventory()
    inventory.set_slice("a1", FOUR)
    (devices,) = inventory.slices_at(Location("a1", ()))
    compile_selector.cache_clear()
    for compiled in (1, 2):
        with pytest.raises(DecisionPaused):
            devices.select(("1 > 0", "2 > 0"), pause)
        assert compile_selector.cache_info().currsize == compiled


def test_a_costly_selector_is_an_error() -> None:
    digits = str(list(range(10)))
    costly = "".join(f"{digits}.all({name}, " for name in "abcde") + "true)))))"
    assert "cost limit exceeded" in outcome(claim("c", option(1, costly)), FOUR)


def test_a_toleration_without_a_time_limit_takes_precedence() -> None:
    taints = [resource.DeviceTaint(key="hot", effect="NoExecute", timeAdded={"seconds": 1000})]
    limited = [resource.DeviceToleration(operator="Exists", tolerationSeconds=each) for each in (60, 30)]
    assert eviction_time(taints, limited) == 1030
    assert eviction_time(taints, [*limited, resource.DeviceToleration(key="hot", operator="Exists")]) is None


def test_why_counts_the_devices_that_earlier_replicas_take() -> None:
    pods = [pod_using(name) for name in ("p1", "p2", "p3")]
    for pod in pods:
        pod.metadata.uid = pod.metadata.name
    devices = SimulatedDevices([device_class(), template(), slice_of("a1", "x", "y")])
    model = SimulatedCluster(ClusterSnapshot(nodes=[in_zone("a1"), in_zone("b1")], devices=devices))
    for _ in range(2):
        answer = examine(model, SchedulingSubject(pods[0], waiting=pods))
        assert answer.outcome.stuck is pods[2]
        assert [node.reasons[0].text for node in answer.nodes] == [
            "cannot allocate all claims (too few free devices for request r0)",
            "cannot allocate all claims (no matching device for request r0)",
        ]


def with_claims(places: str) -> tuple[list, list]:
    """The autoscaler's pods, and their claims. A pod on a node has that node's device `x`."""
    pods = autoscaler.pods(places)
    claims = []
    for pod in pods:
        name = pod.metadata.name
        pod.spec.resourceClaims.add(name="gpu", resourceClaimName=name)
        claims.append(holding(name, "x", pool=pod.spec.nodeName) if pod.spec.nodeName else claim(name))
        if pod.spec.nodeName:
            claims[-1].metadata.finalizers.append(FINALIZER)
            reserve(claims[-1], pod)
    return pods, claims


def test_the_node_autoscaler_orders_nodes_that_have_devices_like_the_existing_ones() -> None:
    pods, claims = with_claims("a???")
    nodes = [autoscaler.shaped("a")]
    objects = [device_class(), *claims]
    assert autoscaler.plan(nodes, pods, device_objects=lambda: [*objects, slice_of("a", "x")]).add == {
        "pi": 3
    }
    nodes[0].metadata.labels[SHAPE_LABEL] = "other"
    made = autoscaler.plan(nodes, pods, device_objects=lambda: [*objects, slice_of("a", "x")])
    assert made.add == {}
    assert "no matching device" in made.unplaceable[0][1]


@pytest.mark.parametrize(("devices_of_b", "unneeded"), [(("x",), set()), (("x", "y"), {"a"})])
def test_the_node_autoscaler_keeps_a_node_whose_pods_find_no_other_devices(devices_of_b, unneeded) -> None:
    pods, claims = with_claims("ab")
    objects = [device_class(), *claims, slice_of("a", "x"), slice_of("b", *devices_of_b)]
    nodes = [autoscaler.shaped("a"), autoscaler.shaped("b")]
    assert autoscaler.plan(nodes, pods, device_objects=lambda: objects).unneeded == unneeded
