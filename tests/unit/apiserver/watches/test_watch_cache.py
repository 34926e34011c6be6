"""Many watchers of one kind: shared events, the index, slow watchers, bookmarks, and the loop's turns."""

import asyncio
import random
from collections import Counter
from contextlib import ExitStack

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.watches import watch_cache
from orchestra.apiserver.watches.watcher_index import WatcherIndex
from orchestra.base.errors import Expired, InternalError
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import CONFIG_MAP, POD
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import core, meta
from orchestra.store.kv.watch_hub import BOOKMARK_REVISIONS
from orchestra.store.mvcc.model import Put, Txn
from tests.memory_store import MemoryStore
from tests.unit.store.samples import pod


class Reader:
    """Reads a watch in a task, and keeps its events."""

    def __init__(self, watch, pause: float = 0) -> None:
        self.watch, self.events, self.bookmarks = watch, [], []
        self.task = asyncio.create_task(self._read(pause))

    async def _read(self, pause: float) -> None:
        async for batch in self.watch:
            self.events += batch.events
            if not batch.events:
                self.bookmarks.append(batch.revision)
            if pause:
                await asyncio.sleep(pause)

    def told(self) -> list[tuple[str, str, int]]:
        return [(event.type, event.obj.metadata.name, event.revision) for event in self.events]


@pytest.fixture
def watches():
    with ExitStack() as stack:
        yield stack


async def _settle() -> None:
    """Virtual time passes only when nothing is ready."""
    await asyncio.sleep(0.001)


def _selectors(labels: str = "", fields: str = "") -> dict:
    return {"labels": parse_label_selector(labels), "fields": parse_field_selector(fields)}


def _config(name: str, size: int = 0) -> core.ConfigMap:
    return core.ConfigMap(metadata=meta.ObjectMeta(name=name, namespace="default"), data={"a": "x" * size})


async def _write_elsewhere(store: MemoryStore, count: int) -> None:
    for _ in range(count):
        await store.txn(Txn(success=[Put(b"/other", b"")]))


async def test_watchers_of_any_filter_get_one_event(objects: ObjectStore, watches) -> None:
    await objects.create(pod("old", app="web"))
    filters = [{}, {}, _selectors("app=web"), _selectors("app"), _selectors(fields="spec.nodeName=")]
    readers = [Reader(watches.enter_context(objects.watch(POD, **each))) for each in filters]
    await _settle()
    await objects.create(pod("new", app="web"))
    await _settle()
    assert [name for _, name, _ in readers[0].told()] == ["old", "new"]
    for reader in readers:
        assert list(map(id, reader.events)) == list(map(id, readers[0].events))


async def test_a_change_concerns_only_the_filters_that_can_match(objects: ObjectStore, store) -> None:
    audiences = WatcherIndex(POD, objects.decoder)
    for text in ("a", "b", "default"):
        audiences.add(Filter(POD, text), f"namespace {text}")
        audiences.add(Filter(POD, text, **_selectors("app=a")), f"label in {text}")
        audiences.add(Filter(POD, **_selectors(f"app={text}")), f"label {text}")
        audiences.add(Filter(POD, **_selectors(fields=f"metadata.name={text}")), f"name {text}")
        audiences.add(Filter(POD, **_selectors(fields=f"spec.nodeName={text}")), f"node {text}")
    created = await objects.create(pod("a", app="a"))
    with store.watch(*Filter(POD).keys(), prev_kv=True) as watch:
        await objects.bind("default", "a", created.metadata.uid, "b")
        (change,) = (await anext(watch)).events
    expected = ["label a", "label in default", "name a", "namespace default", "node b"]
    assert sorted(audiences.candidates(change)) == expected


@pytest.mark.parametrize("seed", range(6))
async def test_feeds_tell_what_the_history_tells(
    objects: ObjectStore, store, watches, monkeypatch, seed
) -> None:
    """Watchers begin at any revision and read at any pace, so that they join and are dropped again and again."""
    monkeypatch.setattr(watch_cache, "MAX_LAG_BYTES", 4000)
    monkeypatch.setattr(watch_cache, "RECENT_BYTES", 3000)
    monkeypatch.setattr(watch_cache, "BATCH_BYTES", 1500)
    rng, first, pairs = random.Random(seed), store.revision, []
    filters = [
        {},
        _selectors("app=a"),
        _selectors("app!=a"),
        _selectors(fields="metadata.name=p1"),
        _selectors("app=b", "spec.nodeName=n1"),
        _selectors(fields="spec.nodeName="),
    ]
    for _ in range(120):
        where = (rng.choice(["default", "kube-system"]), f"p{rng.randrange(4)}")
        found = (
            await objects.list(POD, where[0], fields=parse_field_selector(f"metadata.name={where[1]}"))
        ).items
        if not found:
            new = pod(where[1], app=rng.choice("ab"))
            new.metadata.namespace = where[0]
            await objects.create(new)
        elif rng.random() < 0.2:
            await objects.delete(POD, *where, meta.DeleteOptions(gracePeriodSeconds=0))
        elif not found[0].spec.nodeName and rng.random() < 0.4:
            await objects.bind(*where, "", rng.choice(["n1", "n2"]))
        else:
            await objects.mutate(POD, *where, lambda obj: obj.metadata.labels.update(app=rng.choice("abc")))
        if rng.random() < 0.3:
            how = {"revision": rng.randint(first, store.revision), **rng.choice(filters)}
            namespace = rng.choice(["", "default"])
            shared, alone = (objects.watch(POD, namespace, shared=each, **how) for each in (True, False))
            pairs.append(
                (
                    Reader(watches.enter_context(shared), rng.choice([0, 0.2])),
                    Reader(watches.enter_context(alone)),
                )
            )
        if rng.random() < 0.5:
            await asyncio.sleep(0.01)
    await asyncio.sleep(100)
    assert any(alone.events for _, alone in pairs)
    for shared, alone in pairs:
        assert not shared.task.done()
        assert shared.told() == alone.told()


async def test_a_watcher_that_never_reads_holds_no_events(objects: ObjectStore, store, watches) -> None:
    watch = watches.enter_context(objects.watch(CONFIG_MAP, initial=False))
    waiting = asyncio.ensure_future(anext(watch))
    await _settle()
    await objects.create(_config("first"))
    await waiting
    for number in range(watch_cache.MAX_LAG_BYTES * 3 // 2 // 500_000):
        await objects.create(_config(f"c{number}", 500_000))
        await _settle()
    await store.compact(store.revision)
    with pytest.raises(Expired, match="too old resource version"):
        await anext(watch)


async def test_a_watch_that_nothing_matches_stays_current(objects: ObjectStore, store, watches) -> None:
    reader = Reader(watches.enter_context(objects.watch(POD, "kube-system", initial=False)))
    await _settle()
    for _ in range(3):
        await objects.create(pod(f"p{store.revision}"))
        await _settle()
        await _write_elsewhere(store, 2 * BOOKMARK_REVISIONS)
        await asyncio.sleep(watch_cache.BOOKMARK_SECONDS + 1)
        await store.compact(store.revision)
    assert len(reader.bookmarks) == 3
    await _write_elsewhere(store, 1)
    reader.watch.request_progress()
    await _settle()
    assert reader.bookmarks[-1] == reader.watch.revision == store.revision
    assert not reader.task.done()


async def test_a_quiet_kind_resumes_from_a_compacted_revision(objects: ObjectStore, store, watches) -> None:
    start = store.revision
    with objects.watch(POD, revision=start) as before:
        Reader(before)
        await _settle()
    await objects.create(pod("a"))
    await _settle()
    await _write_elsewhere(store, 10)
    await store.compact(store.revision)
    with objects.watch(POD, revision=start) as resumed:
        assert [event.type for event in (await anext(resumed)).events] == ["ADDED"]
    await asyncio.sleep(watch_cache.LINGER_SECONDS + 1)
    assert asyncio.all_tasks() == {asyncio.current_task()}, "a feed without watchers ends"


async def test_a_new_change_pushes_out_the_old_ones(objects: ObjectStore, store, watches) -> None:
    start = store.revision
    Reader(watches.enter_context(objects.watch(POD, revision=start)))
    await _settle()
    await objects.create(pod("old"))
    after_old = store.revision
    await asyncio.sleep(watch_cache.RECENT_SECONDS + 1)
    await objects.create(pod("new"))
    await _settle()
    await _write_elsewhere(store, 10)
    await store.compact(store.revision)
    with objects.watch(POD, revision=after_old) as resumed:
        assert [event.obj.metadata.name for event in (await anext(resumed)).events] == ["new"]
    with pytest.raises(Expired), objects.watch(POD, revision=start) as too_old:
        await anext(too_old)


async def test_a_damaged_object_ends_only_the_watches_that_must_read_it(objects, store, watches) -> None:
    picky, plain = (
        Reader(watches.enter_context(objects.watch(POD, initial=False, **each)))
        for each in (_selectors("a"), {})
    )
    await _settle()
    await store.txn(Txn(success=[Put(POD.key("default", "bad").encode(), b"\xff")]))
    await _settle()
    await objects.create(pod("good"))
    await _settle()
    assert isinstance(picky.task.exception(), InternalError)
    assert [event.revision for event in plain.events] == [store.revision - 1, store.revision]


async def test_a_turn_of_the_loop_serves_only_some_watchers(objects: ObjectStore, watches) -> None:
    await objects.create(pod("old"))
    turn, served = 0, Counter()

    async def read(watch) -> None:
        async for _ in watch:
            served[turn] += 1

    tasks = [asyncio.create_task(read(watches.enter_context(objects.watch(POD)))) for _ in range(300)]
    for round_ in (1, 2):
        while served.total() < 300 * round_:
            turn += 1
            await asyncio.sleep(0)
        await _settle()
        await objects.create(pod(f"new{round_}"))
    assert max(served.values()) <= 64
    assert not any(task.done() for task in tasks)
