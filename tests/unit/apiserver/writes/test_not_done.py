"""Failed writes: `not_done` is set only if the write certainly had no effect and may be retried."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Unavailable
from orchestra.objects.kinds import POD
from orchestra.pb import core, meta
from orchestra.store.kv.contract import NotProposed, StoreUnavailable
from orchestra.store.mvcc.model import Range, RangeResult, Txn, TxnResult
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore


class Failing(MemoryStore):
    """A MemoryStore whose reads fail, and whose writes fail after `writes_left` more."""

    reads: StoreUnavailable | None = None
    writes: StoreUnavailable | None = None
    writes_left = 0

    async def range(self, request: Range) -> RangeResult:
        if self.reads is not None:
            raise self.reads
        return await super().range(request)

    async def txn(self, request: Txn) -> TxnResult:
        if self.writes is not None:
            self.writes_left -= 1
            if self.writes_left < 0:
                raise self.writes
        return await super().txn(request)


def pod(name: str) -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default"))
    made.spec.containers.add(name="main", command=["true"])
    return made


async def objects_of(store: Failing) -> ObjectStore:
    objects = ObjectStore(store, clock=ManualClock())
    await objects.ensure_namespaces()
    for name in ("a", "b"):
        await objects.create(pod(name))
    return objects


@pytest.mark.parametrize(
    ("failure", "not_done"), [(NotProposed("no leader"), True), (StoreUnavailable("who knows"), False)]
)
async def test_a_failed_write_tells_whether_it_had_no_effect(
    failure: StoreUnavailable, not_done: bool
) -> None:
    store = Failing()
    objects = await objects_of(store)
    store.writes = failure
    with pytest.raises(Unavailable) as caught:
        await objects.create(pod("c"))
    assert caught.value.not_done is not_done


async def test_a_write_that_fails_at_its_read_had_no_effect() -> None:
    store = Failing()
    objects = await objects_of(store)
    store.reads = StoreUnavailable("no leader")
    with pytest.raises(Unavailable) as caught:
        await objects.mutate(POD, "default", "a", lambda pod: None)
    assert caught.value.not_done


async def test_a_delete_collection_that_fails_may_have_had_an_effect() -> None:
    store = Failing()
    objects = await objects_of(store)
    store.writes, store.writes_left = NotProposed("no leader"), 1
    with pytest.raises(Unavailable) as caught:
        await objects.delete_collection(POD, "default")
    assert not caught.value.not_done
