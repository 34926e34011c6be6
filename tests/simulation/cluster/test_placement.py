"""Anti-affinity holds at every binding, while nodes, masters and the scheduler fail."""

import asyncio
from contextlib import suppress

import pytest

from orchestra.base.errors import ApiError
from orchestra.control.scheduling.plugins.pod_affinity import InterPodAffinity
from orchestra.objects.kinds import POD
from tests.simulation.cluster import builders
from tests.simulation.cluster.faults import Faults, MasterFaults
from tests.simulation.cluster.scenes import edit
from tests.simulation.cluster.state import Violation, is_finished, title
from tests.simulation.cluster.world import Failed, World, simulate
from tests.unit.control.scheduling.making import HOST, apart, spread

RULES = {"apart": apart("apart"), "spread": spread("spread", HOST, nodeTaintsPolicy="Honor")}


def forbid_sharing(world: World) -> None:
    others = world.invariants.saw

    def saw(kind, old, new):
        others(kind, old, new)
        if kind is POD and new is not None and new.spec.nodeName and not (old and old.spec.nodeName):
            there = [p for p in world.state.of(POD) if p.spec.nodeName == new.spec.nodeName]
            if sum(p.metadata.labels["app"] == "apart" and not is_finished(p) for p in there) > 1:
                raise Violation(f"{title(new)} shares {new.spec.nodeName} against its rule")

    world.invariants.saw = saw


async def rollouts_under_faults(world: World, seconds: float = 12.0) -> None:
    faults, rng = Faults(world), world.chance("placement")
    forbid_sharing(world)
    for name, rule in RULES.items():
        made = builders.deployment(name, 4)
        made.spec.template.spec.MergeFrom(rule)
        await world.user.create(made)

    def change(live):
        live.spec.template.metadata.annotations["version"] = str(rng.randint(1, 99))

    end = world.now() + seconds
    of_masters = world.driver.start(MasterFaults(world, end).run(), "master faults")
    while world.now() < end:
        await world.sleep(rng.expovariate(2.0))
        if rng.random() < 0.6:
            await faults.act()
        else:
            with suppress(ApiError):
                await edit(world, rng.choice(sorted(RULES)), change)
    await asyncio.gather(of_masters)
    faults.heal()
    world.masters.heal()
    await world.start_master()
    await world.converge()
    await world.stay_quiet(10.0)


def test_rollouts_under_faults() -> None:
    simulate(1, rollouts_under_faults, masters=3)


def test_a_scheduler_that_ignores_the_rule_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(InterPodAffinity, "exclusions", lambda *_: ())
    with pytest.raises(Failed, match="against its rule"):
        simulate(1, rollouts_under_faults)
