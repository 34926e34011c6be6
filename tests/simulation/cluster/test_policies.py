"""Drains and creates through all masters at once, under faults: no budget breaks, and no quota is exceeded."""

import asyncio
from collections.abc import Awaitable
from functools import partial
from typing import Any

import pytest

from orchestra.apiserver.admission.plugins import quotas
from orchestra.apiserver.reservations import NO_RESERVATIONS
from orchestra.apiserver.verbs import evicting
from orchestra.base.errors import ApiError
from orchestra.objects.kinds import NODE, POD, POD_DISRUPTION_BUDGET, RESOURCE_QUOTA, Kind
from tests.conformance.place import message
from tests.conformance.policies import budget, quota
from tests.seeds import seeds
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.scenes import pods, ready, wants
from tests.simulation.cluster.state import Violation, is_active, is_evicted, is_ready
from tests.simulation.cluster.users import User
from tests.simulation.cluster.world import Failed, World, simulate

REPLICAS, AVAILABLE, PODS_MAX = 6, 5, 4
SECONDS = 6.0


class Scene:
    """Three users, each at another master, and the invariants."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.evictions = 0
        self.users = [User(world, world.chance(f"user {number}"), first=number) for number in range(3)]
        self._saw, world.record.saw = world.record.saw, self.saw

    def team(self) -> list[Any]:
        return [
            pod for pod in self.world.state.of(POD) if pod.metadata.namespace == "team" and is_active(pod)
        ]

    def saw(self, event: Any, kind: Kind, old: Any, new: Any) -> None:
        self._saw(event, kind, old, new)
        if kind is POD and len(self.team()) > PODS_MAX:
            raise Violation("the quota is exceeded")
        if kind is POD and old and new and is_evicted(old, new) and is_ready(old):
            self.evictions += 1
            if ready(self.world, "web") < AVAILABLE:
                raise Violation(f"a drain broke the budget with {new.metadata.name}")

    async def attempt(self, call: Awaitable[Any]) -> None:
        try:
            await call
        except ApiError as error:
            self.world.trace.say(f"user: {error}")

    async def cordon(self, node: str, value: bool) -> None:
        await self.attempt(
            self.world.user.mutate(NODE, "", node, lambda n: setattr(n.spec, "unschedulable", value))
        )

    async def drain(self, end: float) -> None:
        world = self.world
        while world.now() < end:
            nodes = [pod.spec.nodeName for pod in pods(world, "web") if pod.spec.nodeName]
            node = max(world.nodes, key=nodes.count)
            await self.cordon(node, True)
            while world.now() < end and (left := [p for p in pods(world, "web") if p.spec.nodeName == node]):
                await asyncio.gather(*(self.attempt(self.users[i % 3].evict(p)) for i, p in enumerate(left)))
                await world.sleep(0.2)
            await self.cordon(node, False)

    async def crowd(self, end: float) -> None:
        wanted = builders.pod("extra", "team")
        wanted.metadata.name, wanted.metadata.generateName = "", "extra-"
        while self.world.now() < end:
            await asyncio.gather(*(self.attempt(user.create(wanted)) for user in self.users))
            for pod in self.team()[:1]:
                await self.attempt(self.world.user.delete(POD, "team", pod.metadata.name))
            await self.world.sleep(0.5)

    async def disturb(self, faults: Faults, end: float) -> None:
        rng = self.world.chance("disturbances")
        while self.world.now() < end:
            await self.world.sleep(1.0)
            acts = (
                faults.power_cut,
                faults.power_back,
                faults.partition,
                faults.join,
                faults.readiness_flaps,
            )
            self.world.trace.say(await rng.choice(acts)())

    async def clear_up(self) -> None:
        """Takes away what would keep the controllers from their goal."""
        world = self.world
        while True:
            cordoned = [node.metadata.name for node in world.state.of(NODE) if node.spec.unschedulable]
            if not cordoned and not pods(world, "extra"):
                return
            for node in cordoned:
                await self.cordon(node, False)
            for pod in pods(world, "extra"):
                await self.attempt(world.user.delete(POD, "team", pod.metadata.name))

    def is_counted(self) -> bool:
        (counted,), (charged,) = map(self.world.state.of, (POD_DISRUPTION_BUDGET, RESOURCE_QUOTA))
        return (counted.status.currentHealthy, charged.status.used["pods"].string) == (REPLICAS, "2")


async def drains_and_creates(world: World) -> None:
    scene, faults = Scene(world), Faults(world)
    bound = message(quota({"pods": PODS_MAX}))
    bound.metadata.namespace = "team"
    for obj in (
        builders.namespace("team"),
        bound,
        builders.replica_set("work", 2, "team"),
        builders.deployment("web", REPLICAS, ready_ms="200"),
        message(budget(maxUnavailable=REPLICAS - AVAILABLE)),
    ):
        await world.user.create(obj)
    await world.converge()
    # First without faults, which may keep a budget closed for the rest of the time.
    await asyncio.gather(scene.drain(world.now() + 1), scene.crowd(world.now() + 1))
    assert scene.evictions
    end = world.now() + SECONDS
    await asyncio.gather(
        scene.drain(end), scene.crowd(end), scene.disturb(faults, end), MasterFaults(world, end).run()
    )
    faults.heal()
    world.masters.heal()
    await world.start_master()
    await scene.clear_up()
    await world.converge()
    await world.until(wants(scene.is_counted, "the statuses of the budget and the quota"), 60.0)
    await world.stay_quiet(3.0)


play = partial(simulate, story=drains_and_creates, masters=3, nodes=3)


@pytest.mark.parametrize("seed", seeds())
def test_budgets_and_quotas_hold(seed: int) -> None:
    play(seed)


@pytest.mark.parametrize(
    ("owner", "method", "found"),
    [
        (evicting.Evictor, "_charge_budgets", "a drain broke the budget"),
        (quotas.Quotas, "charge", "quota is exceeded"),
    ],
)
def test_a_check_outside_of_the_transaction_is_found(monkeypatch, owner, method, found) -> None:
    real = getattr(owner, method)

    async def only_checks(*arguments: Any) -> Any:
        await real(*arguments)
        return NO_RESERVATIONS

    monkeypatch.setattr(owner, method, only_checks)
    with pytest.raises(Failed, match=found):
        list(map(play, range(1, 9)))
