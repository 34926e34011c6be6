"""The scheduler on a store in memory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.base.clock import SystemClock
from orchestra.control.scheduling.scheduler import Scheduler
from orchestra.objects.kinds import EVENT, NETWORK_POLICY, NODE, POD, ApiObject
from orchestra.pb import core, meta
from orchestra.store.events import EventRecorder
from orchestra.store.informer import Informers
from orchestra.store.kv.memory import MemoryStore
from orchestra.store.objects import ObjectStore
from tests.unit.objects.traffic import making
from tests.waiting import until


@asynccontextmanager
async def scheduling() -> AsyncIterator[tuple[ObjectStore, Scheduler]]:
    clock = SystemClock()
    objects = ObjectStore(MemoryStore(), clock=clock)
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
    node.metadata.name = name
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


async def bound(objects: ObjectStore, name: str) -> ApiObject:
    return await until(lambda: objects.get(POD, "default", name), lambda pod: pod.spec.nodeName)


async def refused(objects: ObjectStore, name: str) -> ApiObject:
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
            "(the node's agent is too old to enforce network policies)."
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
