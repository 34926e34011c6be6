"""Who has changed what is noted after the write, and costs a busy master little."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import AlreadyExists, Unavailable
from orchestra.features.diagnosis.control.history.changes import ChangeRecorder
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT, LEASE, SECRET
from tests.memory_store import MemoryStore
from tests.unit.api.rest.test_costs import few_calls_on_the_loop
from tests.unit.store import samples


@asynccontextmanager
async def noting(failures=0):
    changes, told = ChangeRecorder(SystemClock(), lambda kind: kind is SECRET), []
    objects = ObjectStore(MemoryStore(), clock=SystemClock(), plugins=[changes])
    await objects.guarded(()).ensure_namespaces()

    async def tell(part):
        nonlocal failures
        if (failures := failures - 1) >= 0:
            raise Unavailable("no master leads")
        told.extend(part.marks)

    task = asyncio.create_task(changes.run(tell))
    yield objects, told
    await asyncio.sleep(10)
    task.cancel()
    await asyncio.wait([task])


async def test_only_what_a_caller_has_really_changed_is_told_also_after_a_time_without_a_leader():
    async with noting(failures=3) as (objects, told):
        await objects.create(samples.deployment("tried"), dry_run=True)
        await objects.guarded(()).create(samples.deployment("of-a-controller"))
        await objects.create(samples.sample(LEASE, "routine"))
        web = await objects.create(samples.deployment("web"))
        with pytest.raises(AlreadyExists):
            await objects.create(samples.deployment("web"))
        web = copy_of(await objects.update(web))
        web.status.replicas = 1
        web = copy_of(await objects.update(web, subresource="status"))
        web.spec.replicas = 4
        await objects.update(web)
        await objects.delete(DEPLOYMENT, "default", "web")
    assert [(entry.reason, entry.subject.name, *entry.fields) for entry in told] == [
        ("Created", "web"),
        ("Changed", "web", "spec.replicas: 1 → 4"),
        ("Deleted", "web"),
    ]


async def test_objects_with_many_values_are_compared_in_a_thread():
    web = samples.deployment("web")
    for number in range(2000):
        web.spec.template.spec.containers[0].env.add(name=f"V{number}")
    async with noting() as (objects, told):
        web = copy_of(await objects.create(web))
        web.spec.replicas = 4
        with few_calls_on_the_loop():
            await objects.update(web)
            await asyncio.sleep(1)
    assert told[-1].fields == ["spec.replicas: 1 → 4"]


async def test_a_flood_is_counted_instead_of_listed():
    async with noting() as (objects, told):
        for number in range(500):
            await objects.create(samples.sample(CONFIG_MAP, f"c{number}"))
    assert len(told) < 110
    assert (
        told[-1].text == f"Callers made {500 - len(told)} more changes at that moment, which are not listed."
    )
