"""The leader's side of measurements: what agents are told, and what becomes of their reports."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import SystemClock
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.pod_loads import PodLoads
from orchestra.informers import Informers
from orchestra.master.tree.control_plane import add_feeds
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics
from tests.memory_store import MemoryStore


def pod(uid: str, node: str = "n1") -> core.Pod:
    return core.Pod(metadata={"uid": uid}, spec={"nodeName": node})


def usage(uid: str, millis: int) -> metrics.PodUsage:
    used = metrics.ContainerUsage(name="main", usage=metrics.Usage(cpu_millis=millis, memory_bytes=7))
    return metrics.PodUsage(uid=uid, containers=[used], window_ms=1500)


class Agent:
    """The far end of a session. It answers LoadQuery with `usage`, unless that is empty."""

    def __init__(self, hub: AgentHub, register: agent.Register) -> None:
        self.lists: list[list[str]] = []
        self.usage: list[metrics.PodUsage] = []
        self.queries: list[tuple[list[str], int]] = []
        self._hub = hub
        self._up: asyncio.Queue[agent.AgentMessage] = asyncio.Queue()
        self._up.put_nowait(agent.AgentMessage(register=register))

    async def _requests(self) -> AsyncIterator[agent.AgentMessage]:
        while True:
            yield await self._up.get()

    async def run(self) -> None:
        async for sent in self._hub.Session(self._requests(), None):
            if not isinstance(sent, bytes) and sent.HasField("follow_loads"):
                self.lists.append(list(sent.follow_loads.uids))
            elif not isinstance(sent, bytes) and sent.HasField("load_query"):
                self.queries.append((list(sent.load_query.uids), sent.load_query.window_ms))
                if self.usage:
                    answer = agent.LoadReport(id=sent.load_query.id, pods=self.usage)
                    self._up.put_nowait(agent.AgentMessage(load_report=answer))

    async def report(self, *pods: metrics.PodUsage, risen: tuple[str, ...] = ()) -> None:
        self._up.put_nowait(agent.AgentMessage(load_report=agent.LoadReport(pods=pods, risen=risen)))
        await asyncio.sleep(0.1)


class Leader:
    def __init__(self, objects: ObjectStore, tasks: Supervisor) -> None:
        self.loads, self.informers, self.tasks = PodLoads(objects.clock), Informers(objects), tasks
        recorder = EventRecorder(objects, "agent")
        self.hub = AgentHub(objects, self.informers, Liveness(), recorder, loads=self.loads)
        add_feeds(self.hub)
        self.news: list[object] = []
        self.loads.subscribe(self.news.append)

    async def connect(self, name: str) -> Agent:
        made = Agent(self.hub, agent.Register(name=name, instance="1"))
        self.tasks.start(name, made.run)
        await asyncio.sleep(0.5)
        return made

    async def follow(self, key: str, *pods: core.Pod) -> None:
        self.loads.follow(key, pods)
        await asyncio.sleep(0.5)

    def cpu(self, uid: str) -> int | None:
        load = self.loads.load_of(uid)
        return load and load.containers["main"][0]


@pytest.fixture
async def leader() -> AsyncIterator[Leader]:
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    async with Supervisor("test") as tasks:
        made = Leader(objects, tasks)
        tasks.start("informers", made.informers.run)
        await made.informers.wait_synced()
        made.hub.start()
        yield made
        made.hub.stop()


async def test_an_agent_hears_only_of_changes_among_its_own_pods(leader: Leader) -> None:
    await leader.follow("a", pod("p1"), pod("p2"), pod("unbound", ""))
    one, other = await leader.connect("n1"), await leader.connect("n2")
    await leader.follow("b", pod("p2"))
    await leader.follow("a", pod("p1"), pod("p2"))
    await leader.follow("a")
    await leader.follow("b")
    assert (one.lists, other.lists) == ([["p1", "p2"], ["p2"], []], [])


async def test_autoscalers_hear_of_first_measurements_and_rises_only(leader: Leader) -> None:
    one = await leader.connect("n1")
    await leader.follow("a", pod("p1"), pod("p2"))
    await leader.follow("b", pod("p2"))
    await one.report(usage("p1", 1), usage("p2", 1))
    await one.report(usage("p1", 2), usage("p2", 2))
    assert (leader.news, leader.cpu("p1")) == (["a", "b"], 2)
    one.usage = [usage("p1", 900), usage("p2", 2)]
    await one.report(usage("p1", 900), risen=("p1",))
    assert (leader.news, leader.cpu("p1")) == (["a", "b", "a"], 900)


async def test_a_rise_waits_only_briefly_for_a_silent_node(leader: Leader) -> None:
    one, silent = await leader.connect("n1"), await leader.connect("n2")
    await leader.follow("a", pod("p1"), pod("p2", "n2"))
    await one.report(usage("p1", 1))
    await silent.report(usage("p2", 5))
    one.usage = [usage("p1", 900)]
    await one.report(usage("p1", 900), risen=("p1",))
    assert (one.queries, silent.queries) == ([(["p1"], 1500)], [(["p2"], 1000)])
    assert leader.cpu("p1") == 1
    await asyncio.sleep(0.5)
    assert (leader.cpu("p1"), leader.cpu("p2")) == (900, 5)


async def test_agents_are_asked_steadily_only_while_they_have_followed_pods(leader: Leader) -> None:
    one, other = await leader.connect("n1"), await leader.connect("n2")
    await leader.follow("a", pod("p1"))
    await asyncio.sleep(31)
    await leader.follow("a")
    await asyncio.sleep(60)
    assert (one.queries, other.queries) == ([([], 0)] * 2, [])


async def test_an_agent_cannot_report_the_pods_of_another_node(leader: Leader) -> None:
    one, other = await leader.connect("n1"), await leader.connect("n2")
    await leader.follow("a", pod("p1"))
    await one.report(usage("p1", 5))
    await other.report(usage("p1", 900), usage("unknown", 900), risen=("p1",))
    assert (leader.cpu("p1"), leader.cpu("unknown"), leader.news) == (5, None, ["a"])


async def test_a_measurement_expires_or_is_withdrawn(leader: Leader) -> None:
    one = await leader.connect("n1")
    await leader.follow("a", pod("p1"), pod("p2"))
    await one.report(usage("p1", 5), usage("p2", 5))
    await one.report(metrics.PodUsage(uid="p2"))
    await asyncio.sleep(39)
    assert (leader.cpu("p1"), leader.cpu("p2")) == (5, None)
    await asyncio.sleep(1)
    assert leader.cpu("p1") is None
