"""Concurrent patches of one object: they share a commit, and each is as right as if it had been alone."""

import asyncio
import json
from collections.abc import Awaitable
from typing import Any

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Conflict, Unavailable
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import core, meta
from orchestra.store.kv.contract import NotProposed
from orchestra.store.mvcc.model import Txn, TxnResult
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore

COMMIT_SECONDS = 1.0


class Slow(MemoryStore):
    """A MemoryStore whose commits take a while. It refuses the next `refusals` of them."""

    refusals = 0
    commits = 0

    async def txn(self, request: Txn) -> TxnResult:
        self.commits += 1
        is_refused, self.refusals = self.refusals > 0, max(self.refusals - 1, 0)
        # Timers of one moment fire in any order, and a log keeps it.
        await asyncio.sleep(COMMIT_SECONDS + self.commits * 1e-6)
        if is_refused:
            raise NotProposed("no leader")
        return await super().txn(request)


async def with_ledger() -> tuple[Slow, ObjectStore]:
    store = Slow()
    objects = ObjectStore(store, clock=ManualClock())
    await objects.ensure_namespaces()
    await objects.create(core.ConfigMap(metadata=meta.ObjectMeta(name="ledger", namespace="default")))
    store.commits = 0
    return store, objects


def patch(objects: ObjectStore, **body: Any) -> Awaitable[Any]:
    return objects.patch(CONFIG_MAP, "default", "ledger", "merge", json.dumps(body).encode())


async def stored(objects: ObjectStore) -> dict[str, str]:
    return dict((await objects.get(CONFIG_MAP, "default", "ledger")).data)


async def test_no_patch_needs_a_second_attempt_and_each_has_a_revision_of_its_own() -> None:
    store, objects = await with_ledger()
    before = store.revision
    answers = await asyncio.gather(*(patch(objects, data={f"k{at}": ""}) for at in range(20)))
    assert store.commits == 20
    assert [int(each.metadata.resourceVersion) - before for each in answers] == list(range(1, 21))
    assert [len(each.data) for each in answers] == list(range(1, 21))


@pytest.mark.parametrize("second", [{"b": ""}, {"a": ""}])
async def test_nothing_rests_on_a_write_that_has_failed(second: dict[str, str]) -> None:
    store, objects = await with_ledger()
    store.refusals = 1
    failed, answer = await asyncio.gather(
        patch(objects, data={"a": ""}), patch(objects, data=second), return_exceptions=True
    )
    assert isinstance(failed, Unavailable)
    assert isinstance(answer, core.ConfigMap)
    assert dict(answer.data) == await stored(objects) == second


async def test_patches_at_two_masters_are_all_kept() -> None:
    store, objects = await with_ledger()
    masters = objects, ObjectStore(store, clock=ManualClock())
    await asyncio.gather(*(patch(masters[at % 2], data={f"k{at}": ""}) for at in range(10)))
    assert len(await stored(objects)) == 10


async def test_a_resource_version_is_compared_with_the_stored_one() -> None:
    store, objects = await with_ledger()
    known = {"resourceVersion": str(store.revision)}
    _, late = await asyncio.gather(
        *(patch(objects, metadata=known, data={key: ""}) for key in "ab"), return_exceptions=True
    )
    assert isinstance(late, Conflict)
    assert await stored(objects) == {"a": ""}
