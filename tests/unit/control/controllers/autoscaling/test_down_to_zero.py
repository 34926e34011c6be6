"""Autoscalers with a minimum of zero replicas, alone and with workloads that sleep when idle."""

import asyncio
import json

import pytest

from orchestra.apiserver.extension_client import ExtensionResponse
from orchestra.base.errors import Invalid
from orchestra.objects.kinds import DEPLOYMENT, HORIZONTAL_POD_AUTOSCALER
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, waking_replicas
from tests.unit.control.controllers.autoscaling.autoscalers import (
    EXTERNAL,
    autoscaler,
    conditions,
    metric,
    resource,
)
from tests.unit.control.controllers.autoscaling.test_reconciler import QUEUE, Adapter, serve
from tests.unit.features.scale_to_zero.control.test_controller import WEB, Agent, service

# Longer than the default stabilization window for scaling down.
SETTLED_SECONDS = 400


def report(adapter: Adapter, value: int) -> None:
    adapter.answers["load"] = ExtensionResponse(200, json.dumps({"items": [{"value": str(value)}]}).encode())


async def replicas_after(world, adapter: Adapter, value: int, seconds: int = SETTLED_SECONDS) -> int:
    report(adapter, value)
    await asyncio.sleep(seconds)
    return len(world.active())


def stored(world):
    return world.informers.of(HORIZONTAL_POD_AUTOSCALER).get("default", "web")


async def scale(world, replicas: int) -> None:
    wanted = await world.objects.scale(DEPLOYMENT, "default", "web")
    wanted.spec.replicas = replicas
    await world.objects.update_scale(DEPLOYMENT, wanted)


@pytest.mark.parametrize(
    ("source", "fields"),
    [
        (QUEUE, {}),
        (metric(EXTERNAL, value="10"), {}),
        (
            QUEUE,
            {"behavior": {"scaleUp": {"policies": [{"type": "Percent", "value": 50, "periodSeconds": 15}]}}},
        ),
    ],
)
async def test_the_metric_removes_the_last_replica_and_brings_it_back(world, source, fields):
    adapter = await serve(world)
    report(adapter, 0)
    await world.objects.create(autoscaler(source, minReplicas=0, **fields))
    assert await replicas_after(world, adapter, 0) == 0
    found = conditions(stored(world))
    assert (found["ScaledToZero"].status, found["ScalingActive"].status) == ("True", "True")
    revision = world.store.revision
    assert await replicas_after(world, adapter, 0) == 0
    assert world.store.revision == revision
    assert await replicas_after(world, adapter, 1) == 1
    assert conditions(stored(world))["ScaledToZero"].status == "False"


async def test_the_condition_is_stored_before_the_last_replica_goes(world):
    adapter = await serve(world)
    report(adapter, 0)
    await world.objects.create(autoscaler(QUEUE, minReplicas=0))
    marks = []

    def note(old, new) -> None:
        if old is not None and old.spec.replicas and not new.spec.replicas:
            marks.append(conditions(stored(world))["ScaledToZero"].status)

    world.informers.of(DEPLOYMENT).subscribe(note)
    await asyncio.sleep(SETTLED_SECONDS)
    assert marks == ["True"]


async def test_zero_replicas_of_a_user_stay_even_after_the_autoscaler_has_been_there(world):
    adapter = await serve(world)
    report(adapter, 0)
    await world.objects.create(autoscaler(QUEUE, minReplicas=0))
    assert await replicas_after(world, adapter, 0) == 0
    assert await replicas_after(world, adapter, 30) == 3
    await scale(world, 0)
    assert await replicas_after(world, adapter, 30) == 0
    assert conditions(stored(world))["ScalingActive"].reason == "ScalingDisabled"


async def test_a_higher_minimum_ends_the_time_at_zero(world):
    adapter = await serve(world)
    report(adapter, 0)
    await world.objects.create(autoscaler(QUEUE, minReplicas=0))
    assert await replicas_after(world, adapter, 0) == 0
    await world.objects.mutate(
        HORIZONTAL_POD_AUTOSCALER, "default", "web", lambda live: setattr(live.spec, "minReplicas", 2)
    )
    assert await replicas_after(world, adapter, 0, seconds=5) == 2
    assert stored(world).status.observedGeneration == stored(world).metadata.generation == 2


async def test_the_last_replica_stays_while_another_metric_cannot_be_read(world):
    adapter = await serve(world)
    report(adapter, 0)
    await world.objects.create(autoscaler(QUEUE, metric(EXTERNAL, "slow", value="1"), minReplicas=0))
    assert await replicas_after(world, adapter, 0) == 1


async def test_a_minimum_of_zero_needs_a_metric_that_exists_without_pods(world):
    with pytest.raises(Invalid, match="at least one Object or External metric"):
        await world.objects.create(autoscaler(resource(), minReplicas=0))


async def test_a_workload_that_may_sleep_needs_both_an_idle_metric_and_idle_services(world):
    agents = {name: Agent(world, name) for name in ("n1", "n2", "n3")}
    world.group.service_use.agent_outboxes = lambda: agents
    adapter = await serve(world)
    await world.objects.create(service())
    await world.objects.create(autoscaler(QUEUE, minReplicas=0))
    await world.objects.mutate(
        DEPLOYMENT, "default", "web", lambda live: live.metadata.annotations.update({SLEEP_AFTER: "1m"})
    )

    def is_asleep() -> bool:
        return waking_replicas(world.informers.of(DEPLOYMENT).get("default", "web")) > 0

    assert await replicas_after(world, adapter, 30) == 3
    assert "FellAsleep" not in {reason for _, reason, _ in world.notes.events}

    agents["n1"].before_answer = agents["n1"].use
    assert await replicas_after(world, adapter, 0) == 1
    assert conditions(stored(world))["ScalingLimited"].reason == "WaitingForSleep"
    agents["n1"].before_answer = lambda: None
    assert await replicas_after(world, adapter, 0, seconds=130) == 0
    assert is_asleep()

    world.group.service_use.record_use(WEB)
    assert await replicas_after(world, adapter, 0, seconds=5) == 1
    assert await replicas_after(world, adapter, 0, seconds=130) == 0
    assert is_asleep()

    assert await replicas_after(world, adapter, 20, seconds=20) == 2
    assert not is_asleep()
    assert await replicas_after(world, adapter, 20) == 2
