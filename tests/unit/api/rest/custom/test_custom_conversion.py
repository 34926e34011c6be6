"""Conversion of custom objects by a webhook, which is a server in memory here."""

import asyncio
import json

import pytest

from orchestra.apiserver.extension_client import ExtensionResponse, FailureCause, RemoteError
from orchestra.objects.custom.conversion_review import ConversionError, ConversionReview
from tests.unit.api.rest.custom.widgets import (
    APPLY,
    MERGE,
    METADATA_LIST,
    NUMBER,
    TEXT,
    fields,
    good,
    names,
    owners,
    path,
    subresources,
    widget,
)
from tests.unit.objects.custom.samples import custom, definition, version

RENAMED = {"host": "server", "n": "count"}


def converting(storage="v1", reviews=("v1",)):
    """A kind whose fields have other names in v2."""
    config = {"service": {"namespace": "shop", "name": "converter"}}
    webhook = {"conversionReviewVersions": [*reviews], "clientConfig": config}
    second = fields(spec=fields(server=TEXT, count=NUMBER))
    return definition(
        version(
            "v1",
            fields(spec=fields(host=TEXT, n=NUMBER)),
            storage=storage == "v1",
            subresources=subresources("n"),
        ),
        version(
            "v2",
            second,
            storage=storage == "v2",
            subresources=subresources("count"),
            selectableFields=[{"jsonPath": ".spec.server"}],
        ),
        conversion={"strategy": "Webhook", "webhook": webhook},
    )


def answer_to(body):
    review = json.loads(body)
    request = review.pop("request")
    wanted = request["desiredAPIVersion"]
    renamed = RENAMED if wanted.endswith("v2") else {new: old for old, new in RENAMED.items()}
    for obj in request["objects"]:
        spec = {renamed[name]: value for name, value in obj.get("spec", {}).items()}
        obj.update(apiVersion=wanted, spec=spec, unknown=1)
    response = {
        "uid": request["uid"],
        "convertedObjects": request["objects"],
        "result": {"status": "Success"},
    }
    return review | {"response": response}


class Webhook:
    """The transport of a store, with the webhook at its other end."""

    def __init__(self):
        self.is_down = False
        # The number of objects of each call.
        self.calls = []
        # Changes an answer in place.
        self.spoil = lambda review: None

    async def send(self, server, method, target, headers, body, *, seconds, limit):
        if self.is_down:
            raise RemoteError(FailureCause.NO_ENDPOINTS, "no endpoints available")
        review = answer_to(body)
        self.calls.append(len(review["response"]["convertedObjects"]))
        self.spoil(review)
        return ExtensionResponse(200, json.dumps(review).encode())


@pytest.fixture
async def webhook(rest):
    rest.objects.kinds.add(converting())
    rest.objects.remote.transport = made = Webhook()
    await good(rest, "PATCH", path("a?fieldManager=one"), widget(spec={"host": "h", "n": 1}), APPLY)
    assert made.calls == []
    return made


@pytest.mark.parametrize("reviews", [["v1"], ["v9", "v1beta1"]])
async def test_objects_are_read_and_written_in_any_version(rest, webhook, reviews):
    rest.objects.kinds.add(converting(reviews=reviews))
    created = await good(rest, "POST", path(at="v2"), widget("b", "v2", spec={"server": "s"}))
    assert (created["spec"], "unknown" in created) == ({"server": "s"}, False)
    assert (await good(rest, "GET", path("b")))["spec"] == {"host": "s"}
    assert await good(rest, "PUT", path("b", "v2"), created) == created
    assert names(await good(rest, "GET", f"{path(at='v2')}?fieldSelector=spec.server=h")) == ["a"]


async def test_a_list_is_converted_in_batches(rest, webhook):
    resource = rest.objects.kinds.find("example.com", "v1", "widgets")
    for number in range(510):
        await rest.objects.create(custom(resource, f"n{number}", spec={"n": number}))
    listed = await good(rest, "GET", path(at="v2"))
    assert sorted(each["spec"]["count"] for each in listed["items"]) == sorted([1, *range(510)])
    assert webhook.calls == [500, 11]


async def test_a_watch_is_converted_and_ends_with_the_error_of_a_dead_webhook(rest, webhook):
    async with rest.watching(f"{path(at='v2')}?watch=1&fieldSelector=spec.server=h") as watch:
        for host in ("other", "h", "last"):
            webhook.is_down = host == "last"
            await good(rest, "PATCH", path("a"), {"spec": {"host": host}}, MERGE)
            await asyncio.sleep(1)
    assert [each["type"] for each in watch.events] == ["ADDED", "DELETED", "ADDED", "ERROR"]
    assert watch.events[2]["object"]["spec"] == {"count": 1, "server": "h"}


async def test_an_unchanged_write_moves_an_object_to_the_new_storage_version(rest, webhook):
    rest.objects.kinds.add(converting(storage="v2"))
    found = await good(rest, "GET", path("a"))
    assert (await good(rest, "PUT", path("a"), found))["metadata"]["generation"] == 1
    webhook.is_down = True
    assert (await good(rest, "GET", path("a", "v2")))["spec"] == {"count": 1, "server": "h"}


async def test_managers_of_different_versions_own_the_same_fields(rest, webhook):
    other = widget(at="v2", spec={"server": "s"})
    refused = await rest.ask("PATCH", path("a?fieldManager=two", "v2"), other, content_type=APPLY)
    assert refused.json["message"].endswith('conflict with "one": .spec.host')
    await good(rest, "PATCH", path("a/scale?fieldManager=scaler", "v2"), {"spec": {"replicas": 3}}, MERGE)
    assert owners(await good(rest, "GET", path("a")))["one"] == {"f:spec": {"f:host": {}}}
    moved = await good(rest, "PATCH", path("a?fieldManager=one", "v2"), widget(at="v2"), APPLY)
    assert moved["spec"] == {"count": 3}
    found = await good(rest, "PATCH", path("a?fieldManager=editor"), {"spec": {"n": 4}}, MERGE)
    assert owners(found) == {"editor": {"f:spec": {"f:n": {}}}}


async def test_a_dead_webhook_is_named_and_holds_up_only_conversions(rest, webhook):
    rest.objects.kinds.add(defined := converting(storage="v2"))
    webhook.is_down = True
    failed = await rest.ask("GET", path(at="v2"))
    assert failed.status == 500
    for words in (
        "no endpoints available",
        "Service shop/converter",
        "patch crd widgets.example.com",
    ):
        assert words in failed.json["message"]
    assert names(await good(rest, "GET", path(at="v2"), accept=METADATA_LIST)) == ["a"]
    await rest.objects.mutate(defined.kind, "default", "a", lambda obj: obj.metadata.labels.update(a="b"))
    assert (await good(rest, "GET", path("a")))["metadata"]["labels"] == {"a": "b"}
    await good(rest, "DELETE", path("a", "v2"))


def first(review):
    return review["response"]["convertedObjects"][0]


async def test_a_conversion_changes_only_labels_and_annotations_of_the_metadata(rest, webhook):
    webhook.spoil = lambda review: first(review)["metadata"].update(labels={"a": "b"}, finalizers=["a/b"])
    metadata = (await good(rest, "GET", path("a", "v2")))["metadata"]
    assert (metadata["labels"], "finalizers" in metadata) == ({"a": "b"}, False)


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda review: review.pop("kind"), "expected webhook response of apiextensions.k8s.io/v1"),
        (lambda review: review.pop("response"), "no response provided"),
        (lambda review: review["response"].update(uid="x"), "expected response.uid="),
        (lambda review: review["response"].update(result={"message": "no way"}), "failed: no way"),
        (lambda review: review["response"].update(convertedObjects=[]), "returned 0 objects, expected 1"),
        (lambda review: first(review).update(apiVersion="example.com/v1"), "invalid groupVersion"),
        (lambda review: first(review)["metadata"].update(name="x"), "must have the same name: a != x"),
        (lambda review: first(review)["metadata"].update(labels={"a": "b c"}), "invalid metadata"),
        (lambda review: first(review).update(x=json.loads("[" * 99 + "]" * 99)), "nested more than 64"),
        (lambda review: first(review).update(x=float("nan")), "cannot be written as JSON"),
    ],
)
async def test_a_wrong_answer_is_refused(rest, webhook, spoil, words):
    webhook.spoil = spoil
    answer = await rest.ask("GET", path("a", "v2"))
    assert answer.status == 500
    assert answer.json["message"].startswith("conversion webhook for example.com/v1, Kind=Widget ")
    assert words in answer.json["message"]


def test_no_value_in_an_answer_breaks_its_reader():
    review = ConversionReview(
        ["v1"], "1", [custom(converting().storage, "a", spec={"n": 1})], "example.com/v2"
    )
    answer = answer_to(review.request())
    first(answer)["metadata"] |= {"labels": {"a": "b"}, "annotations": {"a": "b"}}
    holders, refused = [answer], 0
    for holder in holders:
        for key, value in list(holder.items() if isinstance(holder, dict) else enumerate(holder)):
            holders += [value] * isinstance(value, dict | list)
            for odd in (None, 1, "\ud800", [], [[]], {}, {"\ud800": {}}, True):
                holder[key] = odd
                try:
                    review.converted(json.dumps(answer).encode())
                except ConversionError:
                    refused += 1
            holder[key] = value
    assert refused > 50
    for text in (b"", b"\xff", b"[" * 100_000, b"[]" * 600_000):
        with pytest.raises(ConversionError):
            review.converted(text)


@pytest.mark.parametrize("name", ["a", ""])
async def test_a_delete_that_has_taken_effect_succeeds_although_the_webhook_is_dead(rest, webhook, name):
    await good(rest, "PATCH", path("a"), {"metadata": {"finalizers": ["example.com/keep"]}}, MERGE)
    webhook.is_down = True
    answer = await good(rest, "DELETE", path(name, "v2"))
    [shown] = answer.get("items", [answer])
    assert (shown["apiVersion"], shown["metadata"]["name"], "spec" in shown) == ("example.com/v2", "a", False)
    assert "deletionTimestamp" in (await good(rest, "GET", path("a")))["metadata"]


async def test_a_write_whose_answer_cannot_be_converted_has_no_effect(rest, webhook):
    def die_after_this_call(review):
        webhook.is_down = True

    webhook.spoil = die_after_this_call
    failed = await rest.ask("POST", path(at="v2"), widget("b", "v2", spec={"server": "s"}))
    assert (failed.status, webhook.calls) == (500, [1])
    assert names(await good(rest, "GET", path())) == ["a"]
