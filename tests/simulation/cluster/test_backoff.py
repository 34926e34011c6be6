"""A pod that is deleted young, again and again, is replaced as soon as its workload's back-off ends."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from orchestra.objects.kinds import POD
from orchestra.pb import apps, core, meta
from tests.simulation.cluster import builders
from tests.simulation.cluster.mutants import planted
from tests.simulation.cluster.scenes import Story, play
from tests.simulation.cluster.state import Violation
from tests.simulation.cluster.world import Failed, World

# The seconds of back-off after each of five deletions.
BACKOFFS = (0, 0, 0, 1, 2)
WORKLOADS = 12
LATE_SECONDS_MAX = 1.0


def _stateful_set(name: str, replicas: int) -> apps.StatefulSet:
    made = apps.StatefulSet(metadata=meta.ObjectMeta(name=name, namespace="default"))
    made.spec.replicas = replicas
    made.spec.selector.matchLabels["app"] = name
    made.spec.template.CopyFrom(builders.template(name))
    return made


def _deleting_young_pods(build: Callable[[str, int], Any]) -> Story:
    async def story(world: World) -> None:
        created: dict[str, asyncio.Queue[core.Pod]] = {f"w{at}": asyncio.Queue() for at in range(WORKLOADS)}
        check = world.record.saw

        def saw(event: Any, kind: Any, old: Any, new: Any) -> None:
            check(event, kind, old, new)
            if kind is POD and old is None:
                created[new.metadata.labels["app"]].put_nowait(new)

        async def worst_lateness(name: str) -> float:
            await world.user.create(build(name, 1))
            pod = await created[name].get()
            late = []
            for seconds in BACKOFFS:
                began = world.now()
                await world.user.delete(POD, "default", pod.metadata.name)
                pod = await created[name].get()
                late.append(world.now() - began - seconds)
            return max(late, key=abs)

        world.record.saw = saw
        async with asyncio.timeout(120):
            worst = await asyncio.gather(*map(worst_lateness, created))
        if late := [each for each in worst if each > LATE_SECONDS_MAX]:
            raise Violation(f"{len(late)} of {WORKLOADS} waited too long, by up to {max(late):.1f} s")
        assert min(worst) > -LATE_SECONDS_MAX / 2, "a workload did not back off"

    return story


@pytest.mark.parametrize("build", [builders.deployment, _stateful_set])
def test_no_replacement_waits_a_second_beyond_its_backoff(build: Any) -> None:
    play(_deleting_young_pods(build))


def test_the_simulation_finds_a_backoff_that_ends_between_two_readings() -> None:
    with planted("the back-off is read twice"), pytest.raises(Failed, match="waited too long"):
        play(_deleting_young_pods(builders.deployment))
