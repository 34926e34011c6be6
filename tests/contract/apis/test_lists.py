"""Through every API, lists follow their selectors and come in pages, whose tokens expire."""

import asyncio
import base64
import json

import pytest

from orchestra.apiserver.lists.lister import CHUNK_KEYS
from orchestra.base.errors import (
    BadRequest,
    Expired,
)
from orchestra.objects.kinds import POD, Kind
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.steps import (
    EVERY_KIND_ON_TWO_APIS,
    NOT_OVER_REST,
    names,
    place,
)
from tests.memory_store import MemoryStore
from tests.unit.store.samples import namespace, pod, sample


async def _fill(api: ObjectApi, count: int) -> None:
    await asyncio.gather(*(api.create(pod(f"p{number:04}", odd=str(number % 2))) for number in range(count)))


@EVERY_KIND_ON_TWO_APIS
async def test_list_with_and_without_selectors(api: ObjectApi, kind: Kind) -> None:
    for name, tier in (("a", "front"), ("b", "back"), ("c", "front")):
        await api.create(sample(kind, name, tier=tier))
    everything = await api.list(kind, place(kind), labels="tier")
    assert names(everything) == ["a", "b", "c"]
    front = await api.list(kind, labels="tier=front")
    assert names(front) == ["a", "c"]
    named = await api.list(kind, place(kind), fields="metadata.name=b")
    assert names(named) == ["b"]
    both = await api.list(kind, labels="tier=front", fields="metadata.name!=a")
    assert names(both) == ["c"]
    assert everything.items == [await api.get(kind, place(kind), name) for name in "abc"]
    assert names(await api.list(kind, labels="tier,tier!=front,tier!=back")) == []
    with pytest.raises(BadRequest, match="nonsense"):
        await api.list(kind, fields="spec.nonsense=1")


async def test_a_malformed_selector_is_refused(api: ObjectApi) -> None:
    with pytest.raises(BadRequest):
        await api.list(POD, labels="a in (")


async def test_namespaces_do_not_mix(api: ObjectApi) -> None:
    await api.create(namespace("shop"))
    await api.create(namespace("shop-2"))
    for each in ("default", "shop", "shop-2"):
        await api.create(pod("web", each))
    assert [obj.metadata.namespace for obj in (await api.list(POD, "shop")).items] == ["shop"]
    assert len((await api.list(POD)).items) == 3
    named = "metadata.name=web"
    assert len((await api.list(POD, fields=named)).items) == 3
    placed = "metadata.name=web,metadata.namespace=shop-2"
    assert [obj.metadata.namespace for obj in (await api.list(POD, fields=placed)).items] == ["shop-2"]


async def test_all_pages_show_one_revision(api: ObjectApi) -> None:
    await _fill(api, 10)
    first = await api.list(POD, "default", limit=4)
    assert (len(first.items), first.remaining) == (4, 6)
    await api.create(pod("p0004a"))
    assert len(await api.list(POD, "default")) == 11
    await api.delete(POD, "default", "p0009")
    second = await api.list(POD, "default", limit=4, continue_=first.continue_)
    third = await api.list(POD, "default", limit=4, continue_=second.continue_)
    assert names([*first, *second, *third]) == [f"p{number:04}" for number in range(10)]
    assert first.revision == second.revision == third.revision
    assert (third.continue_, third.remaining) == ("", None)


async def test_a_full_last_page_has_no_token(api: ObjectApi) -> None:
    await _fill(api, 4)
    assert (await api.list(POD, limit=4)).continue_ == ""


async def test_pages_through_a_selector_are_full(api: ObjectApi) -> None:
    await _fill(api, 10)
    first = await api.list(POD, labels="odd=1", limit=3)
    assert names(first) == ["p0001", "p0003", "p0005"]
    assert first.remaining is None
    second = await api.list(POD, labels="odd=1", limit=3, continue_=first.continue_)
    assert names(second) == ["p0007", "p0009"]


async def test_lists_longer_than_a_chunk(api: ObjectApi) -> None:
    count = CHUNK_KEYS * 2 + 7
    await _fill(api, count)
    assert len(await api.list(POD)) == count
    assert len(await api.list(POD, labels="odd=1")) == count // 2
    page = await api.list(POD, limit=count - 1)
    assert (len(page), page.remaining) == (count - 1, 1)


def _token(**fields: object) -> str:
    return base64.urlsafe_b64encode(json.dumps(fields).encode()).decode()


@pytest.mark.parametrize(
    "token",
    [
        "nonsense",
        "!!!",
        "é",
        _token(),
        _token(v="orchestra/v1", rv="1", of="/registry/pods/", start="x"),
        _token(v="orchestra/v1", rv=0, of="/registry/pods/", start="x"),
        _token(v="orchestra/v1", rv=1, of="/registry/pods/", start=""),
        _token(v="orchestra/v1", rv=1, of="/registry/pods/", start="\ud800"),
        _token(v="orchestra/v1", rv=1, of="/registry/pods/", start=1),
        _token(v="orchestra/v1", rv=1, of="/registry/nodes/", start="x"),
        _token(v="orchestra/v1", rv=10**9, of="/registry/pods/", start="x"),
        _token(v="other", rv=1, of="/registry/pods/", start="x"),
        pytest.param(base64.urlsafe_b64encode(b"[" * 100_000).decode(), id="deeply nested"),
    ],
)
async def test_an_invalid_continue_token_is_refused(api: ObjectApi, token: str) -> None:
    with pytest.raises(BadRequest):
        await api.list(POD, continue_=token)


@NOT_OVER_REST
async def test_a_negative_limit_is_refused(api: ObjectApi) -> None:
    with pytest.raises(BadRequest, match="limit"):
        await api.list(POD, limit=-1)


async def test_a_continue_token_expires_with_its_revision(api: ObjectApi, store: MemoryStore) -> None:
    await _fill(api, 4)
    page = await api.list(POD, limit=2)
    await api.create(pod("more"))
    await store.compact(store.revision)
    with pytest.raises(Expired, match="start a new list without the continue parameter"):
        await api.list(POD, limit=2, continue_=page.continue_)
