"""EndpointSlices on a small cluster."""

from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE
from orchestra.objects import intstr
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, REPLICA_SET, SERVICE
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.pb import core, discovery, meta
from tests.unit.control.controllers.cluster import World, replica_set, set_ready
from tests.waiting import until


def service() -> core.Service:
    made = core.Service(metadata=meta.ObjectMeta(name="web", namespace="default"))
    made.spec.selector["app"] = "web"
    made.spec.ports.add(port=80, protocol="TCP").targetPort.CopyFrom(intstr.of("http"))
    return made


def slices(world: World) -> list[discovery.EndpointSlice]:
    return world.informers.of(ENDPOINT_SLICE).by_index(BY_SERVICE, "default/web")


def endpoints(world: World, *, ready: bool = True) -> set[str]:
    return {e.targetRef.name for s in slices(world) for e in s.endpoints if e.conditions.ready is ready}


async def test_slices_follow_the_pods(world: World) -> None:
    await world.objects.create(service())
    await world.until_all(lambda: len(slices(world)) == 1, "the empty slice")
    assert not slices(world)[0].endpoints
    await world.objects.create(replica_set("web", 3))
    await world.until_all(lambda: len(endpoints(world)) == 3, "three endpoints")
    pods = {p.metadata.name: p for p in world.active(app="web")}
    for found in slices(world):
        for endpoint in found.endpoints:
            status = pods[endpoint.targetRef.name].status
            assert [p.port for p in found.ports] == [status.containerStatuses[0].ports[0].hostPort]
            assert list(endpoint.addresses) == [status.podIP]
    name = sorted(pods)[0]

    def fail(pod: core.Pod) -> None:
        set_ready(pod, False, world.clock.wall_ns())

    await world.objects.mutate(POD, "default", name, fail, subresource="status")
    await world.until_all(lambda: endpoints(world, ready=False) == {name}, "not ready")
    before = await world.settle()
    assert await world.settle() == before


async def test_a_terminating_pod_is_not_ready(world: World) -> None:
    await world.objects.create(service())
    await world.objects.create(replica_set("web", 2))
    await world.until_all(lambda: len(endpoints(world)) == 2, "two endpoints")
    world.dead.update(("n1", "n2", "n3"))
    victim = world.active(app="web")[0].metadata.name
    await world.objects.delete(POD, "default", victim)
    await world.until_all(lambda: victim in endpoints(world, ready=False), "terminating")
    [endpoint] = [e for s in slices(world) for e in s.endpoints if e.targetRef.name == victim]
    assert (endpoint.conditions.serving, endpoint.conditions.terminating) == (True, True)


async def test_slices_are_deleted_with_their_service(world: World) -> None:
    await world.objects.create(service())
    await world.objects.create(replica_set("web", 2))
    await world.until_all(lambda: len(endpoints(world)) == 2, "two endpoints")
    await world.objects.delete(SERVICE, "default", "web")
    await world.until_all(lambda: not slices(world), "no slices")
    await world.objects.delete(REPLICA_SET, "default", "web")


async def test_a_changed_slice_is_repaired_and_another_owners_slice_is_kept(world: World) -> None:
    by_hand = discovery.EndpointSlice(metadata=meta.ObjectMeta(name="by-hand", namespace="default"))
    by_hand.metadata.labels["kubernetes.io/service-name"] = "web"
    by_hand.addressType = "IPv4"
    await world.objects.create(by_hand)
    await world.objects.create(service())
    await world.objects.create(replica_set("web", 1))
    await world.until_all(lambda: len(endpoints(world)) == 1, "one endpoint")
    [ours] = [s for s in slices(world) if s.metadata.name != "by-hand"]

    def empty(live: discovery.EndpointSlice) -> None:
        del live.endpoints[:]

    seen: list[int] = []
    world.informers.of(ENDPOINT_SLICE).subscribe(lambda old, new: seen.append(len(endpoints(world))))
    await world.objects.mutate(ENDPOINT_SLICE, "default", ours.metadata.name, empty)
    await until(
        lambda: seen, lambda counts: counts[-2:] == [0, 1], what="the slice to be emptied and repaired"
    )
    assert len(slices(world)) == 2


async def test_topology_hints_follow_the_nodes(world: World) -> None:
    def hinted() -> list[str]:
        return sorted(hint.name for s in slices(world) for e in s.endpoints for hint in e.hints.forZones)

    async def set_zone(node: str, zone: str) -> None:
        await world.objects.mutate(
            NODE, "", node, lambda live: live.metadata.labels.update({ZONE_LABEL: zone})
        )

    async def set_cpu(node: str, cpu: str) -> None:
        def change(live: core.Node) -> None:
            live.status.allocatable["cpu"].string = cpu

        await world.objects.mutate(NODE, "", node, change, subresource="status")

    for node in ("n1", "n2", "n3"):
        await set_cpu(node, "4")
    balanced = service()
    balanced.metadata.annotations["service.kubernetes.io/topology-mode"] = "Auto"
    await world.objects.create(balanced)
    await world.objects.create(replica_set("web", 6))
    await world.until_all(lambda: len(endpoints(world)) == 6, "six endpoints")
    assert not hinted()
    for node, zone in zip(("n1", "n2", "n3"), "abc", strict=True):
        await set_zone(node, zone)
    await world.until_all(lambda: hinted() == [*"aabbcc"], "even hints")
    await set_cpu("n1", "16")
    await world.until_all(lambda: hinted() == [*"aaaabc"], "hints by CPU")
    assert {"TopologyAwareHintsDisabled", "TopologyAwareHintsEnabled"} <= world.notes.reasons()
    before = await world.settle()
    assert await world.settle() == before
    await world.objects.mutate(SERVICE, "default", "web", lambda live: live.metadata.annotations.clear())
    await world.until_all(lambda: not hinted(), "no hints")
