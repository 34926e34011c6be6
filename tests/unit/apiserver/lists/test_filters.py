"""Selected lists of many objects: they agree with the selectors, and decode and read almost nothing."""

import pytest

from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject, encode_for_storage
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import POD
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import core
from orchestra.store.mvcc.model import Put, Range, RangeResult
from tests.memory_store import MemoryStore


def pod(number: int) -> core.Pod:
    made = core.Pod(metadata={"namespace": "default", "name": f"p{number:05}"})
    made.metadata.labels.update({"app": f"a{number % 7}"} | ({} if number % 400 else {"rare": "Running"}))
    made.metadata.annotations["note"] = "Pending"
    made.spec.hostNetwork = number % 3 == 0
    if number % 900:
        made.spec.nodeName, made.status.phase = f"n{number % 50}", "Running"
    return made


PODS = [pod(number) for number in range(2000)]


class CountingStore(GuardedStore):
    reads = 0

    async def range(self, request: Range) -> RangeResult:
        self.reads += 1
        return await super().range(request)


async def filled() -> CountingStore:
    store = CountingStore(MemoryStore())
    puts = [Put(POD.key("default", each.metadata.name).encode(), encode_for_storage(each)) for each in PODS]
    for first in range(0, len(puts), 100):
        await store.commit((), puts[first : first + 100])
    return store


@pytest.mark.parametrize(
    ("labels", "fields"),
    [
        ("app=a3", ""),
        ("app in (a1,a2),!rare", ""),
        ("rare", "spec.hostNetwork=false"),
        ("", "status.phase!=Running"),
        ("", "status.phase=Pending"),
        ("", "spec.nodeName="),
        ("app!=a0", "spec.nodeName=n7"),
    ],
)
async def test_pages_have_what_the_selectors_match(labels: str, fields: str) -> None:
    store, decoder = await filled(), ObjectDecoder()
    wanted = Filter(POD, "", parse_label_selector(labels), parse_field_selector(fields))
    lister, keys, token = ObjectLister(store, decoder), [], ""
    while True:
        page = await lister.page(wanted, 200, token)
        keys += [kv.key.rpartition(b"/")[2].decode() for kv in page.kvs]
        if not (token := page.continue_):
            break
    assert keys == [each.metadata.name for each in PODS if wanted.matches(each)]
    assert decoder.decode_count < 50
    # The first list of a node's pods also counts all pods, and has them indexed.
    assert store.reads <= 2 * (1 + len(keys) // 200 + fields.endswith("=n7"))


async def test_a_damaged_object_is_named() -> None:
    store = await filled()
    await store.commit((), [Put(POD.key("default", "p00100").encode(), b"\x0a\xff")])
    with pytest.raises(UnreadableObject, match="p00100"):
        await ObjectLister(store, ObjectDecoder()).page(Filter(POD, "", parse_label_selector("!rare")))
