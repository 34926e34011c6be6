"""The life of ResourceClaims, with the scheduler and the controllers of devices on a store in memory."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.worker_pool import sleep_with_replacement
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Forbidden, Invalid
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.informers import Informers
from orchestra.master.tree.controllers import declare_controllers
from orchestra.objects.devices import ADMIN_ACCESS_LABEL, FINALIZER, RESERVATIONS_MAX
from orchestra.objects.kinds import NAMESPACE, NODE, POD, RESOURCE_CLAIM, RESOURCE_SLICE
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.pb import core, meta, resource, scheduling
from orchestra.store.kv.contract import StoreUnavailable
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import RecordedEvents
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
from tests.unit.control.scheduling.making import HOST
from tests.unit.control.scheduling.test_scheduler import add_node
from tests.virtual_loop import UnsteadyClock


class Cluster:
    """The nodes a and b, and the class gpu. No agent runs the pods."""

    def __init__(self, store: MemoryStore) -> None:
        self.store = store
        self.objects = ObjectStore(store, clock=UnsteadyClock(SystemClock()))
        self.events = RecordedEvents()

    @asynccontextmanager
    async def leader(self) -> AsyncIterator[None]:
        clock = self.objects.clock
        informers = Informers(self.objects)
        self.scheduler = scheduler = Scheduler(self.objects, informers, self.events, clock)
        group = ControllerGroup(self.objects, informers, Liveness(), lambda _: self.events, clock)
        declare_controllers(group)
        async with Supervisor("test") as supervisor:
            supervisor.start("informers", informers.run)
            supervisor.start("claims", group.dormant["resource-claim"])
            supervisor.start("taints", group.dormant["device-taint-eviction"])
            (quotas,) = (each for each in group.controllers if each.name == "resourcequota")
            supervisor.start("quotas", quotas)
            scheduler.start(supervisor)
            yield
            assert not [each for each in supervisor.status() if each.restarts]
            assert not [each for each in informers if each.status().handler_errors]

    async def create(self, *objects) -> None:
        """Waits for less than any back-off afterwards, so that only an event can have caused a retry."""
        for obj in objects:
            await self.objects.create(obj)
        await asyncio.sleep(0.04)

    async def pod(self, name: str) -> core.Pod:
        return await self.objects.get(POD, "default", name)

    async def claim(self, name: str) -> resource.ResourceClaim:
        return await self.objects.get(RESOURCE_CLAIM, "default", name)

    async def claims(self) -> list[resource.ResourceClaim]:
        return (await self.objects.list(RESOURCE_CLAIM)).items

    async def nodes(self) -> list[str]:
        return [pod.spec.nodeName for pod in (await self.objects.list(POD)).items]

    async def finish(self, name: str) -> None:
        await self.objects.mutate(
            POD, "default", name, lambda pod: setattr(pod.status, "phase", "Succeeded"), subresource="status"
        )
        await self.create()

    async def remove(self, kind, name: str) -> None:
        namespace = "default" if kind.namespaced else ""
        await self.objects.delete(kind, namespace, name, meta.DeleteOptions(gracePeriodSeconds=0))
        await self.create()


async def new_cluster(store: MemoryStore | None = None) -> Cluster:
    made = Cluster(store or MemoryStore())
    await made.objects.ensure_namespaces()
    for name in "ab":
        await add_node(made.objects, name)
    await made.create(device_class())
    return made


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    made = await new_cluster()
    async with made.leader():
        yield made


async def test_a_generated_claim_is_allocated_and_goes_with_its_finished_pod(cluster: Cluster) -> None:
    await cluster.create(slice_of("b", "x"), pod_using("p" * 63))
    assert "FailedResourceClaimCreation" in cluster.events.reasons()
    assert not (await cluster.pod("p" * 63)).status.conditions
    await cluster.create(template())
    pod = await cluster.pod("p" * 63)
    (generated,) = await cluster.claims()
    assert pod.spec.nodeName == "b"
    assert pod.status.resourceClaimStatuses[0].resourceClaimName == generated.metadata.name
    assert len(generated.metadata.name) <= 63
    assert (allocated(generated), generated.metadata.finalizers) == (["b/x"], [FINALIZER])
    assert [each.uid for each in generated.status.reservedFor] == [pod.metadata.uid]
    assert "FailedScheduling" not in cluster.events.reasons()
    revision = cluster.store.revision
    await asyncio.sleep(600)
    assert cluster.store.revision == revision
    await cluster.finish("p" * 63)
    assert await cluster.claims() == []


async def test_a_pod_is_retried_when_what_it_lacks_appears(cluster: Cluster) -> None:
    async def message() -> str:
        return unscheduled_message(await cluster.pod("p"))

    await cluster.create(pod_using("p", "c"))
    assert await message() == 'resourceclaim "c" not found'
    await cluster.create(claim("c", option(deviceClassName="nic")))
    assert await message() == "request r0: device class nic does not exist"
    await cluster.create(device_class(name="nic"))
    assert await message() == (
        "0/2 nodes are available: 2 cannot allocate all claims (no matching device for request r0)."
    )
    await cluster.create(slice_of("a", "x"))
    assert await cluster.nodes() == ["a"]


async def test_no_device_is_given_twice_in_a_batch_or_by_the_next_leader() -> None:
    cluster = await new_cluster()
    await cluster.create(template(), slice_of("a", "x"), slice_of("net", "y", "z", allNodes=True))
    await cluster.create(*(pod_using(f"p{index}") for index in range(6)))

    async def devices() -> list[str]:
        return sorted(name for each in await cluster.claims() for name in allocated(each))

    for _ in range(2):
        async with cluster.leader():
            await cluster.create()
            assert await devices() == ["a/x", "net/y", "net/z"]
            running = [pod for pod in (await cluster.objects.list(POD)).items if pod.spec.nodeName]
            assert len(running) == 3
            await cluster.remove(POD, running[0].metadata.name)
            assert await devices() == ["a/x", "net/y", "net/z"]


async def test_a_shared_claim_is_freed_with_its_last_pod(cluster: Cluster) -> None:
    await cluster.create(slice_of("b", "x"), *(pod_using(name, "c") for name in ("p1", "p2")), claim("c"))
    await cluster.create(pod_using("p3", "c", nodeName="b"))
    assert await cluster.nodes() == ["b", "b", "b"]
    assert len((await cluster.claim("c")).status.reservedFor) == 3

    def report(live: resource.ResourceClaim) -> None:
        live.status.devices.add(driver=DRIVER, pool="b", device="x")

    await cluster.objects.mutate(RESOURCE_CLAIM, "default", "c", report, subresource="status")
    await cluster.finish("p1")
    await cluster.remove(POD, "p2")
    assert allocated(await cluster.claim("c")) == ["b/x"]
    await cluster.remove(POD, "p3")
    freed = await cluster.claim("c")
    assert (freed.status, freed.metadata.finalizers) == (resource.ResourceClaimStatus(), [])


async def test_a_claim_in_use_outlives_its_deletion_and_takes_no_further_pod(cluster: Cluster) -> None:
    await cluster.create(slice_of("b", "x"), claim("c"), pod_using("p1", "c"))
    await cluster.remove(RESOURCE_CLAIM, "c")
    await cluster.create(pod_using("p2", "c"))
    assert unscheduled_message(await cluster.pod("p2")) == 'resourceclaim "c" is being deleted'
    await cluster.remove(POD, "p1")
    assert await cluster.claims() == []


async def test_a_full_claim_takes_a_pod_once_another_user_has_left(cluster: Cluster) -> None:
    def fill(live: resource.ResourceClaim) -> None:
        for index in range(RESERVATIONS_MAX - 1):
            live.status.reservedFor.add(apiGroup="example.com", resource="users", name="u", uid=str(index))

    await cluster.create(slice_of("b", "x"), claim("c"), pod_using("p1", "c"))
    await cluster.objects.mutate(RESOURCE_CLAIM, "default", "c", fill, subresource="status")
    await cluster.create(pod_using("p2", "c"))
    assert unscheduled_message(await cluster.pod("p2")).startswith("resourceclaim in use")
    await cluster.finish("p1")
    assert await cluster.nodes() == ["b", "b"]


async def test_a_claim_that_strands_its_only_pod_is_allocated_again(cluster: Cluster) -> None:
    gated = pod_using("p2", "c", nodeSelector={HOST: "b"}, schedulingGates=[{"name": "wait"}])
    await cluster.create(slice_of("a", "x"), claim("c"), pod_using("p1", "c"), gated)
    uid = (await cluster.pod("p2")).metadata.uid

    def reserve(live: resource.ResourceClaim) -> None:
        live.status.reservedFor.add(resource="pods", name="p2", uid=uid)

    await cluster.objects.mutate(RESOURCE_CLAIM, "default", "c", reserve, subresource="status")
    await cluster.objects.mutate(POD, "default", "p2", lambda pod: pod.spec.ClearField("schedulingGates"))
    await cluster.create(slice_of("b", "y"))
    assert "resourceclaim not available on the node" in unscheduled_message(await cluster.pod("p2"))
    await cluster.remove(POD, "p1")
    assert (await cluster.nodes(), allocated(await cluster.claim("c"))) == (["b"], ["b/y"])


async def test_a_pod_preempts_only_on_a_node_with_free_devices(cluster: Cluster) -> None:
    def large(name: str, **spec) -> core.Pod:
        pod = pod_using(name, **spec)
        pod.spec.containers[0].resources.requests["cpu"].string = "800m"
        return pod

    fillers = [large(f"on-{node}", nodeName=node, resourceClaims=[]) for node in "ab"]
    await cluster.create(scheduling.PriorityClass(metadata={"name": "high"}, value=10), *fillers)
    await cluster.create(template(), slice_of("b", "x"), large("urgent", priorityClassName="high"))
    assert (await cluster.pod("urgent")).status.nominatedNodeName == "b"
    await cluster.remove(POD, "on-b")
    await asyncio.sleep(1)
    assert await cluster.nodes() == ["a", "b"]


async def test_a_volume_moves_only_to_a_node_with_devices_for_its_pods(cluster: Cluster) -> None:
    await cluster.create(template(), slice_of("a", "x"), pod_using("p"))
    arguments = [await cluster.pod("p")], await cluster.objects.get(NODE, "", "b"), []
    assert "no matching device" in cluster.scheduler.why_unplaced(*arguments)
    await cluster.create(slice_of("b", "y"))
    assert cluster.scheduler.why_unplaced(*arguments) == ""


async def test_pods_with_hopeless_searches_take_turns(cluster: Cluster) -> None:
    def searches() -> int:
        return sum("timed out" in message for _, _, message in cluster.events.events)

    # Each claim wants twelve different buses of eleven. The claims differ, so that they share no results.
    await cluster.create(slice_of("a", *(device(f"d{index}", bus=index % 11) for index in range(48))))
    for index in range(3):
        request = option(12, f"{index} >= 0")
        await cluster.create(
            claim(f"c{index}", request, constraints=[{"distinctAttribute": f"{DRIVER}/bus"}])
        )
        await cluster.create(pod_using(f"p{index}", f"c{index}"))
    await asyncio.sleep(1)
    before = searches()
    await cluster.create(slice_of("b", "x"), device_class(name="other"), template(), pod_using("plain"))
    assert searches() == before + 1
    assert (await cluster.pod("plain")).spec.nodeName
    await asyncio.sleep(10)
    assert searches() >= before + 3


async def test_a_flood_of_hopeless_pods_does_not_hold_up_the_pods_behind_it() -> None:
    cluster = await new_cluster()
    await cluster.create(slice_of("a", *(device(f"d{index}", bus=index % 11) for index in range(48))))
    for index in range(8):
        request = option(12, f"{index} >= 0")
        wanted = claim(f"c{index}", request, constraints=[{"distinctAttribute": f"{DRIVER}/bus"}])
        await cluster.create(wanted, pod_using(f"p{index}", f"c{index}"))
    await cluster.create(pod_using("plain", resourceClaims=[]))
    async with cluster.leader():
        await cluster.create()
        assert (await cluster.pod("plain")).spec.nodeName
        assert sum("timed out" in message for _, _, message in cluster.events.events) == 4


class DoubtfulStore(MemoryStore):
    """Reports a timeout for the first allocation, and still tries to commit it after `delay` seconds."""

    def __init__(self, delay: float) -> None:
        super().__init__()
        self.delay = delay
        self.commit: asyncio.Task | None = None

    async def txn(self, request):
        if self.commit is None and all(word in repr(request) for word in ("/resourceclaims/", "only-one")):
            self.commit = asyncio.create_task(self._later(request))
            raise StoreUnavailable("timed out")
        return await super().txn(request)

    async def _later(self, request) -> None:
        await asyncio.sleep(self.delay)
        await super().txn(request)


@pytest.mark.parametrize("delay", [0.02, 5])
async def test_an_allocation_with_an_unknown_outcome_keeps_its_device(delay: float) -> None:
    store = DoubtfulStore(delay)
    cluster = await new_cluster(store)
    async with cluster.leader():
        await cluster.create(template(), pod_using("p1"), pod_using("p2"))
        await cluster.create(slice_of("a", "only-one"))
        await asyncio.sleep(20)
        assert store.commit.done()
        assert sorted(map(allocated, await cluster.claims())) == [[], ["a/only-one"]]
        assert sorted(await cluster.nodes()) == ["", "a"]


class SlowStore(MemoryStore):
    """Like a slow admission webhook, it refuses the first allocation after 1 s, and delays the second by 5 s."""

    allocations = 0

    async def txn(self, request):
        if all(word in repr(request) for word in ("/resourceclaims/", "only-one")):
            self.allocations += 1
            if self.allocations == 1:
                await sleep_with_replacement(1)
                raise Forbidden("refused")
            if self.allocations == 2:
                await sleep_with_replacement(5)
        return await super().txn(request)


async def test_a_late_refusal_does_not_free_the_device_of_a_later_allocation() -> None:
    cluster = await new_cluster(SlowStore())
    async with cluster.leader():
        await cluster.create(slice_of("a", "only-one"), claim("c"), claim("other"), pod_using("p1", "c"))
        # This change ends the assumption for p1, so that p2 allocates the claim again.
        await cluster.objects.mutate(
            RESOURCE_CLAIM, "default", "c", lambda live: live.metadata.labels.update(changed="yes")
        )
        await cluster.create(pod_using("p2", "c"))
        await cluster.create(pod_using("p3", "other"))
        await cluster.remove(POD, "p1")
        await asyncio.sleep(20)
        assert list(map(allocated, await cluster.claims())) == [["a/only-one"], []]


async def test_a_taint_evicts_the_pods_of_its_devices_when_their_toleration_ends(cluster: Cluster) -> None:
    async def evicted() -> list[str]:
        pods = (await cluster.objects.list(POD)).items
        return [pod.metadata.name for pod in pods if pod.metadata.HasField("deletionTimestamp")]

    patient = option(tolerations=[{"key": "broken", "operator": "Exists", "tolerationSeconds": 100}])
    await cluster.create(slice_of("a", "x", "y"), claim("c1"), pod_using("p1", "c1"))
    await cluster.create(claim("c2", patient), pod_using("p2", "c2"))
    await cluster.create(slice_of("b", "z"), claim("c3"), pod_using("p3", "c3"))
    await cluster.create(taint_rule("NoExecute", pool="a"), pod_using("late", "c1"))
    assert await evicted() == ["p1"]
    assert (await cluster.pod("p1")).status.conditions[-1].reason == "DeletionByDeviceTaintManager"
    assert "has the tainted device" in unscheduled_message(await cluster.pod("late"))
    await asyncio.sleep(101)
    assert await evicted() == ["p1", "p2"]

    def taint(live: resource.ResourceSlice) -> None:
        live.spec.devices[0].taints.add(key="hot", effect="NoExecute")

    await cluster.objects.mutate(RESOURCE_SLICE, "", "b", taint)
    await cluster.create()
    assert await evicted() == ["p1", "p2", "p3"]


async def test_admin_access_needs_the_label_of_the_namespace(cluster: Cluster) -> None:
    def set_label(value: str):
        return cluster.objects.mutate(
            NAMESPACE, "", "default", lambda live: live.metadata.labels.update({ADMIN_ACCESS_LABEL: value})
        )

    admin = option(adminAccess=True)
    for refused in (claim("c", admin), template(admin)):
        with pytest.raises(Invalid, match="admin access to devices requires the"):
            await cluster.create(refused)
    await set_label("true")
    await cluster.create(slice_of("a", "x"), claim("c", admin), claim("user"), pod_using("p1", "user"))
    await set_label("false")
    await cluster.create(pod_using("p2", "c"))
    assert await cluster.nodes() == ["a", ""]
    assert any("admin access" in message for _, _, message in cluster.events.events)
    await set_label("true")
    await asyncio.sleep(1)
    assert await cluster.nodes() == ["a", "a"]
