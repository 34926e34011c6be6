"""What only the ObjectStore's own watches and its decoder show. tests/contract/apis has the rest."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import OUTDATED_BYTES
from orchestra.apiserver.lists.lister import CHUNK_KEYS
from orchestra.base.errors import Unavailable
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import CONFIG_MAP, POD, Kind
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import core
from tests.contract.apis.steps import EVERY_KIND, place
from tests.memory_store import MemoryStore
from tests.unit.store.samples import node, pod, sample


async def _fill(objects: ObjectStore, count: int) -> None:
    await asyncio.gather(*(objects.create(pod(f"p{number:04}")) for number in range(count)))


async def _next(watch):
    async with asyncio.timeout(30):
        return await anext(watch)


async def _told(watch) -> list[tuple[str, str]]:
    return [(event.type, event.obj.metadata.name) for event in (await _next(watch)).events]


async def test_the_existing_objects_come_in_chunks(objects: ObjectStore) -> None:
    count = CHUNK_KEYS * 2 + 7
    await _fill(objects, count)
    with objects.watch(POD) as watch:
        batches = [await _next(watch)]
        while not batches[-1].initial_end:
            batches.append(await _next(watch))
    assert sum(len(batch.events) for batch in batches) == count
    assert max(len(batch.events) for batch in batches) <= CHUNK_KEYS


@EVERY_KIND
async def test_an_event_has_the_previous_state_and_its_encoded_object(
    objects: ObjectStore, kind: Kind
) -> None:
    created = await objects.create(sample(kind, "a", tier="front"))
    front = parse_label_selector("tier=front")
    with objects.watch(kind, labels=front, revision=int(created.metadata.resourceVersion)) as watch:
        changed = await objects.mutate(kind, place(kind), "a", lambda obj: obj.metadata.labels.update(x="1"))
        await objects.mutate(kind, place(kind), "a", lambda obj: obj.metadata.labels.update(tier="back"))
        modified, deselected = (await _next(watch)).events
    assert (modified.previous, modified.obj) == (created, changed)
    for event in (modified, deselected):
        assert kind.message.FromString(event.encoded()) == with_expanded_fields(event.obj)


async def test_a_field_selector_follows_the_field(objects: ObjectStore) -> None:
    with objects.watch(POD, fields=parse_field_selector("spec.nodeName=n1")) as watch:
        await _next(watch)
        created = await objects.create(pod("a"))
        await objects.bind("default", "a", created.metadata.uid, "n1")
        assert await _told(watch) == [("ADDED", "a")]


async def test_request_progress_returns_a_bookmark(objects: ObjectStore, store: MemoryStore) -> None:
    with objects.watch(POD) as watch:
        await _next(watch)
        waiting = asyncio.ensure_future(_next(watch))
        await asyncio.sleep(0)
        await objects.create(node("n"))
        watch.request_progress()
        batch = await waiting
    assert (batch.revision, batch.events) == (store.revision, [])


async def test_close_ends_a_waiting_iteration(objects: ObjectStore) -> None:
    watch = objects.watch(POD)
    await _next(watch)
    waiting = asyncio.ensure_future(_collect(watch))
    await asyncio.sleep(0)
    watch.close()
    watch.close()
    async with asyncio.timeout(30):
        assert await waiting == []


async def _collect(watch) -> list[object]:
    return [batch async for batch in watch]


async def test_a_closed_store_ends_a_watch_with_unavailable(objects: ObjectStore, store: MemoryStore) -> None:
    with objects.watch(POD) as watch:
        await _next(watch)
        await store.close()
        with pytest.raises(Unavailable):
            await _next(watch)


async def test_objects_are_decoded_once_or_never(objects: ObjectStore, store: MemoryStore, clock) -> None:
    reader = ObjectStore(store, clock=clock)
    await _fill(objects, 20)
    await reader.list(POD)
    await reader.list(POD)
    with reader.watch(POD) as watch:
        for event in (await _next(watch)).events:
            assert event.obj.metadata.name
    assert reader.decoder.decode_count == 20
    assert objects.decoder.decode_count == 0, "what this process wrote it need not decode"


async def test_replaced_and_deleted_objects_leave_the_cache(objects: ObjectStore) -> None:
    config = core.ConfigMap(metadata={"namespace": "default"}, data={"text": "x" * OUTDATED_BYTES})
    events = []
    with objects.watch(CONFIG_MAP, initial=False) as watch:
        for name in ("deleted", "replaced"):
            config.metadata.name = name
            await objects.create(config)
        await objects.delete(CONFIG_MAP, "default", "deleted")
        for count in (3, 4, 5):
            while len(events) < count:
                events += (await _next(watch)).events
            await objects.mutate(
                CONFIG_MAP,
                "default",
                "replaced",
                lambda each: each.metadata.finalizers.append(f"a.b/c{len(each.metadata.finalizers)}"),
            )
    before = objects.decoder.decode_count
    assert [each.obj.metadata.name for each in events[:2]] == ["deleted", "replaced"]
    assert not events[1].obj.metadata.finalizers
    # Reading an old revision does not displace the newest.
    assert len((await objects.get(CONFIG_MAP, "default", "replaced")).metadata.finalizers) == 3
    assert objects.decoder.decode_count == before + 2
