"""No response has a singular field twice: some decoders do not merge them."""

import importlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from google.protobuf.descriptor import Descriptor, MethodDescriptor

from orchestra.objects.kinds import DEPLOYMENT
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import autoscaling, core, meta, policy
from tests.integration.api_master import Master, serving
from tests.unit.store.samples import sample
from tests.waiting import DEADLINE_SECONDS
from tests.wire_format import occurring_twice

PROTOS = Path(__file__).parents[2] / "protos"
OBJECTS = api.DESCRIPTOR.services_by_name["Objects"]


def pod(name: str) -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"app": "web"}))
    made.spec.containers.add(name="main", command=["sleep", "1"])
    # An update would have to repeat the token's volume, which has a random name.
    made.spec.automountServiceAccountToken = False
    made.spec.serviceAccountName = "default"
    # Metadata whose length takes one, two and three bytes to encode.
    made.metadata.annotations["text"] = "x" * {"small": 1, "usual": 300, "large": 20_000}[name]
    return made


def requests() -> dict[str, Any]:
    named: Any = {"kind": api.POD, "namespace": "default", "name": "usual"}
    scaled: Any = {"kind": api.DEPLOYMENT, "namespace": "default", "name": "web"}
    scale = autoscaling.Scale(metadata=meta.ObjectMeta(name="web", namespace="default"))
    scale.spec.replicas = 3
    obj = api.Object(pod=pod("usual"))
    return {
        "Get": api.GetRequest(**named),
        "List": api.ListRequest(kind=api.POD),
        "Create": api.CreateRequest(object=api.Object(pod=pod("small"))),
        "Update": api.UpdateRequest(object=obj),
        "UpdateStatus": api.UpdateRequest(object=obj),
        "Patch": api.PatchRequest(
            type=api.PatchRequest.MERGE, patch=b'{"metadata":{"labels":{"a":"b"}}}', **named
        ),
        "Kinds": api.KindsRequest(),
        "Apply": api.ApplyRequest(object=obj),
        "GetScale": api.GetRequest(**scaled),
        "UpdateScale": api.UpdateScaleRequest(kind=api.DEPLOYMENT, scale=scale),
        "Delete": api.DeleteRequest(**named),
        "Evict": policy.Eviction(metadata=pod("large").metadata),
        "DeleteCollection": api.DeleteCollectionRequest(kind=api.POD, namespace="default"),
    }


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as running:
        for name in ("usual", "large"):
            await running.client.create(pod(name))
        await running.client.create(sample(DEPLOYMENT, "web"))
        yield running


def path(method: MethodDescriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"


def check(descriptor: Descriptor, data: bytes) -> None:
    assert data
    assert occurring_twice(descriptor, data) == []


async def test_responses_with_objects(master: Master) -> None:
    asked = requests()
    assert {*asked, "Watch"} == set(OBJECTS.methods_by_name)
    async with grpc.aio.insecure_channel(master.address) as channel:
        for name, request in asked.items():
            method = OBJECTS.methods_by_name[name]
            call = channel.unary_unary(path(method), type(request).SerializeToString, None)
            check(method.output_type, await call(request, timeout=DEADLINE_SECONDS))


async def test_watch_responses(master: Master) -> None:
    method = OBJECTS.methods_by_name["Watch"]
    async with grpc.aio.insecure_channel(master.address) as channel:
        call = channel.unary_stream(path(method), api.WatchRequest.SerializeToString, None)
        watch = call(api.WatchRequest(kind=api.POD), timeout=DEADLINE_SECONDS)
        types: set[int] = set()
        async for response in watch:
            check(method.output_type, response)
            if not types:
                await master.client.patch("pods", "default", "usual", {"metadata": {"labels": {"a": "b"}}})
                await master.client.delete("pods", "default", "usual")
            types |= {event.type for event in api.WatchResponse.FromString(response).events}
            if api.WatchEvent.DELETED in types:
                break
    assert types == {api.WatchEvent.ADDED, api.WatchEvent.MODIFIED, api.WatchEvent.DELETED}


def test_every_proto_file_has_a_go_package() -> None:
    """Without it, protoc-gen-go needs an argument for each file."""
    pool = api.DESCRIPTOR.pool
    files = [file.relative_to(PROTOS).as_posix() for file in PROTOS.rglob("*.proto")]
    assert files
    for file in files:
        importlib.import_module(file.removesuffix(".proto").replace("/", ".") + "_pb2")
        assert pool.FindFileByName(file).GetOptions().go_package, file
