"""Paths, parameters and bodies get the answers that kube-apiserver gives."""

import json

import pytest
import yaml

from orchestra.api.rest.calls import BODY_BYTES_MAX
from orchestra.api.rest.formats import PROTOBUF
from orchestra.api.rest.request_info import parse_target
from orchestra.objects.query_parameters import Query
from tests.unit.api.rest.asking import Rest
from tests.unit.store.samples import deployment, pod

MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
WEB = "/apis/apps/v1/namespaces/default/deployments/web"
MERGE = {"content_type": "application/merge-patch+json"}
APPLY = {"content_type": "application/apply-patch+yaml"}
A = {"metadata": {"name": "a"}}


@pytest.mark.parametrize(
    ("method", "target", "meaning"),
    [
        ("GET", "/api/v1/pods", "list /v1  pods  "),
        ("GET", "/api/v1/pods/?watch=True", "watch /v1  pods  "),
        ("GET", "/api/v1/pods?watch=0", "list /v1  pods  "),
        ("GET", "/api/v1/watch/namespaces/a/pods/b", "watch /v1 a pods b "),
        ("GET", "/api/v1/namespaces/a", "get /v1  namespaces a "),
        ("GET", "/api/v1/namespaces/a/", "get /v1  namespaces a "),
        ("PUT", "/api/v1/namespaces/a/finalize", "update /v1  namespaces a finalize"),
        ("DELETE", "/apis/apps/v1/namespaces/a/deployments", "deletecollection apps/v1 a deployments  "),
        ("HEAD", "/apis/x.io/v2/roles/system%3Aa", "get x.io/v2  roles system:a "),
        ("POST", "/api/v1/namespaces/a/pods/b:80/proxy/c/d", "create /v1 a pods b:80 proxy"),
        ("GET", "/apis/apps/v1/", "get /    "),
        ("POST", "/version", "post /    "),
    ],
)
def test_a_path_names_its_verb_and_object(method, target, meaning):
    found = parse_target(method, target)
    named = (found.namespace, found.plural, found.name, found.subresource)
    assert f"{found.verb} {found.group}/{found.version} {' '.join(named)}" == meaning


def test_durations_are_read_as_go_writes_them():
    assert [Query(f"t={text}").seconds("t") for text in ("32s", "1m30s", "500ms", "0", "1.5h")] == [
        32,
        90,
        0.5,
        0,
        5400,
    ]


@pytest.mark.parametrize(
    ("method", "target", "body", "headers", "code", "words"),
    [
        ("GET", "/nothing", b"", {}, 404, "could not find the requested resource"),
        ("GET", "/apis/apps/v9", b"", {}, 404, "could not find"),
        ("GET", "/api/v1/things", b"", {}, 404, "could not find"),
        ("GET", "/api/v1/pods/a", b"", {}, 404, "could not find"),
        ("GET", "/api/v1/namespaces/default/nodes", b"", {}, 404, "could not find"),
        ("GET", f"{MAPS}/a/status", b"", {}, 404, "could not find"),
        ("GET", f"{MAPS}/a%2Fb", b"", {}, 400, "is not a valid name"),
        ("GET", "/api/v1/namespaces//pods", b"", {}, 400, "is not a valid name"),
        ("POST", "/api/v1/configmaps", A, {}, 405, "does not allow this method"),
        ("POST", f"{MAPS}/a", A, {}, 405, "does not allow"),
        ("PUT", MAPS, A, {}, 405, "does not allow"),
        ("DELETE", "/api/v1/namespaces", b"", {}, 405, "does not allow"),
        ("DELETE", "/api/v1/pods", b"", {}, 405, "does not allow"),
        ("POST", "/apis", b"", {}, 405, "does not allow"),
        ("GET", MAPS, b"", {"accept": "text/html"}, 406, "media types are accepted"),
        ("GET", MAPS, b"", {"accept": "application/json;as=Table;g=meta.k8s.io;v=v9"}, 406, "accepted"),
        ("GET", f"{MAPS}?limit=many", b"", {}, 400, "whole number"),
        ("GET", f"{MAPS}?timeout=soon", b"", {}, 400, "invalid timeout specified in the request URL"),
        ("GET", f"{MAPS}?labelSelector=a%20b", b"", {}, 400, ""),
        ("GET", f"{MAPS}?resourceVersionMatch=Exact", b"", {}, 422, "unless resourceVersion is provided"),
        ("GET", f"{MAPS}?resourceVersionMatch=Exact&resourceVersion=0", b"", {}, 422, "forbidden"),
        ("GET", f"{MAPS}?resourceVersion=999", b"", {}, 504, "Too large resource version"),
        ("GET", f"{MAPS}?watch=1&sendInitialEvents=true", b"", {}, 422, "requires setting resourceVersionMatch"),
        ("POST", MAPS, A, {"content_type": "text/plain"}, 415, "unknown format"),
        ("POST", MAPS, b"", {}, 400, "not JSON"),
        ("POST", MAPS, b'{"metadata": {"name": "a"', {}, 400, "not JSON"),
        ("POST", MAPS, b'{"data": {"a": NaN}}', {}, 400, "not JSON"),
        ("POST", MAPS, b"[]", {}, 400, "not an object"),
        ("POST", MAPS, b"[" * 5000 + b"]" * 5000, {}, 400, "levels deep"),
        ("POST", MAPS, b'{"a":' * 200 + b"1" + b"}" * 200, {}, 400, "levels deep"),
        ("POST", MAPS, b"a: [", {"content_type": "application/yaml"}, 400, "YAML"),
        ("POST", MAPS, b"{}", {"content_type": PROTOBUF}, 400, "begins with"),
        ("POST", MAPS, b"k8s\0\x12\x7f", {"content_type": PROTOBUF}, 400, "not valid protobuf"),
        ("POST", MAPS, b"{}", {"content_length": str(BODY_BYTES_MAX + 1)}, 413, "limit is 3145728"),
        ("POST", MAPS, {"kind": "Pod", **A}, {}, 400, "expected kind (ConfigMap)"),
        ("POST", MAPS, {"apiVersion": "v2", **A}, {}, 400, "expected API version (v1)"),
        ("POST", MAPS, {"data": {"a": 1}, **A}, {}, 400, "cannot be handled as a ConfigMap: data[a]"),
        ("POST", MAPS, {"metadata": {"name": "a", "namespace": "b"}}, {}, 400, "does not match the namespace"),
        ("POST", MAPS, {"metadata": {"name": "A"}}, {}, 422, 'ConfigMap "A" is invalid: metadata.name'),
        ("POST", "/api/v1/namespaces/none/configmaps", A, {}, 404, 'namespaces "none" not found'),
        ("POST", f"{MAPS}?dryRun=yes", A, {}, 422, "dryRun: Unsupported value"),
        ("POST", f"{MAPS}?fieldValidation=yes", A, {}, 422, "fieldValidation: Unsupported value"),
        ("POST", f"{MAPS}?fieldManager={'m' * 129}", A, {}, 422, "fieldManager: Too long"),
        ("POST", f"{MAPS}?fieldValidation=Strict", {"dta": {}, **A}, {}, 400, 'strict decoding error: unknown field "dta"'),
        ("POST", f"{MAPS}?fieldValidation=Strict", b'{"metadata":{"name":"a","name":"b"}}', {}, 400, 'duplicate field "metadata.name"'),
        ("POST", f"{MAPS}?fieldValidation=Strict", b'{"data":{},"x":1,"data":{},"y":1}', {}, 400, '"x", duplicate field "data", unknown field "y"'),
        ("PUT", f"{MAPS}/b", A, {}, 400, "does not match the name on the URL (b)"),
        ("PATCH", f"{MAPS}/a", {}, {}, 415, "application/merge-patch+json"),
        ("PATCH", f"{MAPS}/a?force=true", {}, MERGE, 422, "non-apply patch"),
        ("PATCH", f"{MAPS}/a", A, APPLY, 422, "is required for apply patch"),
        ("DELETE", f"{MAPS}/a?propagationPolicy=Soon", b"", {}, 422, "propagationPolicy: Unsupported value"),
        ("POST", f"{PODS}/a/binding", {"target": {}, **A}, {}, 422, "target.name: Required value"),
    ],
    ids=lambda value: str(value)[:60],
)  # fmt: skip
async def test_a_wrong_request_gets_a_status_that_says_why(rest, method, target, body, headers, code, words):
    revision = rest.objects.store.revision
    answer = await rest.ask(method, target, body, **headers)
    status = answer.json
    assert (answer.status, status["code"], status["kind"], status["status"]) == (
        code,
        code,
        "Status",
        "Failure",
    )
    assert words in status["message"]
    assert rest.objects.store.revision == revision


async def test_an_error_names_its_object_and_its_causes(rest):
    assert (await rest.ask("GET", WEB)).json["details"] == {
        "name": "web",
        "group": "apps",
        "kind": "deployments",
    }
    await rest.objects.create(deployment("web"))
    details = (await rest.ask("PATCH", WEB, {"spec": {"replicas": -1}}, **MERGE)).json["details"]
    assert (details["group"], details["kind"]) == ("apps", "Deployment")
    assert [(each["reason"], each["field"]) for each in details["causes"]] == [
        ("FieldValueInvalid", "spec.replicas")
    ]


@pytest.mark.parametrize(
    ("body", "media"),
    [
        (b"metadata:\n  name: a\ndata: {k: v}\n", "application/yaml"),
        (b"metadata:\n  name: a\ndata: {k: first, k: v}\n", "application/yaml"),
        (b"{metadata: {name: a}, data: {k: v}}", "application/yaml"),
        (b'\xef\xbb\xbf{"metadata":{"name":"a","creationTimestamp":null},"data":{"k":"v"}}', ""),
        (b'{"metadata":{"name":"a"},"data":{"k":"v"},"unknown":1}', "Application/JSON; charset=utf-8"),
    ],
)
async def test_a_body_is_taken_as_clients_write_it(rest, body, media):
    answer = await rest.ask("POST", MAPS, body, content_type=media)
    assert (answer.status, answer.json["kind"], answer.json["data"]) == (201, "ConfigMap", {"k": "v"})


@pytest.mark.parametrize("count", [0, 1, 300])
async def test_a_list_says_the_same_in_every_form(rest, count):
    for number in range(count):
        await rest.ask("POST", MAPS, {"metadata": {"name": f"m{number}"}, "data": {"a": 'é"\n'}})
    listed = (await rest.ask("GET", MAPS)).json
    assert (listed["kind"], len(listed["items"])) == ("ConfigMapList", count)
    pretty = (await rest.ask("GET", MAPS, user_agent="curl/8")).body
    assert pretty == json.dumps(listed, indent=2, ensure_ascii=False).encode()
    as_yaml = await rest.ask("GET", MAPS, accept="text/html, application/json;q=0.1, application/yaml")
    assert yaml.load(as_yaml.body, yaml.CSafeLoader) == listed
    partial = await rest.ask(
        "GET", MAPS, accept="application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    )
    head = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1"}
    assert partial.json["items"] == [{**head, "metadata": each["metadata"]} for each in listed["items"]]


@pytest.mark.parametrize(
    ("included", "kind"), [("", "PartialObjectMetadata"), ("Object", "Pod"), ("None", None)]
)
async def test_a_table_has_rows_with_as_much_of_the_object_as_is_asked(rest, included, kind):
    await rest.objects.create(pod("a"))
    accept = "application/json;v=v1;g=meta.k8s.io;as=Table,application/json"
    for target in (PODS, f"{PODS}/a"):
        table = (await rest.ask("GET", f"{target}?includeObject={included}", accept=accept)).json
        (row,) = table["rows"]
        assert [each["name"] for each in table["columnDefinitions"][:3]] == ["Name", "Ready", "Status"]
        assert (row["cells"][:3], row["object"] and row["object"]["kind"]) == (["a", "0/1", "Pending"], kind)
        assert table["metadata"]["resourceVersion"]


async def test_a_delete_answers_with_a_status_or_the_object_as_kubernetes_does(rest):
    uid = (await rest.ask("POST", MAPS, A)).json["metadata"]["uid"]
    refused = await rest.ask("DELETE", f"{MAPS}/a", {"preconditions": {"uid": "other"}})
    assert (refused.status, refused.json["reason"]) == (409, "Conflict")
    await rest.ask("DELETE", f"{MAPS}/a?dryRun=All", {"propagationPolicy": "Background"})
    status = (await rest.ask("DELETE", f"{MAPS}/a")).json
    assert (status["status"], status["details"]) == (
        "Success",
        {"name": "a", "kind": "configmaps", "uid": uid},
    )
    await rest.objects.create(pod("a"))
    assert (await rest.ask("DELETE", f"{PODS}/a")).json["kind"] == "Pod"


async def test_another_scheduler_binds_and_a_drain_evicts(rest):
    await rest.objects.create(pod("a"))
    binding = {**A, "target": {"name": "n1"}}
    assert (await rest.ask("POST", f"{PODS}/a/binding?dryRun=All", binding)).status == 201
    assert "nodeName" not in (await rest.ask("GET", f"{PODS}/a")).json["spec"]
    assert (await rest.ask("POST", "/api/v1/namespaces/default/bindings", binding)).status == 201
    assert (await rest.ask("POST", f"{PODS}/a/binding", binding)).status == 409
    evicted = await rest.ask(
        "POST", f"{PODS}/a/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", **A}
    )
    assert (evicted.status, evicted.json["status"]) == (201, "Success")
    found = (await rest.ask("GET", f"{PODS}/a")).json
    assert (found["spec"]["nodeName"], "deletionTimestamp" in found["metadata"]) == ("n1", True)


async def test_a_patch_of_the_scale_answers_with_the_scale(rest):
    await rest.objects.create(deployment("web"))
    scale = (await rest.ask("PATCH", f"{WEB}/scale", {"spec": {"replicas": 4}}, **MERGE)).json
    assert (scale["apiVersion"], scale["kind"], scale["spec"]) == ("autoscaling/v1", "Scale", {"replicas": 4})
    table = await rest.ask("GET", f"{WEB}/scale", accept="application/json;as=Table;g=meta.k8s.io;v=v1")
    assert table.json["rows"][0]["cells"] == ["web", 4, 0, "0s"]


async def test_both_forms_of_discovery_list_the_same_resources(rest):
    accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
    aggregated, listed = {}, {}
    for root in ("/api", "/apis"):
        answer = await rest.ask("GET", root, accept=f"{accept},application/json")
        assert answer.response_header("content-type") == accept
        for group in answer.json["items"]:
            for version in group["versions"]:
                path = "/".join(filter(None, (root, group["metadata"].get("name"), version["version"])))
                listed |= {
                    (path, each["name"]): each["verbs"]
                    for each in (await rest.ask("GET", path)).json["resources"]
                }
                for each in version["resources"]:
                    aggregated[path, each["resource"]] = each["verbs"]
                    for part in each.get("subresources", ()):
                        aggregated[path, f"{each['resource']}/{part['subresource']}"] = part["verbs"]
    assert aggregated == listed
    assert listed["/api/v1", "pods/eviction"] == ["create"]
    assert (await rest.ask("GET", "/apis/apps/")).json["preferredVersion"]["groupVersion"] == "apps/v1"
    assert {"/apis/apps/v1", "/healthz", "/version"} <= set((await rest.ask("GET", "/")).json["paths"])


async def test_a_master_that_is_out_of_touch_sends_clients_elsewhere(rest):
    cut_off = Rest(rest.objects, lambda: "no majority")
    answer = await cut_off.ask("POST", MAPS, A)
    headers = answer.response_header("retry-after"), answer.response_header("connection")
    assert (answer.status, *headers) == (503, "1", "close")
    assert [(await cut_off.ask("GET", path)).status for path in ("/livez", "/version", "/readyz")] == [
        200,
        200,
        500,
    ]
    assert b"[-]etcd failed: no majority" in (await cut_off.ask("GET", "/healthz")).body
    assert (await rest.ask("GET", "/readyz")).body == b"ok"
