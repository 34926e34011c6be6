"""What the controllers do for one change does not grow with the cluster. These tests count work, not time."""

import asyncio
import random
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

from orchestra.control.controllers.framework.selector_index import ControllerSelectors
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.controllers.network.plans import endpoint_slices as plans
from orchestra.control.controllers.node.plans.lifecycle import Disruption
from orchestra.objects import intstr
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, REPLICA_SET, RESOURCE_QUOTA, SERVICE
from orchestra.objects.selectors import NOTHING, parse_label_selector
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core, meta, policy
from tests.unit.control.controllers.cluster import World, replica_set, set_ready, template
from tests.unit.control.controllers.network.test_endpoint_slices import endpoints, slices

AT_ONCE = meta.DeleteOptions(gracePeriodSeconds=0)


@contextmanager
def counting_calls() -> Iterator[Counter[str]]:
    """Counts the calls of Python functions, by their names."""
    calls: Counter[str] = Counter()

    def count(frame: Any, event: str, argument: object) -> None:
        calls[frame.f_code.co_name] += event == "call"

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(before)


@asynccontextmanager
async def cluster(nodes: int, **settings: int) -> AsyncIterator[World]:
    """A cluster with the Service `web`, whose pods share their slices."""
    world = World(ControllerSettings(**settings))
    await world.start()
    try:
        for number in range(nodes):
            await world.add_node(f"n{number}")
        service = core.Service(metadata=meta.ObjectMeta(name="web", namespace="default"))
        service.spec.selector["app"] = "web"
        service.spec.ports.add(port=80)
        await world.objects.create(service)
        yield world
        assert not [each.name for each in world.group.controllers if each.errors]
    finally:
        await world.stop()


async def add_pod(world: World, name: str, app: str = "web") -> None:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"app": app}))
    made.spec.CopyFrom(template(app).spec)
    made.spec.nodeName = "n0"
    await world.objects.create(made)


async def calls_for_a_pods_life(others: int) -> int:
    async with cluster(1) as world:
        named = meta.ObjectMeta(name="web", namespace="default")
        quota, budget = core.ResourceQuota(metadata=named), policy.PodDisruptionBudget(metadata=named)
        quota.spec.hard["pods"].string = "1000"
        budget.spec.selector.matchLabels["app"] = "other"
        budget.spec.minAvailable.CopyFrom(intstr.of(1))
        for number in range(others):
            await add_pod(world, f"web-{number}")
        for each in (quota, budget):
            await world.objects.create(each)
        # The timers of the set-up expire meanwhile. Otherwise the count would include the work for them.
        await asyncio.sleep(100)
        assert len(endpoints(world)) == others

        def finish(pod: core.Pod) -> None:
            pod.status.phase = "Succeeded"

        # The Endpoints object is written whole, at a pace of its own.
        world.supervisor.cancel("controller/endpoints")
        with counting_calls() as calls:
            await add_pod(world, "one")
            await asyncio.sleep(1)
            assert "one" in endpoints(world)
            await world.objects.mutate(POD, "default", "one", finish, subresource="status")
            await asyncio.sleep(1)
            await world.objects.delete(POD, "default", "one")
            await asyncio.sleep(1)
        assert "one" not in endpoints(world)
        used = world.informers.of(RESOURCE_QUOTA).get("default", "web").status.used
        assert used["pods"].string == str(others)
        return calls.total()


async def test_a_pod_costs_the_same_beside_many_of_its_service_and_quota() -> None:
    few, many = await calls_for_a_pods_life(10), await calls_for_a_pods_life(210)
    # One more call for each of the other pods would exceed this.
    assert many < few + 200


async def test_patched_slices_equal_planned_ones() -> None:
    rng = random.Random(1)
    async with cluster(1, slice_writes_per_second=1) as world:
        names = [f"web-{number}" for number in range(120)]
        for name in names:
            await add_pod(world, name)
        for step in range(40):
            name, choice = rng.choice(names), rng.randrange(4)
            await asyncio.sleep(rng.choice((0, 0.001, 0.5)))
            if choice == 0:
                names.remove(name)
                await world.objects.delete(POD, "default", name, AT_ONCE)
                if rng.random() < 0.5:
                    await add_pod(world, name)
            elif choice == 1:
                label = {"app": rng.choice(("web", "other")), "step": str(step)}
                await world.objects.mutate(
                    POD, "default", name, lambda p, it=label: p.metadata.labels.update(it)
                )
            elif choice == 2:
                await world.objects.mutate(
                    POD, "default", name, lambda p: set_ready(p, rng.random() < 0.5, 0), subresource="status"
                )
            elif step % 4 == 0 and (found := slices(world)):
                await world.objects.delete(ENDPOINT_SLICE, "default", found[0].metadata.name)
        await asyncio.sleep(10)
        pods = world.active(app="web")
        service = world.informers.of(SERVICE).get("default", "web")
        assert plans.plan(plans.EndpointsObserved(service, pods, slices(world))) == plans.SlicesPlan()


async def test_beyond_the_pace_new_pods_are_gathered_and_stopping_ones_are_not() -> None:
    async with cluster(1, slice_writes_per_second=1) as world:
        writes: list[object] = []
        world.informers.of(ENDPOINT_SLICE).subscribe(lambda old, new: writes.append(new))
        for number in range(30):
            await add_pod(world, f"web-{number}")
            await asyncio.sleep(0.1)
        assert len(writes) < 12
        assert len(endpoints(world)) < 30
        await world.objects.delete(POD, "default", "web-0")
        await asyncio.sleep(0.01)
        assert endpoints(world) == {f"web-{number}" for number in range(1, 30)}


async def test_selectors_follow_the_labels_of_pods() -> None:
    async with cluster(1) as world:
        heard: list[tuple[str, bool, bool]] = []
        selectors = ControllerSelectors(
            world.group.context.selections, lambda key, old, new: heard.append((key[1], bool(old), bool(new)))
        )
        for name in ("a", "b"):
            await add_pod(world, name, app=name)
        await world.settle()
        for name, text in (("a", "app=a"), ("not-a", "app!=a"), ("gone", "app")):
            selectors.set(("default", name), parse_label_selector(text))
        selectors.set(("default", "gone"), NOTHING)
        selectors.set(("other", "a"), parse_label_selector("app=a"))
        assert [pod.metadata.name for pod in selectors.pods(("default", "not-a"))] == ["b"]
        await world.objects.mutate(POD, "default", "a", lambda pod: pod.metadata.labels.update(app="b"))
        await world.settle()
        assert heard == [("a", True, False), ("not-a", False, True)]
        assert not list(selectors.pods(("default", "a")))


async def test_the_pods_of_many_lost_nodes_leave_services_unwritten_and_cost_one_write() -> None:
    async with cluster(12, many_lost_nodes=2) as world:
        await world.objects.create(replica_set("web", 48))
        await world.until_all(lambda: len(endpoints(world)) == 48)
        lost = {pod.metadata.name for pod in world.active() if pod.spec.nodeName in ("n0", "n1")}
        writes: list[core.Pod | None] = []
        world.pods.subscribe(
            lambda old, new: writes.append(new) if old and old.metadata.name in lost else None
        )
        world.kill_node("n0")
        world.kill_node("n1")
        await asyncio.sleep(0.1)
        assert endpoints(world, ready=False) == lost
        assert not writes
        await world.until_all(lambda: len(endpoints(world) - lost) == 48)
        assert [is_silent_original(pod) for pod in writes] == [True] * len(lost)
        await asyncio.sleep(301)
        assert writes[len(lost) :] == [None] * len(lost)
        evicted = [name for name, reason, _ in world.notes.events if reason == "TaintManagerEviction"]
        assert sorted(evicted) == ["n0", "n1"]


async def test_many_lost_nodes_are_all_cut_off_before_the_first_is_written() -> None:
    async with cluster(100, many_lost_nodes=2, workers=1) as world:
        await world.settle()
        cut_off, seen = world.group.nodes.cut_off, []
        world.informers.of(NODE).subscribe(lambda old, new: seen.append(len(cut_off)), replays=False)
        for number in range(15):
            world.kill_node(f"n{number}")
        await world.until_all(lambda: bool(seen))
        assert seen[0] == 15


async def test_a_node_that_is_back_in_time_serves_again() -> None:
    async with cluster(12, many_lost_nodes=1) as world:
        await world.objects.create(replica_set("web", 12))
        await world.until_all(lambda: len(endpoints(world)) == 12)
        before = endpoints(world)
        world.kill_node("n0")
        await asyncio.sleep(0.1)
        assert len(endpoints(world)) == 11
        world.revive_node("n0")
        await asyncio.sleep(1)
        assert endpoints(world) == before


async def test_a_disruption_that_is_noticed_node_by_node_stops_evictions_early() -> None:
    async with cluster(20, many_lost_nodes=2) as world:
        await world.objects.create(replica_set("web", 20))
        await world.until(REPLICA_SET, "default", "web", lambda found: found.status.readyReplicas == 20)
        before = {pod.metadata.name for pod in world.active()}
        for number in range(14):
            world.kill_node(f"n{number}")
            await asyncio.sleep(0.3)
        await asyncio.sleep(2)
        assert world.group.nodes.disruption is Disruption.PARTIAL
        assert len(before - {pod.metadata.name for pod in world.active()}) <= 3
        assert sum(any(c.reason == "NodeNotReady" for c in p.status.conditions) for p in world.active()) >= 11


async def test_the_pods_of_a_removed_owner_are_collected_however_many_they_are() -> None:
    async with cluster(1) as world:
        await world.objects.create(replica_set("many", 110))
        await world.until_all(lambda: len(world.pods) == 110)
        await world.objects.delete(REPLICA_SET, "default", "many")
        await world.until_all(lambda: not world.pods)


async def calls_for_a_replacement(replicas: int) -> int:
    async with cluster(1) as world:
        await world.objects.create(replica_set("jobs", replicas))
        await asyncio.sleep(600)
        victim = world.active()[0].metadata.name
        with counting_calls() as calls:
            await world.objects.delete(POD, "default", victim, AT_ONCE)
            await asyncio.sleep(5)
        assert len(world.active()) == replicas
        return calls["is_finished"]


async def test_a_replacement_reads_none_of_the_sets_other_pods() -> None:
    assert 0 < await calls_for_a_replacement(100) < await calls_for_a_replacement(5) + 50
