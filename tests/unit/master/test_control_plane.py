"""The leader runs a control plane for one term, and the store refuses its writes after that."""

import asyncio
import gc
import random
import weakref
from collections.abc import AsyncIterator, Sequence

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Unavailable
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.runner import RUNNING_QUEUES
from orchestra.master.tree.election import LeaderRunner
from orchestra.objects.kinds import NAMESPACE
from orchestra.pb import core
from orchestra.store.kv.election import LEADER_KEY, Leader
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Txn
from tests.memory_store import MemoryStore
from tests.unit.control.controllers.cluster import deployment
from tests.waiting import until


class Term:
    """A LeaderTerm, ended by hand."""

    def __init__(self, revision: int) -> None:
        self.guards: Sequence[Compare] = (
            Compare(LEADER_KEY, CompareTarget.MOD, CompareResult.EQUAL, revision),
        )
        self.ended = asyncio.Event()

    async def over(self) -> None:
        await self.ended.wait()


class Election:
    """A LeaderElection that one master wins when the test says so."""

    def __init__(self, store: MemoryStore) -> None:
        self.leader: Leader | None = None
        self._store = store
        self._terms: asyncio.Queue[Term] = asyncio.Queue()

    async def win(self) -> Term:
        term = Term(await self.write("m1"))
        self._terms.put_nowait(term)
        return term

    async def write(self, name: str) -> int:
        return (await self._store.txn(Txn((), (Put(LEADER_KEY, name.encode()),)))).revision

    async def won(self) -> Term:
        return await self._terms.get()

    async def changed(self) -> None:
        await asyncio.get_running_loop().create_future()


class Agents:
    """An AgentsEndpoint that records the hub it was given."""

    def __init__(self) -> None:
        self.hub: AgentHub | None = None
        self.changed = asyncio.Condition()

    def serve_agents(self, hub: AgentHub) -> None:
        self.hub = hub
        self._tell()

    def stop_agents(self) -> None:
        self.hub = None
        self._tell()

    def _tell(self) -> None:
        async def tell() -> None:
            async with self.changed:
                self.changed.notify_all()

        self.telling = asyncio.ensure_future(tell())

    async def opened(self, is_open: bool = True) -> None:
        async with asyncio.timeout(30), self.changed:
            await self.changed.wait_for(lambda: (self.hub is not None) == is_open)


class Scene:
    def __init__(self) -> None:
        self.store = MemoryStore()
        self.objects = ObjectStore(self.store, clock=SystemClock(), rng=random.Random(1))
        self.election, self.agents = Election(self.store), Agents()
        self.cold: list[bool] = []
        self.runner = LeaderRunner(
            self.election, self.objects, self.agents, "m1", SystemClock(), set_cold=self.cold.append
        )


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    task = asyncio.create_task(made.runner.run())
    yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert made.runner.control_plane is None
    assert made.agents.hub is None


async def test_every_term_has_a_new_control_plane_that_accepts_agents(scene: Scene) -> None:
    assert (scene.runner.control_plane, scene.runner.supervisor) == (None, None)
    first = await scene.election.win()
    await scene.agents.opened()
    control_plane = scene.runner.control_plane
    assert control_plane is not None
    assert scene.agents.hub is control_plane.hub
    assert {"scheduler", "informers", "controller/deployment"} <= {
        a.name for a in scene.runner.supervisor.status()
    }
    assert (await scene.objects.get(NAMESPACE, "", "default")).metadata.name == "default"

    first.ended.set()
    await scene.agents.opened(False)
    await scene.election.win()
    await scene.agents.opened()
    again = scene.runner.control_plane
    assert again is not None
    assert again.liveness is not control_plane.liveness
    assert again.hub is not control_plane.hub
    assert scene.cold == [True, False, True, False], "it is cold until each plane has filled its caches"


async def test_a_crash_of_the_task_that_updates_agents_replaces_the_control_plane() -> None:
    class BrokenEvent(asyncio.Event):
        def set(self) -> None:
            raise RuntimeError("boom")

    scene = Scene()
    async with Supervisor("test") as supervisor:
        supervisor.start("leader", scene.runner.run)
        await scene.election.win()
        await scene.agents.opened()
        first = scene.agents.hub
        first.rounds.join(BrokenEvent())
        service = core.Service(
            metadata={"namespace": "default", "name": "web"}, spec={"ports": [{"port": 80}]}
        )
        await scene.objects.create(service)
        await scene.agents.opened(False)
        await scene.election.win()
        await scene.agents.opened()
        assert scene.agents.hub is not first
        assert "updates the agents" in supervisor.status()[0].last_error


async def test_a_deposed_leaders_write_is_refused_by_the_store(scene: Scene) -> None:
    await scene.election.win()
    await scene.agents.opened()
    control_plane = scene.runner.control_plane
    assert control_plane is not None
    made = core.Namespace()
    made.metadata.name = "early"
    await control_plane.objects.create(made)
    await scene.election.write("m2")
    made.metadata.name = "late"
    with pytest.raises(Unavailable):
        await control_plane.objects.create(made)
    # A client's write has no such guard.
    await scene.objects.create(made)


async def test_a_delayed_reconcile_does_not_keep_an_ended_terms_control_plane(scene: Scene) -> None:
    term = await scene.election.win()
    await scene.agents.opened()
    # Without a node, its rollout waits for the progress deadline.
    await scene.objects.create(deployment("web", 1))
    (queue,) = (weakref.ref(each) for each, name in RUNNING_QUEUES.items() if name == "deployment")
    await until(lambda: queue()._timers)
    parts = [weakref.ref(scene.runner.control_plane), queue]

    def remaining_parts():
        gc.collect()
        return [part for part in parts if part() is not None]

    term.ended.set()
    await scene.agents.opened(False)
    await until(remaining_parts, lambda remaining: not remaining)
