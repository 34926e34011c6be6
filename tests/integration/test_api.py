"""What is particular to the gRPC API on real sockets: limits, broken connections, health and reflection.

The verbs themselves are tested in tests/contract/apis.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from orchestra.base.errors import BadRequest, DeadlineExceeded, NotFound, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.client import Client, WatchEvent
from orchestra.client.streams import Watch
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.times import ns_of
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import api_v1_pb2_grpc as api_grpc
from orchestra.pb import core, meta
from tests.integration.api_master import Master, serving
from tests.integration.clusters import patient_client
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.waiting import DEADLINE_SECONDS, until


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as running:
        yield running


@pytest.fixture
async def client(master: Master) -> AsyncIterator[Client]:
    async with patient_client(master.address) as connected:
        yield connected


def pod(name: str, **annotations: str) -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"app": "web"}))
    made.metadata.annotations.update(annotations)
    made.spec.containers.add(name="main", command=["sleep", "1"])
    return made


def names(objects: Any) -> list[str]:
    return [obj.metadata.name for obj in objects]


async def following(watch: Watch, count: int) -> list[WatchEvent]:
    async with asyncio.timeout(DEADLINE_SECONDS):
        return [await anext(watch) for _ in range(count)]


async def test_the_client_takes_kinds_by_name_and_patches_as_json_values(client: Client) -> None:
    created = await client.create(pod("web"))
    assert await client.get("pods", "default", "web") == created
    added = [{"op": "add", "path": "/metadata/labels/a", "value": "1"}]
    await client.patch("pod", "default", "web", added, "json")
    # Only the default, a strategic merge patch, keeps the container's other fields.
    named = {"metadata": {"labels": {"b": "2"}}, "spec": {"containers": [{"name": "main"}]}}
    patched = await client.patch("po", "default", "web", named)
    assert (patched.metadata.labels, patched.spec) == ({"app": "web", "a": "1", "b": "2"}, created.spec)
    assert (await client.delete("po", "default", "web"))[1]
    with pytest.raises(NotFound, match='resource type "nonsense"'):
        await client.get("nonsense", "default", "web")


async def test_errors_name_missing_fields_of_requests(master: Master) -> None:
    async with grpc.aio.insecure_channel(master.address) as channel:
        stub = api_grpc.ObjectsStub(channel)
        for call, request in (
            (stub.Get, api.GetRequest(name="web")),
            (stub.Get, api.GetRequest(kind=api.POD, namespace="default")),
            (stub.Create, api.CreateRequest()),
            (stub.Patch, api.PatchRequest(kind=api.POD, namespace="default", name="web", patch=b"{}")),
            (stub.List, api.ListRequest(kind=api.POD, limit=-1)),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call(request, timeout=DEADLINE_SECONDS)
            assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT, request
            assert caught.value.details()
        call = stub.Watch(api.WatchRequest(kind=api.POD, resource_version="x"))
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call.read()
        assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_page_with_large_objects_has_fewer_of_them(client: Client) -> None:
    for number in range(40):
        await client.create(big(number))
    page = await client.list("namespaces", labels="big=yes", limit=40)
    assert 0 < len(page) < 40
    assert page.continue_
    assert len(await client.list("namespaces", labels="big=yes")) == 40


def big(number: int) -> core.Namespace:
    made = core.Namespace(metadata=meta.ObjectMeta(name=f"big-{number:02}", labels={"big": "yes"}))
    made.metadata.annotations["text"] = "x" * 250_000
    return made


async def test_a_watch_resumes_after_the_master_restarted() -> None:
    # Outside the ephemeral range, so that no outgoing connection takes it before the master restarts.
    store, port = MemoryStore(), free_port()
    async with serving(store, port) as before:
        client = patient_client(before.address)
        await client.create(pod("one"))
        watch = client.watch("pods", "default")
        (first,) = await following(watch, 1)
        waiting = asyncio.create_task(anext(watch))
        await before.server.stop(0)
    async with serving(store, port) as after:
        await after.objects.create(pod("two"))
        async with asyncio.timeout(DEADLINE_SECONDS):
            second = await waiting
        assert (first.obj.metadata.name, second.obj.metadata.name) == ("one", "two")
        watch.close()
        await client.close()


async def test_closing_a_watch_closes_it_on_the_server(master: Master, client: Client) -> None:
    watches = [client.watch("pods", bookmarks=True) for _ in range(5)]
    for watch in watches:
        await following(watch, 1)
    assert master.server.objects.watches == 5
    waiting = asyncio.create_task(anext(watches[0]))
    await asyncio.sleep(0)
    for watch in watches:
        watch.close()
    with pytest.raises(StopAsyncIteration):
        await waiting
    await until(lambda: master.server.objects.watches, lambda count: count == 0, what="no open watch")


async def test_a_dropped_watch_ends_on_the_server(master: Master, client: Client) -> None:
    watch = client.watch("pods", bookmarks=True)
    await following(watch, 1)
    del watch
    await until(lambda: master.server.objects.watches, lambda count: count == 0, what="no open watch")


async def test_cancelling_a_reader_cancels_its_call(client: Client) -> None:
    watch = client.watch("pods", bookmarks=True)
    await following(watch, 1)
    task = asyncio.create_task(anext(watch))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_a_large_initial_list_is_split_and_complete(client: Client) -> None:
    for number in range(12):
        await client.create(big(number))
    async with client.watch("namespaces", labels="big=yes", bookmarks=True) as watch:
        events = await following(watch, 13)
    assert [event.type for event in events] == ["ADDED"] * 12 + ["BOOKMARK"]
    assert [event.revision for event in events[:12]] == [0] * 12
    assert events[-1].revision > 0


async def test_a_call_ends_at_its_deadline_without_an_answer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        async with Client(f"127.0.0.1:{port}", deadline_seconds=0.2) as client:
            with pytest.raises(DeadlineExceeded, match="may or may not"):
                await client.create(pod("web"))


async def test_a_request_that_is_too_large_is_refused(client: Client) -> None:
    with pytest.raises(BadRequest, match="larger than the limit"):
        await client.create(pod("web", text="x" * (5 << 20)))


async def test_a_call_to_a_closed_port_is_unavailable() -> None:
    async with patient_client("127.0.0.1:1", retry_seconds=0.1) as nobody:
        with pytest.raises(Unavailable, match=r"cannot reach the master at 127\.0\.0\.1:1: is it running"):
            await nobody.get("pods", "default", "web")
        with pytest.raises(Unavailable, match="cannot reach the master"):
            await anext(nobody.watch("pods"))


async def test_an_unknown_host_is_unavailable() -> None:
    async with patient_client("no-such-host.invalid:7070", retry_seconds=0.1) as nobody:
        with pytest.raises(Unavailable, match="unknown host name"):
            await nobody.create(pod("web"))


async def test_invalid_bytes_do_not_affect_other_calls(master: Master, client: Client) -> None:
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    for garbage in (
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        bytes(range(256)) * 64,
        preface + b"\xff" * 4096,
        preface + b"\x00\x00\x00\x04\x00\x00\x00\x00\x00" + b"\x7f\xff\xff\x01\x05" + b"\x00" * 512,
    ):
        reader, writer = await asyncio.open_connection("127.0.0.1", master.port)
        writer.write(garbage)
        async with asyncio.timeout(DEADLINE_SECONDS):
            with contextlib.suppress(ConnectionError):
                await reader.read(1)
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()
    assert (await client.version()).version


async def test_the_client_uses_the_next_address_when_one_is_dead(master: Master) -> None:
    async with patient_client(f"127.0.0.1:1,{master.address}") as client:
        await client.create(pod("web"))
        assert names(await client.list("pods")) == ["web"]


async def test_cluster_information(client: Client) -> None:
    version = await client.version()
    assert version.version
    assert version.python.startswith("3.")
    status = await client.status()
    assert (status.master, status.agents_connected) == ("m1", 0)
    assert status.objects > 0
    assert status.revision > 0


async def test_health_and_reflection(master: Master) -> None:
    async with grpc.aio.insecure_channel(master.address) as channel:
        health = health_pb2_grpc.HealthStub(channel)
        for service in ("", "orchestra.api.v1.Objects", "orchestra.agent.v1.Agents"):
            answer = await health.Check(
                health_pb2.HealthCheckRequest(service=service), timeout=DEADLINE_SECONDS
            )
            assert answer.status == health_pb2.HealthCheckResponse.SERVING
        reflection = reflection_pb2_grpc.ServerReflectionStub(channel)
        asked = [
            reflection_pb2.ServerReflectionRequest(list_services=""),
            reflection_pb2.ServerReflectionRequest(file_containing_symbol="orchestra.api.v1.Objects"),
        ]
        answers = [
            answer async for answer in reflection.ServerReflectionInfo(iter(asked), timeout=DEADLINE_SECONDS)
        ]
    listed = {service.name for service in answers[0].list_services_response.service}
    assert {"orchestra.api.v1.Objects", "orchestra.api.v1.Logs", "grpc.health.v1.Health"} <= listed
    assert answers[1].file_descriptor_response.file_descriptor_proto


async def test_the_client_knows_the_masters_time(client: Client) -> None:
    """This machine's clock may be hours off."""
    began_ns = time.time_ns()
    ahead = ManualClock(began_ns + 5 * 3600 * NS_PER_SECOND)
    async with serving(clock=ahead) as master, patient_client(master.address) as other:
        assert began_ns <= other.now_ns() <= time.time_ns()
        made = await other.create(core.ConfigMap(metadata=meta.ObjectMeta(name="a", namespace="default")))
        age_ns = other.now_ns() - ns_of(made.metadata.creationTimestamp)
        assert 0 <= age_ns < 600 * NS_PER_SECOND
    began_ns = time.time_ns()
    await client.version()
    assert began_ns <= client.now_ns() <= time.time_ns()
