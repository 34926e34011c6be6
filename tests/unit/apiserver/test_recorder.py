"""EventRecorder: counting, rate limits, bounds, expiry and errors."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver import recorder as events
from orchestra.apiserver.recorder import BURST, QUEUE_BOUND, EventRecorder
from orchestra.apiserver.writes.commit import EVENT_TTL_SECONDS, LEASE_SHARING_SECONDS
from orchestra.objects.kinds import EVENT, NAMESPACE
from orchestra.pb import core
from orchestra.store.mvcc.model import Range
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.store.samples import namespace, node, pod, sample


@pytest.fixture
async def recorder(objects: ObjectStore) -> AsyncIterator[EventRecorder]:
    made = EventRecorder(objects, "tester", "host-1")
    task = asyncio.create_task(made.run())
    yield made
    task.cancel()
    await asyncio.wait([task])


async def _flushed(recorder: EventRecorder) -> None:
    async with asyncio.timeout(10):
        await recorder.flushed()


async def _events(objects: ObjectStore) -> list[core.Event]:
    return (await objects.list(EVENT)).items


async def test_drops_count_their_packets_and_hide_no_other_event(
    objects: ObjectStore, recorder: EventRecorder
) -> None:
    web = await objects.create(pod("web"))
    for _ in range(2 * BURST):
        recorder.record(web, "Warning", "PolicyDropped", "Dropped packets", times=3)
    recorder.record(web, "Normal", "Started", "Started container c")
    await _flushed(recorder)
    assert {each.reason: each.count for each in await _events(objects)} == {
        "PolicyDropped": 3 * BURST,
        "Started": 1,
    }


async def test_normal_events_hide_no_warning_and_containers_count_apart(
    objects: ObjectStore, recorder: EventRecorder
) -> None:
    web = await objects.create(pod("web"))
    for _ in range(2 * BURST):
        recorder.record(web, "Normal", "Started", "")
    paths = ["spec.containers{a}", "spec.containers{b}"]
    for path in paths:
        recorder.record(web, "Warning", "Unhealthy", "Readiness probe failed", field_path=path)
    await _flushed(recorder)
    assert [
        each.involvedObject.fieldPath for each in await _events(objects) if each.type == "Warning"
    ] == paths


async def test_an_event_has_kubernetes_fields(
    objects: ObjectStore, recorder: EventRecorder, clock: ManualClock
) -> None:
    web = await objects.create(pod("web"))
    recorder.record(web, "Normal", "Started", "Started container c")
    await _flushed(recorder)
    (event,) = await _events(objects)
    assert event.metadata.name.startswith("web.")
    assert event.metadata.namespace == "default"
    assert event.metadata.uid
    assert event.involvedObject == core.ObjectReference(
        kind="Pod",
        apiVersion="v1",
        namespace="default",
        name="web",
        uid=web.metadata.uid,
        resourceVersion=web.metadata.resourceVersion,
    )
    assert (event.type, event.reason, event.message) == ("Normal", "Started", "Started container c")
    assert (event.count, event.source.component, event.source.host) == (1, "tester", "host-1")
    assert event.firstTimestamp == event.lastTimestamp
    assert event.firstTimestamp.seconds == clock.wall_ns() // 10**9
    assert await objects.get(EVENT, "default", event.metadata.name) == event


async def test_a_repeated_event_increments_the_count(
    objects: ObjectStore, recorder: EventRecorder, clock: ManualClock
) -> None:
    web = await objects.create(pod("web"))
    recorder.record(web, "Warning", "BackOff", "again")
    await _flushed(recorder)
    clock.advance(5)
    recorder.record(web, "Warning", "BackOff", "again")
    recorder.record(web, "Warning", "BackOff", "again")
    recorder.record(web, "Warning", "BackOff", "other")
    recorder.for_component("another").record(web, "Warning", "BackOff", "again")
    await _flushed(recorder)
    found = sorted((event.message, event.source.component, event.count) for event in await _events(objects))
    assert found == [("again", "another", 1), ("again", "tester", 3), ("other", "tester", 1)]
    counted = next(event for event in await _events(objects) if event.count == 3)
    assert counted.lastTimestamp.seconds - counted.firstTimestamp.seconds == 5
    assert recorder.status().written == 4, "events repeated while one waits are written once"
    clock.advance(events.WINDOW_SECONDS)
    recorder.record(web, "Warning", "BackOff", "again")
    await _flushed(recorder)
    assert len(await _events(objects)) == 4
    assert len(recorder._recent) == 1, "events that can no longer repeat take no memory"


async def test_events_are_written_in_one_transaction(
    objects: ObjectStore, recorder: EventRecorder, store: MemoryStore
) -> None:
    pods = [pod(f"p{number}") for number in range(250)]
    for number, obj in enumerate(pods):
        obj.metadata.uid = str(number)
    before = store.revision
    for obj in pods:
        recorder.record(obj, "Normal", "Scheduled", "bound")
    await _flushed(recorder)
    assert len(await _events(objects)) == 250
    assert store.revision - before == 3


async def test_events_of_one_object_are_rate_limited(
    objects: ObjectStore, recorder: EventRecorder, clock: ManualClock
) -> None:
    web = await objects.create(pod("web"))
    for number in range(BURST + 10):
        recorder.record(web, "Warning", "Spam", f"number {number}")
    assert recorder.status().limited == 10
    clock.advance(events.REFILL_SECONDS)
    recorder.record(web, "Warning", "Spam", "later")
    recorder.record(web, "Warning", "Spam", "too soon")
    assert recorder.status().limited == 11
    await _flushed(recorder)
    assert len(await _events(objects)) == BURST + 1


async def test_a_rate_limit_is_forgotten_once_it_has_refilled(
    objects: ObjectStore, recorder: EventRecorder, clock: ManualClock
) -> None:
    quiet, noisy, later = [await objects.create(pod(name)) for name in ("quiet", "noisy", "later")]
    for each in (quiet, noisy, noisy):
        recorder.record(each, "Warning", "Tested", "said")
    clock.advance(events.REFILL_SECONDS)
    recorder.record(later, "Warning", "Tested", "said")
    assert list(recorder._buckets) == [f"{each.metadata.uid}/Warning" for each in (noisy, later)]


async def test_a_full_queue_drops_the_oldest_events(objects: ObjectStore) -> None:
    recorder = EventRecorder(objects, "tester")
    for number in range(QUEUE_BOUND + 5):
        obj = pod(f"p{number}")
        obj.metadata.uid = str(number)
        recorder.record(obj, "Normal", "Tested", "said")
    status = recorder.status()
    assert (status.queued, status.dropped) == (QUEUE_BOUND, 5)
    task = asyncio.create_task(recorder.run())
    await _flushed(recorder)
    task.cancel()
    await asyncio.wait([task])
    names = {event.involvedObject.name for event in await _events(objects)}
    assert len(names) == QUEUE_BOUND
    assert "p0" not in names


async def test_events_expire_with_shared_leases(
    objects: ObjectStore, recorder: EventRecorder, store: MemoryStore, clock: ManualClock
) -> None:
    web = await objects.create(pod("web"))
    for number in range(3):
        recorder.record(web, "Normal", "Tested", f"first {number}")
        await _flushed(recorder)
    clock.advance(LEASE_SHARING_SECONDS)
    recorder.record(web, "Normal", "Tested", "second")
    await _flushed(recorder)
    clock.advance(EVENT_TTL_SECONDS)
    assert await store.expire_due() == 1, "one lease for a slice of time"
    assert [event.message for event in await _events(objects)] == ["second"]
    clock.advance(LEASE_SHARING_SECONDS)
    assert await store.expire_due() == 1
    assert await _events(objects) == []


async def test_an_expired_event_lease_is_replaced(
    objects: ObjectStore, recorder: EventRecorder, store: MemoryStore, clock: ManualClock
) -> None:
    web = await objects.create(pod("web"))
    recorder.record(web, "Normal", "Tested", "first")
    await _flushed(recorder)
    (kv,) = (await store.range(Range(b"/registry/events/", b"/registry/events0"))).kvs
    await store.lease_revoke(kv.lease)
    recorder.record(web, "Normal", "Tested", "second")
    await _flushed(recorder)
    assert [event.message for event in await _events(objects)] == ["second"]


async def test_events_created_through_the_api_expire_too(
    objects: ObjectStore, store: MemoryStore, clock: ManualClock
) -> None:
    await objects.create(sample(EVENT, "own"))
    await objects.mutate(EVENT, "default", "own", lambda obj: obj.metadata.labels.update(a="b"))
    clock.advance(EVENT_TTL_SECONDS + LEASE_SHARING_SECONDS)
    await store.expire_due()
    assert await _events(objects) == []


async def test_events_of_a_deleted_namespace_are_dropped(
    objects: ObjectStore, recorder: EventRecorder
) -> None:
    await objects.create(namespace("shop"))
    web = await objects.create(pod("web", "shop"))
    await objects.delete(NAMESPACE, "", "shop")
    recorder.record(web, "Normal", "Tested", "too late")
    recorder.record(pod("x", "nowhere"), "Normal", "Tested", "nowhere")
    recorder.record(await objects.create(node("n1")), "Normal", "Tested", "of a node")
    await _flushed(recorder)
    assert recorder.status().failed == 2
    (event,) = await _events(objects)
    assert (event.metadata.namespace, event.involvedObject.name) == ("default", "n1")


async def test_a_recorder_never_fails_its_caller(
    objects: ObjectStore, caplog: pytest.LogCaptureFixture
) -> None:
    recorder = EventRecorder(objects, "tester")
    recorder.record(object(), "Normal", "Tested", "not an object")
    assert recorder.status().failed == 1
    assert "cannot record an event" in caplog.text


async def test_an_idle_recorder_writes_nothing(
    objects: ObjectStore, recorder: EventRecorder, store: MemoryStore, clock: ManualClock
) -> None:
    recorder.record(await objects.create(pod("web")), "Normal", "Tested", "once")
    await _flushed(recorder)
    before = store.machine.applied_index
    for _ in range(10):
        clock.advance(60)
        await asyncio.sleep(0)
    assert store.machine.applied_index == before


async def test_a_burst_of_pods_loses_only_routine_events(
    objects: ObjectStore, recorder: EventRecorder, clock: ManualClock
) -> None:
    async def schedule(numbers: range) -> None:
        for number in numbers:
            recorder.record(pod(f"p{number}"), "Normal", "Scheduled", "Assigned")
            if number % 500 == 0:
                await _flushed(recorder)
        await _flushed(recorder)

    await schedule(range(events.ROUTINE_BURST + 50))
    assert (recorder.status().written, recorder.status().limited) == (events.ROUTINE_BURST, 50)
    recorder.record(pod("late"), "Warning", "Killing", "Failed")
    recorder.record(pod("late"), "Normal", "Preempted", "Preempted")
    await _flushed(recorder)
    assert recorder.status().written == events.ROUTINE_BURST + 2
    clock.advance(1)
    await schedule(range(5000, 5200))
    assert recorder.status().written == events.ROUTINE_BURST + 2 + events.ROUTINE_PER_SECOND
