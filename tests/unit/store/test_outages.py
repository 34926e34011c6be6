"""Objects, informers and events while the store is unavailable or slow, and after that."""

import asyncio
import random

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import ObjectDecoder
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.recorder import EventRecorder
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.apiserver.watches.watch_cache import BOOKMARK_EVENTS
from orchestra.base.errors import BadRequest, DeadlineExceeded, InternalError, Unavailable
from orchestra.informers import Informer, Informers
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.selectors import parse_label_selector
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.model import Put, Range, RangeResult, Txn, TxnResult
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store.samples import node, pod


class InterruptedStore(MemoryStore):
    """A MemoryStore that can be made unavailable or slow."""

    def __init__(self) -> None:
        super().__init__(clock=ManualClock())
        self.refusals = 0
        self.stalled = False

    async def _interrupt(self) -> None:
        if self.stalled:
            await asyncio.Event().wait()
        if self.refusals:
            self.refusals -= 1
            raise StoreUnavailable("no leader yet")

    async def range(self, request: Range) -> RangeResult:
        await self._interrupt()
        return await super().range(request)

    async def txn(self, request: Txn) -> TxnResult:
        await self._interrupt()
        return await super().txn(request)


@pytest.fixture
def store() -> InterruptedStore:
    return InterruptedStore()


@pytest.fixture
async def objects(store: InterruptedStore) -> ObjectStore:
    objects = ObjectStore(store, clock=ManualClock(), rng=random.Random(3))
    await objects.ensure_namespaces()
    return objects


async def test_an_unavailable_store_raises_unavailable_until_it_is_back(
    store: InterruptedStore, objects: ObjectStore
) -> None:
    await objects.create(pod("a"))
    store.refusals = 1
    with pytest.raises(Unavailable, match="no leader yet") as refused:
        await objects.create(pod("b"))
    assert refused.value.retry_after_ms
    await objects.create(pod("b"))


async def test_calls_have_a_deadline(store: InterruptedStore) -> None:
    guarded = GuardedStore(store, timeout_seconds=0.01)
    store.stalled = True
    with pytest.raises(DeadlineExceeded, match="may or may not"):
        await guarded.get(b"/k")
    with pytest.raises(DeadlineExceeded):
        await guarded.commit([], [])


async def test_an_informer_resumes_when_the_store_is_back(
    store: InterruptedStore, objects: ObjectStore
) -> None:
    await objects.create(pod("a"))
    informer = Informer(objects, POD)
    store.refusals = 2
    task = asyncio.create_task(informer.run())
    async with asyncio.timeout(10):
        await informer.synced.wait()
    assert [obj.metadata.name for obj in informer.list()] == ["a"]
    task.cancel()
    await asyncio.wait([task])


async def test_a_damaged_object_stops_no_informer_and_can_be_deleted(
    objects: ObjectStore, store: InterruptedStore
) -> None:
    told = []
    await store.txn(Txn(success=[Put(b"/registry/pods/default/early", b"\xff")]))
    informers = Informers(objects, lambda error: told.append(error.name))
    pods, nodes = informers.of(POD), informers.of(NODE)
    task = asyncio.create_task(informers.run())
    try:
        async with asyncio.timeout(10):
            await informers.wait_synced()
            await objects.create(pod("bad"))
            await store.txn(Txn(success=[Put(b"/registry/pods/default/bad", b"\xff")]))
            await objects.create(pod("a"))
            await objects.create(node("n"))
            await nodes.wait_revision(store.revision)
            assert nodes.get("", "n") is not None
            with pytest.raises(InternalError, match="/registry/pods/default/bad does not hold a Pod"):
                await objects.list(POD)
            await pods.wait_revision(store.revision)
            assert pods.get("default", "bad") is not None
            for name in ("bad", "early"):
                assert (await objects.delete(POD, "default", name))[1]
            await pods.wait_revision(store.revision)
        assert [obj.metadata.name for obj in pods.list()] == ["a"]
        restarts = {status.name: status.restarts for status in informers.status()}
        assert restarts == {"informer/pods": 0, "informer/nodes": 0}
        assert told == ["early", "bad"]
    finally:
        task.cancel()
        await asyncio.wait([task])


async def test_events_are_written_when_the_store_is_back(
    store: InterruptedStore, objects: ObjectStore
) -> None:
    recorder = EventRecorder(objects, "tester")
    web = await objects.create(pod("web"))
    store.refusals = 2
    task = asyncio.create_task(recorder.run())
    recorder.record(web, "Normal", "Tested", "test")
    async with asyncio.timeout(10):
        await recorder.flushed()
    assert recorder.status().written == 1
    task.cancel()
    await asyncio.wait([task])


async def test_an_object_that_is_too_large_is_refused(objects: ObjectStore) -> None:
    large = pod("web")
    large.spec.containers[0].env.add(name="A", value="x" * (2 << 20))
    with pytest.raises(BadRequest, match="too large"):
        await objects.create(large)


async def test_a_watch_without_matches_sends_bookmarks(store: InterruptedStore, objects: ObjectStore) -> None:
    """Without bookmarks the watch would resume at a compacted revision."""
    wanted = Filter(POD, labels=parse_label_selector("none=such"))
    await objects.create(pod("web"))
    start = store.revision
    watch = ObjectWatch(GuardedStore(store), ObjectDecoder(), wanted, start)
    for number in range(BOOKMARK_EVENTS):
        await objects.mutate(
            POD, "default", "web", lambda obj, n=number: obj.metadata.labels.update(n=str(n))
        )
    async with asyncio.timeout(10):
        batch = await anext(watch)
    watch.close()
    assert (batch.revision, batch.events) == (store.revision, [])
