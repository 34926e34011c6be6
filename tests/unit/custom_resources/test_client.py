"""Custom objects in orchestra.client, and in the gRPC API as other languages use it."""

import json

import pytest
import yaml
from google.protobuf import json_format

from orchestra.base.errors import BadRequest, Conflict, Invalid, NotFound
from orchestra.objects.manifests import load_documents
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, meta
from tests.unit.custom_resources.widgets import DEFINITION, define, text, widget

WIDGETS = "widgets.example.com"


async def call(client, method, request, **fields):
    """Calls as grpcurl does: with protobuf's JSON."""
    request = json_format.ParseDict(fields, request())
    answer = await client._connection.unary(lambda end: getattr(end.objects, method), request, write=True)
    return json_format.MessageToDict(answer)


async def test_every_verb_takes_and_returns_plain_json(client):
    await define(client)
    made = await client.create(widget("a", "{size: 1, free: {big: 9007199254740993}}", "{app: x}"))
    assert made["spec"] == {"size": 1, "color": "red", "free": {"big": 9007199254740993}}
    assert json.loads(json.dumps(made)) == made == await client.get(WIDGETS, "default", "a")

    made["spec"]["size"] = 2
    updated = await client.update(made)
    assert updated["metadata"]["generation"] == 2
    with pytest.raises(Conflict):
        await client.update(made)
    status = await client.update({**updated, "status": {"size": 2}}, subresource="status")
    assert status["status"] == {"size": 2}
    patched = await client.patch(WIDGETS, "default", "a", {"spec": {"color": "green", "gone": None}}, "merge")
    assert patched["spec"]["color"] == "green"

    scale = autoscaling.Scale(metadata=meta.ObjectMeta(name="a", namespace="default"))
    scale.spec.replicas = 5
    await client.update_scale(WIDGETS, scale)
    scale = await client.get_scale(WIDGETS, "default", "a")
    assert (scale.spec.replicas, scale.status.replicas) == (5, 2)

    assert (await client.server_apply(widget("b")))["spec"]["color"] == "red"
    for selector, name in (({"labels": "app=x"}, "a"), ({"fields": "spec.color=red"}, "b")):
        assert [each["metadata"]["name"] for each in await client.list(WIDGETS, **selector)] == [name]
    deleted, is_gone = await client.delete(WIDGETS, "default", "a")
    assert (deleted["spec"]["size"], is_gone) == (5, True)
    assert await client.delete_collection(WIDGETS, "default") == 1


async def test_apply_removes_only_what_it_has_set(client):
    await define(client)
    first = widget("a", "{size: 1, baseURL: x, free: {a: null}}")
    assert [(await client.apply(first))[1] for _ in range(2)] == ["created", "unchanged"]
    assert (await client.get(WIDGETS, "default", "a"))["spec"]["free"] == {}
    await client.patch(WIDGETS, "default", "a", {"spec": {"color": "green"}}, "merge")
    applied, outcome = await client.apply(widget("a", "{size: 2}"))
    assert (applied["spec"], outcome) == ({"size": 2, "color": "green"}, "configured")


async def test_a_watch_goes_on_when_the_definition_changes(client):
    await define(client)
    await client.create(widget("a"))
    async with client.watch("widgets.v1beta1.example.com") as watch:
        first = await anext(watch)
        assert (first.type, first.obj["apiVersion"]) == ("ADDED", "example.com/v1beta1")
        await client.apply(yaml.safe_load(DEFINITION.replace("maximum: 10", "maximum: 20")))
        await client.create(widget("b", "{size: 20}"))
        await client.delete(WIDGETS, "default", "a")
        events = [await anext(watch), await anext(watch)]
    assert [(each.type, each.obj["metadata"]["name"]) for each in events] == [
        ("ADDED", "b"),
        ("DELETED", "a"),
    ]


async def test_documents_have_custom_objects_only_when_asked(client):
    data = f"{DEFINITION}---\n{text('a')}".encode()
    assert [each.message for each in load_documents(data, "f").problems] == [
        'unknown kind "Widget" (see orchestra api-resources)'
    ]
    outcomes = [(await client.apply(each.obj))[1] for each in load_documents(data, "f", custom=True).objects]
    assert outcomes == ["created", "created"]


async def test_a_definition_whose_names_are_taken_says_so(client):
    await define(client)
    rival = DEFINITION.replace("widgets", "gadgets").replace("Widget", "Gadget")
    await client.apply(yaml.safe_load(rival))
    with pytest.raises(NotFound, match=r'"gadgets.example.com" is not established: "wg" is already in use'):
        await client.create({**widget("a"), "kind": "Gadget"})


async def test_unknown_kinds(client):
    await define(client)
    with pytest.raises(NotFound, match='resource type "nothing"'):
        client.watch("nothing")
    with pytest.raises(NotFound, match=r'resource type "gadgets\.example\.com"'):
        await client.list("gadgets.example.com")
    with pytest.raises(NotFound, match=r"it is in example\.com/v1 or example\.com/v1beta1"):
        await client.create({**widget("a"), "apiVersion": "example.com/v2"})


async def test_mistakes_are_violations(client):
    await define(client)
    with pytest.raises(Invalid) as raised:
        await client.create(widget("a", "{size: 1, colour: red}"))
    assert raised.value.violations == (
        ("spec.colour", 'unknown field, did you mean "color"?', "FieldValueUnknown"),
    )
    with pytest.raises(Invalid, match="seven is unlucky"):
        await client.server_apply(widget("a", "{size: 7}"))
    await client.create(widget("a"))
    with pytest.raises(BadRequest, match="no strategic merge patch"):
        await client.patch(WIDGETS, "default", "a", {})


async def test_kinds(client):
    await define(client)
    assert [each.resource for each in await client.kinds(only_custom=True)] == [
        "widgets.v1.example.com",
        "widgets.v1beta1.example.com",
    ]
    assert next(each.number for each in await client.kinds() if each.kind == "Pod") == api.POD
    served = await client.kind("wg", with_schema=True)
    assert (served.namespaced, served.subresources) == (True, ["status", "scale"])
    assert [each.name for each in served.columns] == ["Size", "Fine Color", "Ready"]
    assert json.loads(served.schema)["description"] == "A toy."


async def test_structs_unless_they_would_lose_something(client):
    await define(client)
    sent = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}}
    made = await call(
        client, "Create", api.CreateRequest, object={"custom": {**sent, "fields": {"spec": {"size": 3}}}}
    )
    assert made["custom"]["fields"] == {"spec": {"size": 3, "color": "red"}}
    named = {"resource": "wg", "namespace": "default", "name": "a"}
    assert (await call(client, "Get", api.GetRequest, **named))["custom"][
        "json"
    ] == '{"spec":{"color":"red","size":3}}'
    for free, field in (
        ("{a: 1}", "fields"),
        ("{a: 9007199254740993}", "json"),
        ("{a: " * 40 + "1" + "}" * 40, "json"),
    ):
        await client.apply(widget("a", f"{{size: 1, free: {free}}}"))
        assert field in (await call(client, "Get", api.GetRequest, **named, as_struct=True))["custom"]
    assert "namespace" in await call(client, "Get", api.GetRequest, resource="ns", name="default")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("[]", "is not a JSON object"),
        ("{", "is not JSON"),
        ('{"metadata": {}}', "has metadata"),
        ("[" * 100_000, "nested more than"),
        ('{"a": [' + "0," * 300_000 + "0]}", "too large"),
    ],
    ids=range(5),
)
async def test_content_that_is_no_object_is_refused(client, content, said):
    await define(client)
    sent = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}, "json": content}
    with pytest.raises(BadRequest, match=said):
        await call(client, "Create", api.CreateRequest, object={"custom": sent})


async def test_apply_takes_no_key_for_a_directive(client):
    """Objects of Argo CD and Flux hold patches for others."""
    await define(client)
    await client.apply(widget("a"))
    wanted = widget("a", "{size: 1, free: {one: {$patch: delete}, all: [{$patch: replace}, {a: null}]}}")
    assert (await client.apply(wanted))[0]["spec"]["free"] == wanted["spec"]["free"]
    assert (await client.apply(wanted))[1] == "unchanged"
