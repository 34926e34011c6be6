"""Lists at a revision, continue tokens that expire, and selectors that spare decoding."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.lists.continue_tokens import TOKEN_SECONDS
from orchestra.base.errors import BadRequest, DeadlineExceeded, Expired
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import DEPLOYMENT, EVENT, JOB, NODE, POD
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectable_fields import check_selectable
from orchestra.objects.selectors import parse_label_selector
from orchestra.pb import batch, core
from tests.unit.store.samples import pod


def _names(page) -> str:
    return "".join(core.Pod.FromString(item).metadata.name for item in page.items)


async def _fill(objects: ObjectStore, names: str) -> None:
    for name in names:
        await objects.create(pod(name, app=f"app-{name}"))


async def test_a_list_is_of_a_revision_or_not_older(objects: ObjectStore, store) -> None:
    await _fill(objects, "ab")
    then = store.revision
    await _fill(objects, "c")
    exact = await objects.list_encoded(POD, revision=then, exact=True)
    newer = await objects.list_encoded(POD, revision=then)
    assert (_names(exact), exact.revision, _names(newer), newer.revision) == ("ab", then, "abc", then + 1)
    await store.compact(then + 1)
    assert _names(await objects.list_encoded(POD, revision=then)) == "abc"
    with pytest.raises(Expired, match="for the provided list is too old"):
        await objects.list_encoded(POD, revision=then, exact=True)


async def test_a_revision_in_the_future_is_awaited_briefly(objects: ObjectStore, store) -> None:
    waiting = asyncio.ensure_future(objects.list_encoded(POD, revision=store.revision + 1))
    await asyncio.sleep(1)
    await _fill(objects, "a")
    assert _names(await waiting) == "a"
    with objects.watch(POD, revision=store.revision + 1, initial=True) as watch:
        for read in (objects.list_encoded(POD, revision=store.revision + 1), anext(watch)):
            with pytest.raises(DeadlineExceeded, match="Too large resource version") as caught:
                await read
            assert [each.reason for each in caught.value.violations] == ["ResourceVersionTooLarge"]


@pytest.mark.parametrize("cause", ["compaction", "age"])
async def test_an_expired_token_names_one_that_goes_on(objects: ObjectStore, store, clock, cause) -> None:
    await _fill(objects, "abcde")
    first = await objects.list_encoded(POD, limit=2, expiring=True)
    if cause == "age":
        clock.advance(TOKEN_SECONDS + 1)
    else:
        await objects.delete(POD, "default", "a")
        await store.compact(store.revision)
    with pytest.raises(Expired) as caught:
        await objects.list_encoded(POD, limit=2, continue_=first.continue_, expiring=True)
    second = await objects.list_encoded(POD, limit=2, continue_=caught.value.continue_, expiring=True)
    await _fill(objects, "f")
    third = await objects.list_encoded(POD, limit=2, continue_=second.continue_, expiring=True)
    assert (_names(second), second.remaining, _names(third)) == ("cd", 1, "e")
    assert first.revision < second.revision == third.revision


async def test_a_token_ages_only_if_that_was_asked_for(objects: ObjectStore, clock) -> None:
    await _fill(objects, "ab")
    first = await objects.list_encoded(POD, limit=1)
    clock.advance(TOKEN_SECONDS * 10)
    assert _names(await objects.list_encoded(POD, continue_=first.continue_)) == "b"


async def test_a_selected_list_decodes_only_what_may_match(objects: ObjectStore, store, clock) -> None:
    await _fill(objects, "abcdef")
    await objects.bind("default", "c", "", "node-1")
    reader = ObjectStore(store, clock=clock)
    assert _names(await reader.list_encoded(POD, labels=parse_label_selector("app=app-b"))) == "b"
    assert _names(await reader.list_encoded(POD, fields=parse_field_selector("spec.nodeName=node-1"))) == "c"
    assert reader.decoder.decode_count == 2


@pytest.mark.parametrize(
    ("kind", "text", "obj"),
    [
        (EVENT, "source=a", core.Event(reportingComponent="a")),
        (EVENT, "source=b", core.Event(reportingComponent="a", source={"component": "b"})),
        (JOB, "status.successful=2", batch.Job(status={"succeeded": 2})),
        (POD, "spec.host=n1,status.podIPs=", core.Pod(spec={"nodeName": "n1"})),
    ],
)
def test_kubernetes_has_selectors_that_are_no_paths(kind, text, obj) -> None:
    selector = parse_field_selector(text, kind.message)
    check_selectable(Resource(kind), selector)
    assert selector.matches(obj)
    assert not selector.matches(kind.new())


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        (POD, "spec.priority=1", "field label not supported: spec.priority"),
        (NODE, "metadata.namespace=a", "field label not supported: metadata.namespace"),
        (DEPLOYMENT, "spec.replicas=1", '"spec.replicas" is not a known field selector'),
    ],
)
def test_kubernetes_refuses_other_fields(kind, text, message) -> None:
    with pytest.raises(BadRequest, match=message):
        check_selectable(Resource(kind), parse_field_selector(text))
