"""The list of one node's pods comes from an index, and equals what a look at all pods finds."""

import asyncio
import random

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import UnreadableObject
from orchestra.apiserver.lists.node_index import INLINE_BUILD_PODS_MAX, NodeIndex
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import POD
from orchestra.objects.selectors import parse_label_selector
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from tests.unit.store.samples import pod


def _on(node: str):
    return parse_field_selector(f"spec.nodeName={node}")


def _put(name: str, node: str, **labels: str) -> Put:
    made = pod(name, **labels)
    made.spec.nodeName = node
    return Put(POD.key("default", name).encode(), made.SerializeToString())


async def _churn(store, rng: random.Random, count: int) -> None:
    for _ in range(count):
        put = _put(f"p{rng.randrange(300)}", rng.choice(["", "n1", "n2", "n11"]), app=rng.choice("ab"))
        await store.txn(Txn(success=[DeleteRange(put.key) if rng.random() < 0.3 else put]))


@pytest.mark.parametrize("seed", range(8))
async def test_it_follows_changes_compactions_and_cancelled_lists(objects: ObjectStore, store, seed) -> None:
    rng = random.Random(seed)
    for _ in range(25):
        await _churn(store, rng, rng.choice([0, 1, 5, 150]))
        if rng.random() < 0.3 and store.revision > store.machine.compact_revision:
            await store.compact(store.revision)
        wanted = {"fields": _on(rng.choice(["n1", "n2", "n3"]))}
        wanted["labels"] = parse_label_selector(rng.choice(["", "app=a"]))
        lists = [asyncio.create_task(objects.list_encoded(POD, **wanted)) for _ in range(3)]
        await _churn(store, rng, rng.randrange(3))
        for _ in range(rng.randrange(4)):
            await asyncio.sleep(0)
        lists.pop(0).cancel()
        for found in await asyncio.gather(*lists):
            scanned = await objects.list_encoded(POD, revision=found.revision, exact=True, **wanted)
            assert list(found.items) == list(scanned.items)
        assert (await objects.list_encoded(POD, **wanted)).revision == store.revision


async def test_pages_of_a_node_are_of_one_revision(objects: ObjectStore, store) -> None:
    await store.txn(Txn(success=[_put(name, "n1") for name in "abc"]))
    first = await objects.list(POD, fields=_on("n1"), limit=2)
    await store.txn(Txn(success=[DeleteRange(_put("c", "").key), _put("d", "n1")]))
    rest = await objects.list(POD, fields=_on("n1"), limit=2, continue_=first.continue_)
    assert [each.metadata.name for each in (*first.items, *rest.items)] == ["a", "b", "c"]


async def test_a_damaged_pod_of_the_node_is_not_left_out_in_silence(objects: ObjectStore, store) -> None:
    whole = _put("a", "n1")
    await store.txn(Txn(success=[Put(whole.key, whole.value + b"\xff"), _put("b", "n2")]))
    assert len((await objects.list(POD, fields=_on("n2"))).items) == 1
    with pytest.raises(UnreadableObject):
        await objects.list(POD, fields=_on("n1"))


async def test_no_list_waits_while_many_pods_are_indexed(objects: ObjectStore, store) -> None:
    puts = [_put(f"p{at}", f"n{at % 100}") for at in range(INLINE_BUILD_PODS_MAX + 100)]
    for first in range(0, len(puts), 100):
        await store.txn(Txn(success=puts[first : first + 100]))
    index = NodeIndex(objects.guarded_store)
    assert await index.keys_on("n7") is None
    assert len((await objects.list(POD, fields=_on("n7"))).items) == 11
    await store.txn(Txn(success=[DeleteRange(puts[7].key)]))
    await asyncio.sleep(1)
    assert await index.keys_on("n7") == (sorted(put.key for put in puts[107::100]), store.revision)
