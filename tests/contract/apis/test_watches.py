"""Through every API, a watch tells each change once and in order, or says that its revision has expired."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from orchestra.base.errors import (
    Expired,
)
from orchestra.client.types import WatchEvent
from orchestra.objects.kinds import NAMESPACE, NODE, POD, Kind
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.steps import (
    EVERY_KIND_ON_TWO_APIS,
    annotated,
    change_metadata,
    names,
    place,
    remove,
)
from tests.memory_store import MemoryStore
from tests.unit.store.samples import node, pod, sample


class Watcher:
    """Reads a watch in the background, so that a test can also tell that nothing more has come."""

    def __init__(self, watch: AsyncIterator[WatchEvent]) -> None:
        self._events: list[WatchEvent] = []
        self.reading = asyncio.create_task(self._read(watch))

    async def _read(self, watch: AsyncIterator[WatchEvent]) -> None:
        async for event in watch:
            self._events.append(event)

    async def news(self) -> list[WatchEvent]:
        """Returns all events since the last call. Virtual time passes only when all other work is done."""
        await asyncio.sleep(1)
        assert not self.reading.done(), f"the watch has ended: {self.reading.exception()!r}"
        events, self._events = self._events, []
        return events

    async def told(self) -> list[tuple[str, str]]:
        """Returns the type of each new event, and the name of its object."""
        return [(event.type, event.obj.metadata.name) for event in await self.news()]


@asynccontextmanager
async def watching(api: ObjectApi, *where: Kind | str, **options: object) -> AsyncIterator[Watcher]:
    async with api.watch(*where, **options) as watch:
        watcher = Watcher(watch)
        try:
            yield watcher
        finally:
            watcher.reading.cancel()
            await asyncio.wait([watcher.reading])


@EVERY_KIND_ON_TWO_APIS
async def test_a_watch_tells_the_existing_objects_and_then_changes(api: ObjectApi, kind: Kind) -> None:
    first = await api.create(sample(kind, "a", tier="front"))
    async with watching(api, kind, place(kind), labels="tier") as watcher:
        assert [(event.type, event.obj) for event in await watcher.news()] == [("ADDED", first)]
        second = await api.create(sample(kind, "b", tier="back"))
        changed = await api.update(annotated(second, x="1"))
        events = await watcher.news()
        assert [(event.type, event.obj) for event in events] == [("ADDED", second), ("MODIFIED", changed)]
        gone = await remove(api, kind, "b")
        *before, last = await watcher.news()
        assert [event.type for event in before] == (["MODIFIED"] if kind is NAMESPACE else [])
        assert (last.type, last.obj.metadata.name) == ("DELETED", "b")
        assert last.obj.metadata.resourceVersion == gone.metadata.resourceVersion
        assert last.obj.metadata.annotations["x"] == "1"


async def test_a_bookmark_ends_the_existing_objects(api: ObjectApi) -> None:
    old = await api.create(pod("old"))
    async with watching(api, POD, "default", bookmarks=True) as watcher:
        first, complete = await watcher.news()
        assert (first.type, first.obj) == ("ADDED", old)
        assert (complete.type, complete.obj) == ("BOOKMARK", None)
        assert complete.revision >= int(old.metadata.resourceVersion)
        await api.create(pod("new"))
        await change_metadata(api, POD, "new", labels={"a": "b"})
        await api.delete(POD, "default", "new")
        events = [event for event in await watcher.news() if event.type != "BOOKMARK"]
    assert [event.type for event in events] == ["ADDED", "MODIFIED", "DELETED"]
    assert names(event.obj for event in events) == ["new", "new", "new"]


async def test_a_selector_turns_updates_into_added_and_deleted(api: ObjectApi) -> None:
    await api.create(pod("a", tier="back"))
    async with watching(api, POD, labels="tier=front", bookmarks=True) as watcher:
        assert [event.type for event in await watcher.news()] == ["BOOKMARK"]
    async with watching(api, POD, labels="tier=front") as watcher:
        assert await watcher.told() == []
        await api.create(pod("b", tier="back"))
        await change_metadata(api, POD, "a", labels={"tier": "front"})
        assert await watcher.told() == [("ADDED", "a")]
        await change_metadata(api, POD, "a", annotations={"x": "y"})
        assert await watcher.told() == [("MODIFIED", "a")]
        left = await change_metadata(api, POD, "a", labels={"tier": "back"})
        (event,) = await watcher.news()
        assert event.type == "DELETED"
        assert event.obj.metadata.labels["tier"] == "front", "the last state that matched"
        assert event.obj.metadata.resourceVersion == left.metadata.resourceVersion
        await api.delete(POD, "default", "a")
        await change_metadata(api, POD, "b", labels={"tier": "front"})
        assert await watcher.told() == [("ADDED", "b")]
        await api.delete(POD, "default", "b")
        assert await watcher.told() == [("DELETED", "b")]


async def test_a_watch_of_one_name(api: ObjectApi) -> None:
    async with watching(api, POD, "default", fields="metadata.name=a") as watcher:
        assert await watcher.told() == []
        await api.create(pod("aa"))
        await api.create(pod("a"))
        assert await watcher.told() == [("ADDED", "a")]


async def test_a_watch_from_a_revision_misses_nothing(api: ObjectApi, store: MemoryStore) -> None:
    start = store.revision
    await api.create(pod("a"))
    await api.create(pod("b"))
    await api.delete(POD, "default", "a")
    async with watching(api, POD, revision=start) as watcher:
        assert await watcher.told() == [("ADDED", "a"), ("ADDED", "b"), ("DELETED", "a")]


async def test_a_watch_from_a_lists_revision_tells_only_what_came_after(api: ObjectApi) -> None:
    await api.create(pod("old", app="web"))
    listed = await api.list(POD)
    await api.create(pod("new", app="web"))
    await api.create(pod("db", app="db"))
    async with watching(api, POD, labels="app=web", revision=listed.revision) as watcher:
        (event,) = await watcher.news()
    assert (event.type, event.obj.metadata.name) == ("ADDED", "new")
    assert event.revision > listed.revision


async def test_a_watch_from_a_compacted_revision_expires(api: ObjectApi, store: MemoryStore) -> None:
    start = store.revision
    await api.create(pod("a"))
    await api.create(pod("b"))
    await store.compact(store.revision)
    async with asyncio.timeout(60), api.watch(POD, revision=start) as watch:
        with pytest.raises(Expired, match="too old resource version"):
            await anext(watch)
        with pytest.raises(StopAsyncIteration):
            await anext(watch)


async def test_a_watch_from_a_future_revision_expires(api: ObjectApi, store: MemoryStore) -> None:
    async with watching(api, POD, revision=store.revision) as watcher:
        await api.create(pod("a"))
        assert await watcher.told() == [("ADDED", "a")]
    async with asyncio.timeout(60), api.watch(POD, revision=store.revision + 1) as watch:
        with pytest.raises(Expired, match="too large resource"):
            await anext(watch)


async def test_a_deletion_after_a_compaction_has_the_objects_name(api: ObjectApi, store: MemoryStore) -> None:
    await api.create(pod("a"))
    await api.create(node("n"))
    before = store.revision
    await api.delete(POD, "default", "a")
    await api.delete(NODE, "", "n")
    await store.compact(before + 1)
    async with watching(api, POD, revision=before) as watcher:
        (event,) = await watcher.news()
    assert (event.type, event.obj.metadata.namespace, event.obj.metadata.name) == ("DELETED", "default", "a")
    async with watching(api, POD, labels="a=b", revision=before) as watcher:
        assert await watcher.told() == [("DELETED", "a")]
