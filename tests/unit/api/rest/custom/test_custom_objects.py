"""The verbs of custom objects. The expected answers are those of Kubernetes 1.34."""

import asyncio
import gc
import json
import weakref

import pytest

from orchestra.security.access.calls import CALLER, Caller
from tests.unit.api.rest.custom.widgets import (
    APPLY,
    MERGE,
    NUMBER,
    TABLE,
    TEXT,
    good,
    names,
    path,
    widget,
    widgets,
)
from tests.unit.objects.custom.samples import definition

PROTOBUF = "application/vnd.kubernetes.protobuf"


@pytest.fixture
async def rest(rest):
    rest.objects.kinds.add(widgets())
    return rest


class Listener(Caller):
    """Becomes the caller of the current task, and keeps its warnings."""

    def __init__(self):
        self.warnings = []
        CALLER.set(self)

    def warn(self, text):
        self.warnings.append(text)


async def test_a_create_prunes_defaults_and_names_what_it_drops(rest):
    sent = widget(spec={"color": "red", "env": None, "nope": 1}, status={"phase": "x"}, other=1)
    caller = Listener()
    sent["metadata"] |= {"junk": 1, "finalizers": ["plain"]}
    answer = await rest.ask(
        "POST", path(), json.dumps(sent).replace('"color"', '"color": "", "color"').encode()
    )
    assert (answer.json["spec"], answer.json["status"]) == ({"color": "red", "size": 1}, {"seen": -1})
    assert "other" not in answer.json
    assert [each.partition(": ")[0] for each in caller.warnings] == [
        'duplicate field "spec.color"',
        *(f'unknown field "{each}"' for each in ("metadata.junk", "other", "spec.nope")),
        "metadata.finalizers",
    ]
    assert await good(rest, "GET", path("a")) == answer.json


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        ("9223372036854775807", "9223372036854775807"),
        ("0.30000000000000004", "0.30000000000000004"),
        ("1.0", "1"),
        ("1e20", "100000000000000000000"),
        ("12345678901234567890123", "1.2345678901234568e+22"),
        ('"1.0,\\ud800"', '"1.0,\ufffd"'),
    ],
)
async def test_values_are_stored_as_go_stores_them(rest, sent, stored):
    body = json.dumps(widget(spec={"free": {"x": 7}})).replace("7", sent).encode()
    assert f'"free":{{"x":{stored}}}'.encode() in (await rest.ask("POST", path(), body)).body


def nested(levels):
    return json.loads('{"a":' * levels + "1" + "}" * levels)


DEEPER = [{"op": "add", "path": "/spec/free", "value": nested(40)}]
DEEPER += [{"op": "copy", "from": "/spec/free", "path": "/spec/free" + "/a" * 40}]
REPEATED = b'{"apiVersion": "example.com/v1", "kind": "Widget",\n"spec": {},\n"spec": {}}'


@pytest.mark.parametrize(
    ("method", "target", "body", "media", "code", "words"),
    [
        ("POST", "?fieldValidation=Strict", widget("b", spec={"x": 1}), "", 400, 'unknown field "spec.x"'),
        ("POST", "", {"metadata": {"name": "b"}}, "", 400, "Object 'Kind' is missing"),
        ("POST", "", widget("b", kind="Gadget"), "", 422, 'kind: Invalid value: "Gadget": must be Widget'),
        ("POST", "", widget("b", "v1beta1"), "", 400, "does not match the expected API version"),
        ("POST", "", widget("B"), "", 422, "metadata.name: Invalid value"),
        ("POST", "", widget("b", spec={"ports": [3], "env": [1], "tags": {}}), "", 422, "must be of type array"),
        ("POST", "", widget("b", spec={"free": nested(70)}), "", 400, "nested more than 64 levels"),
        ("POST", "", widget("b", spec={"free": {"a": [0] * 250_000}}), "", 413, "more than 250000 values"),
        ("POST", "", widget("b", spec={"color": "x" * 1_600_000}), "", 413, "too large to be stored"),
        ("POST", "", json.dumps(widget("b", x=7)).replace("7", "1e999").encode(), "", 400, "as JSON"),
        ("POST", "", b"k8s\0", PROTOBUF, 415, "application/json, application/yaml"),
        ("PUT", "/a", widget(), "", 422, "must be specified for an update"),
        ("PATCH", "/a", {}, "application/strategic-merge-patch+json", 415, MERGE),
        ("PATCH", "/a", DEEPER, "application/json-patch+json", 400, "nested more than 64 levels"),
        ("PATCH", "/a", {"kind": "X"}, MERGE, 422, "must be Widget"),
        ("PATCH", "/a?fieldValidation=Strict", {"x": 1}, MERGE, 422, 'unknown field "x"'),
        ("PATCH", "/a?fieldManager=m", widget(spec={"x": 1}), APPLY, 400, ".spec.x: field not declared"),
        ("PATCH", "/a?fieldManager=m", widget(spec={"color": None}), APPLY, 422, 'of type string: "null"'),
        ("PATCH", "/a?fieldManager=m&fieldValidation=Strict", REPEATED, APPLY, 400, 'line 3: key "spec" already'),
        ("GET", "/a/scale", b"", "", 500, 'field ".spec.replicas" does not exist'),
        ("PATCH", "/a/scale", {}, MERGE, 400, "cannot be empty"),
        ("PATCH", "/a/scale", {"spec": {"replicas": -3}}, MERGE, 422, "should be a non-negative integer"),
        ("GET", "?fieldSelector=spec.replicas=1", b"", "", 400, "field label not supported: spec.replicas"),
    ],
    ids=lambda value: f"{value!s:.20}",
)  # fmt: skip
async def test_mistakes_are_refused(rest, method, target, body, media, code, words):
    await good(rest, "POST", path(), widget(spec={}))
    answer = await rest.ask(method, path() + target, body, content_type=media)
    assert answer.status == code
    assert words in answer.json["message"]


async def test_only_metadata_is_sent_as_protobuf(rest):
    await good(rest, "POST", path(), widget())
    assert (await rest.ask("GET", path("a"), accept=PROTOBUF)).status == 406
    assert (await good(rest, "GET", path(), accept=f"{PROTOBUF}, application/json"))["items"][0][
        "kind"
    ] == "Widget"
    partial = await rest.ask(
        "GET", path("a"), accept=f"{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    )
    assert partial.body.startswith(b"k8s\0")


async def test_the_status_and_the_rest_are_written_apart(rest):
    await good(rest, "POST", path(), widget(spec={"color": "red"}))
    both = {"metadata": {"labels": {"a": "b"}}, "spec": {"color": "blue"}, "status": {"phase": "up"}}
    found = await good(rest, "PATCH", path("a/status"), both, MERGE)
    assert (found["spec"]["color"], found["status"]["phase"], found["metadata"]["generation"]) == (
        "red",
        "up",
        1,
    )
    assert "labels" not in found["metadata"]
    found = await good(rest, "PATCH", path("a"), both | {"status": None}, MERGE)
    assert (found["spec"]["color"], found["status"]["phase"], found["metadata"]["generation"]) == (
        "blue",
        "up",
        2,
    )
    revision = rest.objects.store.revision
    assert (
        await good(rest, "PUT", path("a"), found) == await good(rest, "PUT", path("a/status"), found) == found
    )
    assert rest.objects.store.revision == revision


async def test_a_kind_with_a_built_in_name_has_none_of_its_rules(rest):
    rest.objects.kinds.add(definition(kind="Service", scope="Cluster"))
    services = "/apis/example.com/v1/services"
    await good(rest, "POST", services, widget(kind="Service", status={"a": 1}, spec={"clusterIP": 1}))
    found = await good(rest, "PATCH", f"{services}/a", {"status": {"a": 2}}, MERGE)
    assert (found["status"], found["metadata"]["generation"]) == ({"a": 2}, 2)
    assert (await rest.ask("GET", f"{services}/a/status")).status == 404
    assert (await good(rest, "DELETE", f"{services}/a"))["kind"] == "Status"


async def test_a_scale_has_the_three_paths(rest):
    await good(rest, "POST", path(), widget())
    await good(rest, "PATCH", path("a/status"), {"status": {"replicas": 2, "selector": "a=b"}}, MERGE)
    scale = await good(rest, "PATCH", path("a/scale"), {"spec": {"replicas": 3}}, MERGE)
    assert (scale["spec"], scale["status"]) == ({"replicas": 3}, {"replicas": 2, "selector": "a=b"})
    await good(rest, "PUT", path("a/scale"), scale | {"spec": {}})
    assert (await rest.ask("PUT", path("a/scale"), scale)).status == 409
    assert (await good(rest, "GET", path("a")))["spec"] == {"replicas": 0, "size": 1}


@pytest.mark.parametrize(
    ("type_", "json_path", "cell"),
    [
        ("integer", ".spec.size", 1),
        ("integer", ".spec.free.x", 1234567),
        ("string", ".spec.free.x", "1.2345675e+06"),
        ("string", ".spec.ports[?(@.port==81)].name", "b"),
        ("string", ".spec.ports[*].port", "80"),
        ("string", ".spec.env", '{"a":"b"}'),
        ("string", ".metadata.namespace", "default"),
        ("string", ".metadata.managedFields[0].operation", "Update"),
        ("date", ".metadata.creationTimestamp", "0s"),
        ("date", ".spec.env.a", "<invalid>"),
        ("boolean", ".spec.size", None),
        ("string", ".spec.absent", None),
        ("string", ".spec[", None),
        ("string", "..*" * 30 + ".x", None),
    ],
)
async def test_columns_have_their_types(rest, type_, json_path, cell):
    rest.objects.kinds.add(widgets([(type_, json_path)]))
    free = {"x": 1234567.5, "deep": nested(60)}
    spec = {"free": free, "ports": [{"port": 80}, {"port": 81, "name": "b"}], "env": {"a": "b"}}
    await good(rest, "POST", path(), widget(spec=spec))
    assert (await good(rest, "GET", path(), accept=TABLE))["rows"][0]["cells"] == ["a", cell]


async def test_selectable_fields_choose_pages_and_deletions(rest):
    for number in range(6):
        await good(rest, "POST", path(), widget(f"n{number}", spec={"size": 0} if number % 2 else {}))
    chosen = f"{path()}?fieldSelector=spec.size=1,spec.color=,metadata.name!=n9"
    first = await good(rest, "GET", f"{chosen}&limit=2")
    last = await good(rest, "GET", f"{chosen}&limit=2&continue={first['metadata']['continue']}")
    assert (names(first), names(last)) == (["n0", "n2"], ["n4"])
    assert names(await good(rest, "DELETE", chosen)) == ["n0", "n2", "n4"]
    assert names(await good(rest, "GET", path())) == ["n1", "n3", "n5"]
    assert (await rest.ask("GET", f"{path(at='v1beta1')}?fieldSelector=spec.color=a")).status == 400


async def test_an_object_enters_and_leaves_a_watch_by_a_selectable_field(rest):
    await good(rest, "POST", path(), widget())
    async with rest.watching(f"{path()}?watch=1&fieldSelector=spec.color=red") as watch:
        for spec in ({"color": "red"}, {"size": 2}, {"color": "blue"}, {"size": 3}):
            await good(rest, "PATCH", path("a"), {"spec": spec}, MERGE)
        await asyncio.sleep(1)
    told = [(each["type"], *each["object"]["spec"].values()) for each in watch.events]
    assert told == [("ADDED", "red", 1), ("MODIFIED", "red", 2), ("DELETED", "red", 2)]


async def test_another_version_is_pruned_by_its_schema_and_warns(rest):
    await good(rest, "POST", path(), widget(spec={"color": "red"}))
    caller = Listener()
    answer = await rest.ask("GET", path(at="v1beta1"))
    [item] = answer.json["items"]
    assert (item["apiVersion"], item["spec"]) == ("example.com/v1beta1", {"color": "red"})
    assert caller.warnings == ["example.com/v1beta1 Widget is deprecated; use example.com/v1 Widget"]


async def test_a_new_schema_ends_watches_and_shows_in_stored_objects(rest):
    await good(rest, "POST", path(), widget(spec={"color": "red"}))
    async with rest.watching(f"{path()}?watch=1") as old:
        rest.objects.kinds.add(widgets(new={**NUMBER, "default": 7}, color={**TEXT, "maxLength": 1}))
        await asyncio.sleep(2)
        assert [old.pieces.get_nowait() for _ in range(old.pieces.qsize())][-1] is None
    async with rest.watching(f"{path()}?watch=1") as new:
        found = await good(rest, "GET", path("a"))
    assert found["spec"] == new.events[0]["object"]["spec"] == {"color": "red", "new": 7, "size": 1}
    assert (await good(rest, "PUT", path("a"), found))["metadata"]["generation"] == 1
    rest.objects.kinds.add(widgets(new={**NUMBER, "default": 8}))
    assert (await good(rest, "GET", path("a")))["spec"]["new"] == 7


async def test_nothing_keeps_a_definition_that_is_gone(rest):
    await good(rest, "POST", path(), widget(spec={}))
    await good(rest, "PATCH", path("a?fieldManager=m"), widget(spec={"tags": ["a"]}), APPLY)
    async with rest.watching(f"{path(at='v1beta1')}?watch=1", accept=TABLE):
        kind = rest.objects.kinds.find("example.com", "v1", "widgets").stored
    gone = weakref.ref(rest.objects.kinds.definition(kind))
    rest.objects.kinds.remove(kind)
    await asyncio.sleep(100)
    gc.collect()
    assert gone() is None
