"""Reboots and rebalancing, driven by masters that fail meanwhile."""

from collections import Counter
from functools import partial
from typing import Any

from orchestra.features.maintenance.control.settings import MaintenanceSettings
from orchestra.features.maintenance.control.setup import rebalancer, reboots_controller
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.nodes import reboots
from orchestra.objects.nodes.reboot_conditions import REBOOT_CONDITIONS
from orchestra.objects.nodes.reboots import Reboot, reboot_of, write_reboot
from orchestra.pb import core
from tests.conformance.place import message
from tests.conformance.policies import budget
from tests.simulation.cluster import builders
from tests.simulation.cluster.scenes import play, pods, ready, wants
from tests.simulation.cluster.state import Violation, is_evicted
from tests.simulation.cluster.world import World


class Scene:
    """Machines that always ask for a reboot, and a Deployment that must keep `least` ready pods."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.settings = MaintenanceSettings()
        self.least = self.evictions = 0
        self.ordered: set[tuple[str, str]] = set()
        self._saw, world.record.saw = world.record.saw, self.saw

    async def start(self, replicas: int) -> "Scene":
        world = self.world

        def start_maintenance(backend, plane, supervisor):
            reboots = reboots_controller(backend, lambda: self.settings, plane, plane.volume_observer)
            supervisor.start("controller/reboot", reboots)
            supervisor.start("rebalancer", rebalancer(lambda: self.settings, plane).run)

        world.masters.maintenance = start_maintenance
        for master in world.masters.nodes.values():
            master.kill()
        for name, node in world.nodes.items():
            node.conditions = [core.NodeCondition(type=each, status="True") for each in REBOOT_CONDITIONS]
            node.reboot = lambda order, name=name: self.ordered.add((name, order.boot_id))
        world.masters.boot_all()
        await world.converge()
        await world.user.create(builders.deployment("web", replicas, ready_ms="1500"))
        await world.converge()
        return self

    def stages(self) -> list[str]:
        return [reboot.stage for node in self.world.state.of(NODE) if (reboot := reboot_of(node))]

    def saw(self, event: Any, kind: Any, old: Any, new: Any) -> None:
        if kind is POD and old and new and is_evicted(old, new):
            self.evictions += 1
            # No rollout is to blame for it.
            self.world.invariants.rollouts.user_deleted.add(old.metadata.uid)
        self._saw(event, kind, old, new)
        if ready(self.world, "web") < self.least:
            raise Violation("too few pods are ready")
        if sum(stage in reboots.UNDER_WAY for stage in self.stages()) > 1:
            raise Violation("two reboots at once")

    async def cordon(self, name: str, value: bool = True) -> None:
        await self.world.user.mutate(NODE, "", name, lambda node: setattr(node.spec, "unschedulable", value))

    async def obey(self, name: str) -> None:
        world, node = self.world, self.world.nodes[name]
        await world.until(wants(lambda: (name, str(node.lives)) in self.ordered, f"no order for {name}"), 60)
        assert not node.pods
        assert ready(world, "web") == len(pods(world, "web"))
        await node.lose_power(silently=False)
        await world.sleep(2)
        node.start_agent()

    async def done(self, count: int) -> None:
        await self.world.until(wants(lambda: self.stages() == [reboots.DONE] * count, "not done"), 60)


def test_reboots_outlast_their_leader_and_wait_for_it() -> None:
    async def story(world: World) -> None:
        scene = await Scene(world).start(6)
        await world.user.create(message(budget(minAvailable=5)))
        scene.least = 5
        await scene.cordon("n3")
        for name in world.nodes:
            await world.user.mutate(NODE, "", name, partial(write_reboot, reboot=Reboot(name)))
        await world.until(wants(lambda: scene.evictions > 0, "no drain"), 30)
        world.masters.leader().kill()
        await world.sleep(25)
        assert (scene.ordered, scene.evictions) == (set(), 1)
        world.masters.boot_all()
        for name in world.nodes:
            await scene.obey(name)
        await scene.done(3)
        assert [node.metadata.name for node in world.state.of(NODE) if node.spec.unschedulable] == ["n3"]

    play(story, masters=3, nodes=3)


def test_machines_that_ask_reboot_once_and_the_last_ready_pod_stays() -> None:
    async def story(world: World) -> None:
        scene = await Scene(world).start(2)
        await world.sleep(40)
        assert not scene.stages()
        scene.least, scene.settings = 1, MaintenanceSettings(auto_reboot=True)
        for name in world.nodes:
            await scene.obey(name)
        await scene.done(2)
        await world.converge()
        await world.stay_quiet(70)

    play(story, nodes=2)


def test_pods_return_to_a_machine_that_was_away() -> None:
    async def story(world: World) -> None:
        scene = await Scene(world).start(6)
        await world.nodes["n3"].lose_power(silently=False)
        await world.sleep(310)
        world.nodes["n3"].start_agent()
        await world.sleep(30)
        assert not world.nodes["n3"].pods
        scene.least, scene.evictions, scene.settings = 5, 0, MaintenanceSettings(rebalance_seconds=1)
        await world.sleep(30)
        assert Counter(pod.spec.nodeName for pod in pods(world, "web")) == dict.fromkeys(world.nodes, 2)
        assert scene.evictions == 2
        await world.stay_quiet(30)

    play(story, nodes=3)
