"""The scheduler on a store in memory."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import Clock, SystemClock
from orchestra.control.scheduling import binding
from orchestra.control.scheduling.model import pod_shape
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.informers import Informers
from orchestra.objects.kinds import EVENT, NAMESPACE, NETWORK_POLICY, NODE, POD
from orchestra.pb import core, meta
from orchestra.store.kv.contract import StoreUnavailable
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.scrapes import Scrape
from tests.unit.control.scheduling.making import HOST, apart, labelled, near, spread
from tests.unit.objects.traffic import making
from tests.virtual_loop import UnsteadyClock
from tests.waiting import until


@asynccontextmanager
async def scheduling(
    store: MemoryStore | None = None, clock: Clock | None = None
) -> AsyncIterator[tuple[ObjectStore, Scheduler]]:
    clock = clock or UnsteadyClock(SystemClock())
    objects = ObjectStore(store or MemoryStore(), clock=clock)
    await objects.ensure_namespaces()
    informers = Informers(objects)
    recorder = EventRecorder(objects, "scheduler")
    scheduler = Scheduler(objects, informers, recorder, clock)
    async with Supervisor("test") as supervisor:
        supervisor.start("informers", informers.run)
        supervisor.start("events", recorder.run)
        scheduler.start(supervisor)
        yield objects, scheduler


async def add_node(objects: ObjectStore, name: str, cpu: str = "1") -> None:
    node = core.Node()
    node.metadata.name = node.metadata.labels[HOST] = name
    await objects.create(node)

    def ready(fresh: core.Node) -> None:
        for resource, quantity in (("cpu", cpu), ("memory", "1Gi"), ("pods", "10")):
            fresh.status.allocatable[resource].string = quantity
        fresh.status.conditions.add(type="Ready", status="True")

    await objects.mutate(NODE, "", name, ready, subresource="status")


async def add_pod(objects: ObjectStore, name: str, cpu: str = "600m") -> None:
    pod = core.Pod()
    pod.metadata.name = name
    container = pod.spec.containers.add(name="c", command=["sleep", "1"])
    container.resources.requests["cpu"].string = cpu
    await objects.create(pod)


async def bound(objects: ObjectStore, name: str) -> Any:
    return await until(lambda: objects.get(POD, "default", name), lambda pod: pod.spec.nodeName)


async def refused(objects: ObjectStore, name: str) -> Any:
    return await until(
        lambda: objects.get(POD, "default", name),
        lambda pod: any(c.reason == "Unschedulable" for c in pod.status.conditions),
    )


async def test_pods_that_fit_are_bound() -> None:
    async with scheduling() as (objects, _):
        await add_pod(objects, "early")
        await add_node(objects, "a")
        pod = await bound(objects, "early")
        assert pod.spec.nodeName == "a"
        assert any(c.type == "PodScheduled" and c.status == "True" for c in pod.status.conditions)


async def test_an_unschedulable_pod_has_the_reason_and_is_bound_when_there_is_room() -> None:
    async with scheduling() as (objects, _):
        for name in ("a", "b", "c"):
            await add_node(objects, name, cpu="100m")
        await add_pod(objects, "large")
        pod = await refused(objects, "large")
        condition = next(c for c in pod.status.conditions if c.type == "PodScheduled")
        assert condition.message == "0/3 nodes are available: 3 Insufficient cpu."
        await add_node(objects, "d")
        assert (await bound(objects, "large")).spec.nodeName == "d"
        watch = objects.watch(EVENT, "default")
        reasons = set()
        async for batch in watch:
            reasons |= {event.obj.reason for event in batch.events}
            if {"FailedScheduling", "Scheduled"} <= reasons:
                break
        watch.close()


@pytest.mark.parametrize(("wanted", "outcome"), [("100m", "granted"), ("1", "Infeasible")])
async def test_a_resize_frees_room_only_when_the_node_has_answered(wanted: str, outcome: str) -> None:
    held = "900m" if outcome == "granted" else "100m"

    def allocate(cpu: str, pod: core.Pod) -> None:
        del pod.status.containerStatuses[:]
        pod.status.containerStatuses.add(name="c").allocatedResources["cpu"].string = cpu

    def resize(pod: core.Pod) -> None:
        pod.spec.containers[0].resources.requests["cpu"].string = wanted

    def answer(pod: core.Pod) -> None:
        if outcome == "granted":
            allocate(wanted, pod)
        else:
            pod.status.conditions.add(type="PodResizePending", status="True", reason=outcome)

    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await add_pod(objects, "resized", held)
        await bound(objects, "resized")
        await objects.mutate(POD, "default", "resized", lambda pod: allocate(held, pod), subresource="status")
        await objects.mutate(POD, "default", "resized", resize, subresource="resize")
        await add_pod(objects, "next")
        await refused(objects, "next")
        await objects.mutate(POD, "default", "resized", answer, subresource="status")
        await bound(objects, "next")


async def test_resources_are_never_given_twice_and_a_deleted_pod_frees_its_own() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await add_pod(objects, "first")
        await bound(objects, "first")
        await add_pod(objects, "second")
        await refused(objects, "second")
        await objects.delete(POD, "default", "first")
        pod = await objects.get(POD, "default", "first")
        assert pod.metadata.HasField("deletionTimestamp"), "still stopping: its room is taken"
        await objects.delete(POD, "default", "first", meta.DeleteOptions(gracePeriodSeconds=0))
        assert (await bound(objects, "second")).spec.nodeName == "a"


async def test_a_restarted_scheduler_binds_waiting_pods() -> None:
    async with scheduling() as (objects, scheduler):
        await add_node(objects, "a")
        await add_pod(objects, "one")
        await bound(objects, "one")
        # Poison what is waiting: a key that is no key breaks the run, and the next run starts afresh.
        scheduler._queue.add("not-a-key")
        await add_pod(objects, "two", cpu="300m")
        assert (await bound(objects, "two")).spec.nodeName == "a"


@pytest.mark.parametrize("remedy", ["node", "policy", "label"])
async def test_a_selected_pod_waits_for_a_node_that_enforces_policies(remedy: str) -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "old")
        await objects.create(making.policy("default/closed", "{podSelector: {matchLabels: {app: db}}}"))
        await objects.create(making.pod("default/db", "app=db", node=""))
        await add_pod(objects, "other")
        await bound(objects, "other")
        assert (await refused(objects, "db")).status.conditions[0].message == (
            '0/1 nodes are available: 1 node(s) could not enforce NetworkPolicy "closed" '
            "(no agent has reported on this node)."
        )
        if remedy == "node":
            able = making.node(1).status.conditions[1:]
            await objects.mutate(
                NODE, "", "old", lambda node: node.status.conditions.extend(able), subresource="status"
            )
        elif remedy == "policy":
            await objects.delete(NETWORK_POLICY, "default", "closed")
        else:
            await objects.mutate(POD, "default", "db", lambda pod: pod.metadata.labels.clear())
        await bound(objects, "db")


async def add_ruled(objects: ObjectStore, name: str, app: str, *rules: core.PodSpec) -> None:
    made = labelled(app, *rules)
    made.metadata.name = name
    await objects.create(made)


async def failures(objects: ObjectStore) -> int:
    """Lets the scheduler come to rest, and counts its tries that have failed."""
    await asyncio.sleep(30)
    events = (await objects.list(EVENT)).items
    return sum(each.count for each in events if each.reason == "FailedScheduling")


async def test_a_new_leader_repeats_only_some_reports_but_makes_all_new_ones(monkeypatch) -> None:
    monkeypatch.setattr(binding, "REPEATS_PER_SECOND", 1)
    store = MemoryStore()
    async with scheduling(store) as (objects, _):
        for number in range(30):
            await add_pod(objects, f"pod-{number}")
        assert await failures(objects) == 30
    await add_pod(objects, "younger")
    async with scheduling(store, ManualClock()) as (objects, _):
        assert await failures(objects) == 30 + binding.REPEATS_BURST_SECONDS + 1
        await refused(objects, "younger")


async def test_a_pod_follows_the_pod_that_it_waits_for() -> None:
    async with scheduling() as (objects, _):
        for name in "abc":
            await add_node(objects, name)
        await add_ruled(objects, "web", "web", near("db"))
        await refused(objects, "web")
        await add_ruled(objects, "db", "db")
        assert (await bound(objects, "web")).spec.nodeName == (await bound(objects, "db")).spec.nodeName


@pytest.mark.parametrize("remedy", ["label", "end", "namespace", "node"])
async def test_anti_affinity_ends(remedy: str) -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await objects.mutate(NAMESPACE, "", "default", lambda it: it.metadata.labels.update(team="x"))
        await add_ruled(objects, "db", "db", apart("web", namespaceSelector={"matchLabels": {"team": "x"}}))
        await bound(objects, "db")
        await add_ruled(objects, "web", "web")
        assert "existing pods anti-affinity" in (await refused(objects, "web")).status.conditions[0].message
        if remedy == "label":
            await objects.mutate(POD, "default", "web", lambda pod: pod.metadata.labels.clear())
        elif remedy == "end":
            await objects.delete(POD, "default", "db", meta.DeleteOptions(gracePeriodSeconds=0))
        elif remedy == "namespace":
            await objects.mutate(NAMESPACE, "", "default", lambda it: it.metadata.labels.update(team="y"))
        else:
            await add_node(objects, "b")
        await bound(objects, "web")


async def test_a_pod_that_is_ending_no_longer_counts_for_a_spread() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        for name, outcome in (("old", bound), ("new", refused)):
            await add_ruled(objects, name, "web", spread("web", HOST, minDomains=2))
            await outcome(objects, name)
        await objects.delete(POD, "default", "old")
        await bound(objects, "new")


async def test_waiting_pods_are_tried_only_as_far_as_a_change_helps() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        for name in ("first", "second", "third", "fourth"):
            await add_pod(objects, name)
            await failures(objects)
        await add_pod(objects, "small", cpu="100m")
        assert await failures(objects) == 3
        await objects.delete(POD, "default", "small", meta.DeleteOptions(gracePeriodSeconds=0))
        await objects.mutate(NODE, "", "a", lambda node: node.metadata.labels.update(rack="1"))
        await objects.delete(POD, "default", "first", meta.DeleteOptions(gracePeriodSeconds=0))
        await bound(objects, "second")
        assert await failures(objects) == 3
        await add_node(objects, "tiny", cpu="100m")
        await failures(objects)
        assert (await refused(objects, "fourth")).status.conditions[0].message == (
            "0/2 nodes are available: 2 Insufficient cpu."
        )
        await add_node(objects, "large", cpu="2")
        await bound(objects, "third")
        await bound(objects, "fourth")


async def test_gated_pods_and_those_of_another_scheduler_are_left_alone() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await add_ruled(objects, "gated", "web", core.PodSpec(schedulingGates=[{"name": "example.com/wait"}]))
        await add_ruled(objects, "foreign", "web", core.PodSpec(schedulerName="other"))
        assert await failures(objects) == 0
        assert not any(pod.spec.nodeName for pod in (await objects.list(POD)).items)
        await objects.mutate(POD, "default", "gated", lambda pod: pod.spec.ClearField("schedulingGates"))
        await bound(objects, "gated")


async def test_a_new_toleration_has_the_pod_tried_at_once() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await objects.mutate(NODE, "", "a", lambda node: node.spec.taints.add(key="k", effect="NoSchedule"))
        await add_pod(objects, "p")
        await refused(objects, "p")
        await objects.mutate(POD, "default", "p", lambda pod: pod.spec.tolerations.add(operator="Exists"))
        await bound(objects, "p")


async def test_a_pod_that_loses_a_race_for_room_keeps_its_turn() -> None:
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        for name, cpu in (("first", "600m"), ("second", "700m"), ("third", "600m"), ("fourth", "600m")):
            await add_pod(objects, name, cpu)
            await failures(objects)
        for ending, following in (("first", "second"), ("second", "third")):
            await objects.delete(POD, "default", ending, meta.DeleteOptions(gracePeriodSeconds=0))
            await failures(objects)
            assert (await objects.get(POD, "default", following)).spec.nodeName


class Late(MemoryStore):
    """Reports the first binding to the node `late-node` as failed, and commits it a moment later."""

    commit: asyncio.Task | None = None

    async def txn(self, request):
        if self.commit is None and all(word in repr(request) for word in ("/pods/", "late-node")):
            self.commit = asyncio.create_task(self._later(request))
            raise StoreUnavailable("timed out")
        return await super().txn(request)

    async def _later(self, request) -> None:
        await asyncio.sleep(0.02)
        await super().txn(request)


async def test_a_binding_with_an_unknown_outcome_keeps_its_room() -> None:
    async with scheduling(store := Late()) as (objects, _):
        for name in ("first", "second"):
            await add_pod(objects, name)
            await failures(objects)
        await add_node(objects, "late-node")
        await failures(objects)
        assert store.commit.done()
        assert [pod.spec.nodeName for pod in (await objects.list(POD)).items] == ["late-node", ""]


class SlowBinding(MemoryStore):
    """Holds back each binding to the node `slow-node` until `resume` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.is_binding = asyncio.Event()
        self.resume = asyncio.Event()

    async def txn(self, request):
        if all(word in repr(request) for word in ("/pods/", "slow-node")):
            self.is_binding.set()
            await self.resume.wait()
        return await super().txn(request)


async def test_a_pod_that_is_resized_while_it_is_being_bound_counts_with_its_new_requests() -> None:
    def grow(pod: core.Pod) -> None:
        pod.spec.containers[0].resources.requests["cpu"].string = "900m"

    store = SlowBinding()
    async with scheduling(store) as (objects, _):
        await add_node(objects, "slow-node")
        await add_pod(objects, "grown", "100m")
        await store.is_binding.wait()
        # Another master resizes the pod.
        await ObjectStore(store, clock=SystemClock()).mutate(
            POD, "default", "grown", grow, subresource="resize"
        )
        store.resume.set()
        await bound(objects, "grown")
        await add_pod(objects, "next", "600m")
        await refused(objects, "next")


async def test_metrics_count_attempts_and_pending_pods() -> None:
    async with scheduling() as (objects, scheduler):
        scheduler.add_metrics(Metrics())
        await add_node(objects, "a")
        await add_pod(objects, "first")
        await bound(objects, "first")
        await add_pod(objects, "second")
        await refused(objects, "second")
        metrics = Metrics()
        scheduler.add_metrics(metrics)
        assert Scrape(metrics.text()).total("scheduler_pending_pods", queue="unschedulable") == 1
        await asyncio.sleep(30)
        await add_node(objects, "b")
        await bound(objects, "second")
        await asyncio.sleep(1)
        metrics = Metrics()
        scheduler.add_metrics(metrics)
    found = Scrape(metrics.text())
    assert found.total("scheduler_pending_pods") == 0
    assert found.total("scheduler_schedule_attempts_total", result="scheduled") == 2
    assert found.total("scheduler_schedule_attempts_total", result="unschedulable") >= 1
    assert 30 <= found.total("scheduler_pod_scheduling_sli_duration_seconds_sum") < 40


async def test_the_shapes_of_deleted_pods_do_not_pile_up() -> None:
    for run in range(300):
        pod_shape.shape_of(core.Pod(metadata={"labels": {"run": str(run)}}))
    async with scheduling() as (objects, _):
        spec = {"containers": [{"name": "c", "command": ["true"]}]}
        await objects.create(core.Pod(metadata={"namespace": "default", "name": "last"}, spec=spec))
        await until(lambda: objects.get(POD, "default", "last"), lambda pod: pod.status.conditions)
        await objects.delete(POD, "default", "last")
        await until(pod_shape._cached_shape.cache_info, lambda cache: cache.currsize < 300)


async def test_a_bound_pod_has_the_zone_of_its_node() -> None:
    zone = {"topology.kubernetes.io/zone": "west"}
    async with scheduling() as (objects, _):
        await add_node(objects, "a")
        await objects.mutate(NODE, "", "a", lambda node: node.metadata.labels.update(zone))
        container = {"name": "c", "command": ["sleep", "1"]}
        await objects.create(
            core.Pod(metadata={"name": "web"}, spec={"containers": [container], "nodeSelector": zone})
        )
        assert (await bound(objects, "web")).metadata.labels == zone
