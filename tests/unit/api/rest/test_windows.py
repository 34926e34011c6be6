"""A list or a watch can be cut down to some names and to one page."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.objects.kinds import CONFIG_MAP
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest
from tests.unit.store import samples


@pytest.fixture
async def rest():
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    for namespace in ("default", "kube-system"):
        for number in range(20):
            made = samples.sample(CONFIG_MAP, f"c{number:02}", odd=str(number % 2))
            made.metadata.namespace = namespace
            await objects.create(made)
    return Rest(objects)


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("nameContains=19", ["default/c19", "kube-system/c19"]),
        ("nameContains=default", []),
        ("keyAfter=default/c18&limit=2", ["default/c19", "kube-system/c00"]),
        (
            "keyAfter=default/c17&keyUpTo=kube-system/c01&labelSelector=odd=1",
            ["default/c19", "kube-system/c01"],
        ),
        ("nameContains=c0&fieldSelector=metadata.name=c03&keyUpTo=e", ["default/c03"]),
    ],
)
async def test_a_list(rest, query, keys):
    items = (await rest.ask("GET", f"/api/v1/configmaps?{query}")).json["items"]
    assert ["{namespace}/{name}".format_map(item["metadata"]) for item in items] == keys


async def test_a_watch_gets_no_change_outside_of_its_page(rest):
    path = f"/api/v1/configmaps?watch=1&resourceVersion={rest.objects.store.revision}"
    async with (
        rest.watching(f"{path}&keyAfter=default/c01&keyUpTo=default/c02") as first,
        rest.watching(f"{path}&keyAfter=default/c02&keyUpTo=default/c03") as second,
    ):
        for namespace in ("default", "kube-system"):
            for name in ("c01", "c02", "c03", "c04"):
                await rest.objects.delete(CONFIG_MAP, namespace, name)
        await asyncio.sleep(1)
    assert [[event["object"]["metadata"]["name"] for event in each.events] for each in (first, second)] == [
        ["c02"],
        ["c03"],
    ]
