"""Responses assembled from stored bytes decode as if protobuf had encoded them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.api.grpc import wire
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.varint import varint
from orchestra.control.agents.delivery.outbox import encode_update
from orchestra.objects.envelopes import envelope
from orchestra.objects.kinds import KINDS, POD, kind_of, wrap
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, meta
from tests.memory_store import MemoryStore


def pod(name: str, text: str = "") -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", uid=f"uid-{name}"))
    made.spec.containers.add(name="main", command=["sleep", "1"])
    made.metadata.annotations["text"] = text
    return made


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)
def test_envelope_of_every_kind(kind: object) -> None:
    obj = kind.new()  # type: ignore[attr-defined]
    obj.metadata.name = "x"
    assert api.Object.FromString(envelope(kind_of(obj), obj.SerializeToString())) == wrap(obj)


@given(st.integers(0, 2**63 - 1))
def test_varint(number: int) -> None:
    decoded = api.LogOptions.FromString(b"\x40" + varint(number))
    assert decoded.limit_bytes == number


@given(st.lists(st.text(max_size=300), max_size=4))
def test_list_response(texts: list[str]) -> None:
    pods = [pod(f"p{n}", text) for n, text in enumerate(texts)]
    said = meta.ListMeta(resourceVersion="7", remainingItemCount=3)
    made = wire.list_response(POD, (each.SerializeToString() for each in pods), said)
    expected = api.ListResponse(items=[wrap(each) for each in pods], metadata=said)
    assert api.ListResponse.FromString(made) == expected


async def test_watch_response() -> None:
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    await objects.ensure_namespaces()
    await objects.create(pod("web"))
    await objects.mutate(POD, "default", "web", lambda it: it.metadata.labels.update(a="b"))
    await objects.delete(POD, "default", "web")
    with objects.watch(POD, revision=1) as watch:
        events = []
        while len(events) < 3:
            events += (await anext(watch)).events
    made = wire.watch_response([wire.watch_event(POD, event) for event in events], 9, True)
    expected = api.WatchResponse(resource_version="9", initial_events_end=True)
    for event in events:
        expected.events.add(type=event.type, object=wrap(with_expanded_fields(event.obj)))
    assert api.WatchResponse.FromString(made) == expected
    assert [event.type for event in expected.events] == [1, 2, 3]
    assert api.WatchResponse.FromString(wire.watch_response([], None, False)) == api.WatchResponse()


@pytest.mark.parametrize("removed", [False, True])
def test_order(removed: bool) -> None:
    made = agent.Orders.FromString(encode_update(pod("web"), removed=removed))
    (entry,) = made.orders
    assert entry.removed is removed
    assert entry.object.pod.metadata.uid == "uid-web"
    assert entry.object.pod.HasField("spec") is not removed
