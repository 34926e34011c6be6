"""The OpenAPI documents: what clients look for in them, and how they are sent."""

import asyncio
import gzip
import json
import re
from collections.abc import Iterator
from typing import Any

from orchestra.api.rest.openapi.serving import V2_PROTOBUF
from orchestra.base.varint import read_varint
from orchestra.objects.docs.enum_values import CHOICES
from orchestra.objects.kinds.resources import built_in
from tests.unit.api.rest.asking import Exchange, Rest
from tests.unit.objects.custom.samples import definition, version

TYPE = "x-kubernetes-group-version-kind"


async def get(rest: Rest, target: str, **headers: str) -> Exchange:
    return await rest.ask("GET", target, **headers)


async def document(rest: Rest, target: str) -> Any:
    reply = await get(rest, target)
    assert reply.status == 200
    return reply.json


def references(value: Any) -> set[str]:
    return set(re.findall(r'"\$ref": "[^"]*/([^"/]*)"', json.dumps(value)))


async def test_each_resource_is_where_kubectl_looks_for_it(rest: Rest) -> None:
    index = (await document(rest, "/openapi/v3"))["paths"]
    documents = {root: await document(rest, each["serverRelativeURL"]) for root, each in index.items()}
    for each in documents.values():
        assert references(each) == set(each["components"]["schemas"])
    for resource in built_in():
        root = f"apis/{resource.api_version}" if resource.group else "api/v1"
        named = {"group": resource.group, "version": resource.version, "kind": resource.kind}
        path = f"/{root}{'/namespaces/{namespace}' * resource.namespaced}/{resource.plural}/{{name}}"
        patch = documents[root]["paths"][path]["patch"]
        assert patch[TYPE] == named
        assert {"fieldValidation", "dryRun"} <= {parameter["name"] for parameter in patch["parameters"]}
        assert "application/strategic-merge-patch+json" in patch["requestBody"]["content"]
        assert [schema.get(TYPE) for schema in documents[root]["components"]["schemas"].values()].count(
            [named]
        ) == 1


async def test_the_schemas_say_how_the_server_merges(rest: Rest) -> None:
    schemas = (await document(rest, "/openapi/v3/apis/apps/v1"))["components"]["schemas"]
    container = schemas["io.k8s.api.core.v1.Container"]
    assert container["required"] == ["name"]
    assert {
        key: value for key, value in container["properties"]["ports"].items() if key != "description"
    } == {
        "type": "array",
        "items": {"$ref": "#/components/schemas/io.k8s.api.core.v1.ContainerPort"},
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["containerPort", "protocol"],
        "x-kubernetes-patch-merge-key": "containerPort",
        "x-kubernetes-patch-strategy": "merge",
    }
    protocol = schemas["io.k8s.api.core.v1.ContainerPort"]["properties"]["protocol"]
    assert (protocol["default"], protocol["enum"]) == ("TCP", ["SCTP", "TCP", "UDP"])
    spec = schemas["io.k8s.api.apps.v1.DeploymentSpec"]["properties"]
    assert spec["strategy"]["x-kubernetes-patch-strategy"] == "retainKeys"
    assert spec["selector"]["x-kubernetes-map-type"] == "atomic"
    assert "httpGet" in schemas["io.k8s.api.core.v1.Probe"]["properties"]


async def test_the_schema_in_a_definition_has_its_keywords(rest: Rest) -> None:
    schemas = (await document(rest, "/openapi/v3/apis/apiextensions.k8s.io/v1"))["components"]["schemas"]
    name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"
    keywords = schemas[name]["properties"]
    assert keywords["properties"]["additionalProperties"] == {"$ref": f"#/components/schemas/{name}"}
    assert (keywords["maximum"]["type"], keywords["required"]["items"]) == ("number", {"type": "string"})
    assert "type" not in schemas[f"{name}OrBool"]


async def test_everything_is_described(rest: Rest) -> None:
    whole = await document(rest, "/openapi/v2")
    assert references(whole) == set(whole["definitions"])
    assert "io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics" in whole["definitions"]
    described = {}
    for name, schema in whole["definitions"].items():
        short = name.rpartition(".")[2]
        described[name] = "description" in schema
        for field, each in schema.get("properties", {}).items():
            described[f"{name}.{field}"] = described[f"{short}.{field}"] = "description" in each
    assert [name for name, is_so in described.items() if not is_so] == []
    assert set(CHOICES) - set(described) == set()
    names = re.findall(r'"operationId": "(\w+)"', json.dumps(whole))
    assert len(names) == len(set(names))


def fields(data: bytes, number: int) -> Iterator[bytes]:
    """The values of one field of an encoded message that has only strings and messages."""
    at = 0
    while at < len(data):
        tag, at = read_varint(data, at)
        size, at = read_varint(data, at)
        if tag >> 3 == number:
            yield data[at : at + size]
        at += size
    assert at == len(data)


async def test_the_protobuf_form_has_the_same_paths_and_definitions(rest: Rest) -> None:
    whole = await document(rest, "/openapi/v2")
    reply = await get(rest, "/openapi/v2", accept=V2_PROTOBUF.replace("v2.v1", "v2@v1"))
    assert reply.response_header("content-type") == V2_PROTOBUF
    for part, number, items in (("paths", 8, 2), ("definitions", 9, 1)):
        [encoded] = fields(reply.body, number)
        assert [next(fields(each, 1)).decode() for each in fields(encoded, items)] == list(whole[part])


async def test_clients_can_keep_a_document(rest: Rest) -> None:
    url = (await document(rest, "/openapi/v3"))["paths"]["api/v1"]["serverRelativeURL"]
    plain, packed = await get(rest, url), await get(rest, url, accept_encoding="br, gzip")
    assert gzip.decompress(packed.body) == plain.body
    assert "immutable" in plain.response_header("cache-control")
    again = await get(rest, "/openapi/v3/api/v1", if_none_match=plain.response_header("etag"))
    assert (again.status, again.body) == (304, b"")
    assert "immutable" not in again.response_header("cache-control")
    stale = await get(rest, "/openapi/v3/api/v1?hash=0")
    assert (stale.status, stale.response_header("location")) == (307, "/openapi/v3/api/v1")
    assert (await get(rest, "/openapi/v3/apis/none/v1")).status == 404
    assert (await get(rest, url, accept="text/html")).status == 406


async def test_other_tasks_run_while_a_document_is_made_and_its_client_may_leave(rest: Rest) -> None:
    await get(rest, "/openapi/v3/apis/none/v1")
    left = asyncio.create_task(get(rest, "/openapi/v2", accept_encoding="gzip"))
    for _ in range(30):
        await asyncio.sleep(0)
    assert not left.done()
    left.cancel()
    assert "io.k8s.api.core.v1.Pod" in (await document(rest, "/openapi/v2"))["definitions"]


WIDGET = "com.example.v1.Widget"
SPEC = {
    "type": "object",
    "required": ["maybe", "size"],
    "properties": {
        "size": {"type": "number", "minimum": -1.5, "default": 1, "example": 2},
        "maybe": {"type": "string", "nullable": True, "maxLength": 3},
        "port": {"x-kubernetes-int-or-string": True},
        "open": {
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": True,
            "properties": {"a": {"type": "string"}},
        },
        "inner": {
            "type": "object",
            "x-kubernetes-embedded-resource": True,
            "properties": {"a": {"type": "string"}},
        },
        "any": {"type": "object", "additionalProperties": True},
    },
}


def widgets(spec=SPEC, **more):
    return definition(version(schema={"type": "object", "properties": {"spec": spec}}, **more))


async def test_a_custom_schema_is_whole_in_version_3_and_loose_in_version_2(rest: Rest) -> None:
    scale = {"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"}
    rest.objects.kinds.add(widgets(subresources={"scale": scale}))
    v3 = await document(rest, "/openapi/v3/apis/example.com/v1")
    assert references(v3) == set(v3["components"]["schemas"])
    patch = v3["paths"]["/apis/example.com/v1/namespaces/{namespace}/widgets/{name}"]["patch"]
    assert "application/strategic-merge-patch+json" not in patch["requestBody"]["content"]
    whole = v3["components"]["schemas"][WIDGET]
    assert list(whole["properties"]) == ["apiVersion", "kind", "metadata", "spec"]
    fields_v3 = whole["properties"]["spec"]["properties"]
    assert fields_v3["size"] == {"type": "number", "minimum": -1.5, "default": 1}
    assert fields_v3["port"]["anyOf"] == [{"type": "integer"}, {"type": "string"}]
    assert fields_v3["inner"]["required"] == ["kind", "apiVersion"]
    assert all(fields_v3[name] == SPEC["properties"][name] for name in ("maybe", "open", "any"))
    v2 = await document(rest, "/openapi/v2")
    assert references(v2) == set(v2["definitions"])
    loose = v2["definitions"][WIDGET]["properties"]["spec"]
    assert loose["required"] == ["size"]
    assert [loose["properties"][name] for name in ("size", "maybe", "open")] == [
        {"type": "number", "minimum": -1.5},
        {"maxLength": 3},
        {"x-kubernetes-preserve-unknown-fields": True},
    ]
    encoded = (await get(rest, "/openapi/v2", accept=V2_PROTOBUF)).body
    names = [next(fields(each, 1)).decode() for each in fields(next(fields(encoded, 9)), 1)]
    assert names == list(v2["definitions"])


async def test_the_documents_follow_a_custom_kind(rest: Rest) -> None:
    async def published():
        index = (await document(rest, "/openapi/v3"))["paths"]
        return index.get("apis/example.com/v1"), (await document(rest, "/openapi/v2"))["definitions"].get(
            WIDGET
        )

    rest.objects.kinds.add(widgets())
    first = await published()
    rest.objects.kinds.add(changed := widgets({"type": "string"}))
    address, schema = await published()
    assert schema["properties"]["spec"] == {"type": "string"}
    assert (await get(rest, first[0]["serverRelativeURL"])).status == 307
    v3 = await document(rest, address["serverRelativeURL"])
    assert v3["components"]["schemas"][WIDGET]["properties"]["spec"] == {"type": "string"}
    rest.objects.kinds.remove(changed.kind)
    assert await published() == (None, None)
