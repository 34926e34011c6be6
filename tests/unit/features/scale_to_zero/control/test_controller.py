"""Workloads fall asleep and wake on a small cluster, whose agents are played by the test."""

import asyncio
from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.recorder import BURST, EventRecorder
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE
from orchestra.objects.aggregation import is_available
from orchestra.objects.codec import to_json
from orchestra.objects.kinds import API_SERVICE, DEPLOYMENT, ENDPOINT_SLICE, SERVICE, kind_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.scale_to_zero import (
    ASLEEP,
    HOLD_SECONDS,
    SLEEP_AFTER,
    WAKES,
    waking_replicas,
)
from orchestra.pb import admissionregistration, apps, autoscaling, core, meta
from orchestra.pb import agent_v1_pb2 as agent
from tests.aggregated_server import NAME, Things, api_service
from tests.unit.control.controllers.cluster import World, deployment, replica_set, template

WEB = "default/web"


class Agent:
    """Answers each query by when its node has last used each Service."""

    def __init__(self, world: World, node: str) -> None:
        self.world, self.node = world, node
        self.used: dict[str, float] = {}
        self.queries: list[list[str]] = []
        self.is_silent = False
        self.before_answer: Callable[[], None] = lambda: None

    async def applied(self) -> None:
        await asyncio.sleep(0)

    def use(self, service: str = WEB) -> None:
        self.used[service] = asyncio.get_running_loop().time()

    def send(self, message: agent.MasterMessage) -> None:
        query, loop = message.idle_query, asyncio.get_running_loop()
        self.queries.append(list(query.services))
        self.before_answer()
        idle_ms = {each: int((loop.time() - self.used.get(each, -1e6)) * 1000) for each in query.services}
        if not self.is_silent:
            report = agent.IdleReport(id=query.id, idle_ms=idle_ms)
            loop.call_later(0.001, self.world.group.service_use.on_report, self.node, report)


@pytest.fixture
def agents(world: World) -> dict[str, Agent]:
    made = {name: Agent(world, name) for name in ("n1", "n2", "n3")}
    world.group.service_use.agent_outboxes = lambda: made
    return made


def service(name: str = "web", **selector: str) -> core.Service:
    made = core.Service(metadata=meta.ObjectMeta(name=name, namespace="default"))
    made.spec.selector.update(selector or {"app": name})
    made.spec.ports.add(port=8080)
    return made


def stateful_set(name: str, replicas: int) -> apps.StatefulSet:
    made = apps.StatefulSet(metadata=meta.ObjectMeta(name=name, namespace="default"))
    made.spec.replicas = replicas
    made.spec.selector.matchLabels["app"] = name
    made.spec.template.CopyFrom(template(name))
    return made


def replication_controller(name: str, replicas: int) -> core.ReplicationController:
    made = core.ReplicationController(metadata=meta.ObjectMeta(name=name, namespace="default"))
    made.spec.replicas = replicas
    made.spec.template.CopyFrom(template(name))
    return made


async def create(world: World, workload: Any = None, after: str = "2s", *, exposed: bool = True) -> Any:
    workload = deployment("web", 2) if workload is None else workload
    workload.metadata.annotations[SLEEP_AFTER] = after
    if exposed:
        await world.objects.create(service(workload.metadata.name))
    return await world.objects.create(workload)


def now(world: World, workload: Any) -> Any:
    return world.informers.of(kind_of(workload)).get("default", workload.metadata.name)


def slices(world: World, name: str = WEB) -> list[Any]:
    return world.informers.of(ENDPOINT_SLICE).by_index(BY_SERVICE, name)


def listed(world: World, name: str = WEB) -> set[str]:
    return {it.targetRef.uid for each in slices(world, name) for it in each.endpoints if it.conditions.ready}


def wakes(world: World, name: str = WEB) -> set[bool]:
    return {WAKES in each.metadata.annotations for each in slices(world, name)}


def said(world: World, reason: str) -> list[str]:
    return [message for _, its, message in world.notes.events if its == reason]


async def asleep(world: World, workload: Any) -> None:
    name = workload.metadata.name
    await world.until(kind_of(workload), "default", name, lambda found: bool(waking_replicas(found)))
    await world.until_all(lambda: not world.active(app=name), "its pods to go")
    await world.settle()


async def serving(world: World, count: int = 2, name: str = WEB) -> None:
    await world.until_all(lambda: len(listed(world, name)) == count, f"{count} endpoints")


@pytest.mark.parametrize("make", [deployment, stateful_set, replica_set, replication_controller])
async def test_a_workload_sleeps_and_wakes(world: World, agents: dict[str, Agent], make: Any) -> None:
    web = await create(world, make("web", 2))
    await serving(world)
    assert wakes(world) == {True}
    await asleep(world, web)
    assert (now(world, web).spec.replicas, now(world, web).metadata.annotations[ASLEEP]) == (0, "2")
    assert (wakes(world), listed(world)) == ({True}, set())
    revision, queries = world.store.revision, len(agents["n1"].queries)
    await asyncio.sleep(10)
    assert (world.store.revision, len(agents["n1"].queries), queries) == (revision, 2, 2)
    world.group.service_use.record_use(WEB)
    await serving(world)
    assert ASLEEP not in now(world, web).metadata.annotations
    assert said(world, "Woke") == ["Scaled to 2 for a connection"]


async def test_one_busy_node_keeps_it_awake_without_a_write(world: World, agents: dict[str, Agent]) -> None:
    web = await create(world)
    await serving(world)
    revision = await world.settle()
    for _ in range(10):
        agents["n2"].use()
        await asyncio.sleep(1)
    assert world.store.revision == revision
    assert len(agents["n1"].queries) <= 10
    await asleep(world, web)


async def test_a_connection_that_slips_in_keeps_its_pod(world: World, agents: dict[str, Agent]) -> None:
    await create(world)
    await serving(world)
    pods, at_queries = listed(world), list[set[str]]()

    def connect_after_the_first_answer() -> None:
        at_queries.append(listed(world))
        if len(at_queries) > 1:
            agents["n3"].use()

    agents["n3"].before_answer = connect_after_the_first_answer
    await world.until_all(lambda: len(at_queries) == 3, "three queries")
    assert at_queries == [pods, set(), pods]
    assert not said(world, "FellAsleep")


async def test_a_held_connection_gets_the_pods_that_still_run(world: World, agents: dict[str, Agent]) -> None:
    await create(world)
    await serving(world)
    pods = listed(world)
    agents["n1"].before_answer = lambda: setattr(agents["n1"], "is_silent", not listed(world))
    await serving(world, 0)
    world.group.service_use.record_use(WEB)
    await asyncio.sleep(0.05)
    assert listed(world) == pods


async def test_many_cycles_leave_nothing_behind(world: World, agents: dict[str, Agent]) -> None:
    web = await create(world, deployment("web", 1), "100ms")
    for _ in range(20):
        await world.until(DEPLOYMENT, "default", "web", lambda found: bool(waking_replicas(found)))
        world.group.service_use.record_use(WEB)
        await asyncio.sleep(0.05)
        assert len(listed(world)) == 1
    await asleep(world, web)
    (only,) = world.sets()
    assert ASLEEP not in only.metadata.annotations
    assert not only.status.conditions
    assert "BackOff" not in world.notes.reasons()


async def test_a_silent_node_keeps_it_awake(world: World, agents: dict[str, Agent]) -> None:
    silent = agents.pop("n2")
    web = await create(world)
    await world.until_all(lambda: bool(said(world, "CannotSleep")), "an event")
    await asyncio.sleep(10)
    assert said(world, "CannotSleep") == [
        'It stays awake: the node "n2" does not say whether its Services are in use'
    ]
    assert len(listed(world)) == 2
    agents["n2"] = silent
    await asleep(world, web)


async def test_it_sleeps_only_while_a_service_could_wake_it(world: World, agents: dict[str, Agent]) -> None:
    headless = service("peers", app="web")
    headless.spec.clusterIP = "None"
    await world.objects.create(headless)
    web = await create(world, exposed=False)
    await asyncio.sleep(5)
    assert len(said(world, "CannotSleep")) == 1
    assert (len(world.active(app="web")), agents["n1"].queries) == (2, [])
    await world.objects.create(service())
    await asleep(world, web)
    await world.objects.mutate(SERVICE, "default", "web", lambda found: found.spec.selector.update(app="x"))
    await serving(world, 2, "default/peers")
    assert wakes(world) == {False}


async def test_a_service_for_one_pod_keeps_it_awake(world: World, agents: dict[str, Agent]) -> None:
    await world.objects.create(service("first", **{"statefulset.kubernetes.io/pod-name": "web-0"}))
    web = await create(world, stateful_set("web", 2))
    await asyncio.sleep(5)
    assert ['the Service "first"' in each for each in said(world, "CannotSleep")] == [True]
    await world.objects.delete(SERVICE, "default", "first")
    await asleep(world, web)


async def test_each_service_counts_and_wakes_all_behind_it(world: World, agents: dict[str, Agent]) -> None:
    workloads = [deployment("web", 2), deployment("api", 1)]
    for each in workloads:
        each.spec.template.metadata.labels["shop"] = "yes"
        await create(world, each)
    await world.objects.create(service("shop", shop="yes"))
    for _ in range(5):
        agents["n1"].use("default/api")
        await asyncio.sleep(1)
    assert [now(world, each).spec.replicas for each in workloads] == [0, 1]
    await asleep(world, workloads[1])
    world.group.service_use.record_use("default/shop")
    await serving(world, 3, "default/shop")


async def test_it_stays_awake_until_its_pods_have_been_ready(world: World, agents: dict[str, Agent]) -> None:
    world.is_broken = lambda pod: True
    web = await create(world)
    await asyncio.sleep(5)
    world.is_broken = lambda pod: False
    for pod in world.active():
        await world.objects.mutate(
            kind_of(pod), "default", pod.metadata.name, world.report_ready, subresource="status"
        )
    await asyncio.sleep(1.9)
    assert ([is_ready(pod) for pod in world.active()], agents["n1"].queries) == ([True, True], [])
    await asleep(world, web)


async def test_a_request_through_a_master_keeps_it_awake(world: World, agents: dict[str, Agent]) -> None:
    web = await create(world)
    await asleep(world, web)
    with world.group.service_use.using(WEB):
        await asyncio.sleep(7)
        assert len(listed(world)) == 2
    await asyncio.sleep(1.9)
    assert len(listed(world)) == 2
    await asleep(world, web)


async def test_it_wakes_when_the_annotation_goes(world: World, agents: dict[str, Agent]) -> None:
    await asleep(world, await create(world))

    def remove(found: apps.Deployment) -> None:
        del found.metadata.annotations[SLEEP_AFTER]

    await world.objects.mutate(DEPLOYMENT, "default", "web", remove)
    await asyncio.sleep(5)
    assert (len(listed(world)), wakes(world)) == (2, {False})


def manifest(replicas: int | None) -> apps.Deployment:
    made = deployment("web", replicas or 0)
    made.metadata.annotations[SLEEP_AFTER] = "2s"
    if replicas is None:
        made.spec.ClearField("replicas")
    return made


async def scale(world: World, replicas: int) -> None:
    wanted = autoscaling.Scale(metadata={"namespace": "default", "name": "web"}, spec={"replicas": replicas})
    await world.objects.update_scale(DEPLOYMENT, wanted)


async def apply(world: World, replicas: int | None) -> None:
    await world.objects.apply(manifest(replicas))


async def server_apply(world: World, replicas: int | None) -> None:
    body = {"apiVersion": "apps/v1", "kind": "Deployment", **to_json(manifest(replicas))}
    await world.objects.server_apply(
        DEPLOYMENT, "default", "web", body, force=False, write_options=WriteOptions("helm")
    )


@pytest.mark.parametrize(("write", "replicas"), list(product((scale, apply, server_apply), (3, 0))))
async def test_a_user_s_replicas_end_its_sleep(world: World, agents, write: Any, replicas: int) -> None:
    await world.objects.create(service())
    await (apply if write is scale else write)(world, 2)
    await asleep(world, manifest(2))
    await write(world, replicas)
    stored = await world.objects.get(DEPLOYMENT, "default", "web")
    assert (stored.spec.replicas, ASLEEP in stored.metadata.annotations) == (replicas, False)
    world.group.service_use.record_use(WEB)
    await asyncio.sleep(1)
    assert (len(listed(world)), wakes(world)) == (replicas, {bool(replicas)})


@pytest.mark.parametrize("write", [apply, server_apply])
async def test_an_apply_without_replicas_lets_it_sleep(world: World, agents, write: Any) -> None:
    await world.objects.create(service())
    await write(world, None)
    await asleep(world, manifest(None))
    await write(world, None)
    assert waking_replicas(await world.objects.get(DEPLOYMENT, "default", "web")) == 1


async def test_an_undo_wakes_it_although_it_replaces_the_annotations(world: World, agents) -> None:
    await asleep(world, await create(world))

    def undo(found: apps.Deployment) -> None:
        del found.metadata.annotations[ASLEEP]
        found.spec.template.CopyFrom(template("web", "0"))

    assert (await world.objects.mutate(DEPLOYMENT, "default", "web", undo)).spec.replicas == 2


async def test_the_events_of_many_cycles_do_not_pile_up(world: World, agents) -> None:
    recorder = EventRecorder(world.objects, "test")
    recorder.rate_limit_group = world.group.scale_to_zero_index.event_rate_limit_group
    web = await create(world, deployment("web", BURST + 5))
    await serving(world, BURST + 5)
    for pod in world.active():
        recorder.record(pod, "Normal", "Started", "")
        recorder.record(web, "Normal", "Woke", "")
    recorder.record(web, "Warning", "FailedWake", "")
    assert recorder.status().limited == 5 + 5


async def test_an_api_is_unavailable_only_if_its_server_fails_to_wake(world: World, agents) -> None:
    world.objects.remote.transport = Things()
    api = api_service()
    api.spec.service.port = 8080
    await world.objects.create(api)
    shop = await create(world, deployment("shop", 1))
    available = await world.until(API_SERVICE, "", NAME, is_available)
    await asleep(world, shop)
    await asyncio.sleep(2 * HOLD_SECONDS)
    world.is_broken = lambda pod: True
    world.group.service_use.record_use("default/shop")
    await asyncio.sleep(HOLD_SECONDS - 1)
    assert await world.objects.get(API_SERVICE, "", NAME) == available
    await world.until(API_SERVICE, "", NAME, lambda found: not is_available(found))


async def test_a_refused_sleep_is_reported_and_not_repeated_at_once(world: World, agents) -> None:
    rule = {
        "operations": ["UPDATE"],
        "rule": {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]},
    }
    policy = {
        "matchConstraints": {"resourceRules": [{"ruleWithOperations": rule}]},
        "validations": [{"expression": "object.spec.replicas > 0", "message": "keep one"}],
    }
    await world.objects.create(
        admissionregistration.ValidatingAdmissionPolicy(metadata={"name": "one"}, spec=policy)
    )
    binding = {"policyName": "one", "validationActions": ["Deny"]}
    await world.objects.create(
        admissionregistration.ValidatingAdmissionPolicyBinding(metadata={"name": "one"}, spec=binding)
    )
    await create(world)
    await asyncio.sleep(60)
    assert ["keep one" in each for each in said(world, "CannotSleep")] == [True]
    assert len(listed(world)) == 2


async def test_a_node_whose_agent_restarts_is_waited_for(world: World, agents: dict[str, Agent]) -> None:
    web = await create(world)
    await serving(world)
    restarting = agents.pop("n1")
    world.liveness.disconnected("n1", 60, world.clock.monotonic_ns())
    await asyncio.sleep(10)
    assert now(world, web).spec.replicas == 2
    agents["n1"] = restarting
    world.revive_node("n1")
    await asleep(world, web)
