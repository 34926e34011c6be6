"""Typed objects, informers and leader election on a real etcd that is killed and comes back."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from orchestra.apiserver import ObjectEvent, ObjectStore, ObjectWatch
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import SystemClock
from orchestra.base.errors import ApiError, Conflict, Forbidden, NotFound, Unavailable
from orchestra.control.controllers.custom_resources.plans import with_desired_status
from orchestra.informers import Informer, Informers
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, EVENT, POD
from orchestra.pb import core
from orchestra.store.kv.election import LEADER_KEY, Leader
from orchestra.store.kv.etcd import EtcdElection, EtcdStore, election
from orchestra.store.mvcc.model import DeleteRange, Put, Range, Txn
from tests.integration.cuttable import Cuttable
from tests.integration.etcd_server import EtcdServer
from tests.unit.objects.custom.samples import crd, custom, definition
from tests.waiting import DEADLINE_SECONDS, until, until_read


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    server = EtcdServer(
        tmp_path_factory.mktemp("etcd"), "--heartbeat-interval", "20", "--election-timeout", "200"
    )
    server.start()
    yield server
    server.kill()


@pytest.fixture
async def store(etcd: EtcdServer) -> AsyncIterator[EtcdStore]:
    async with await EtcdStore.open([etcd.address], timeout_seconds=DEADLINE_SECONDS) as opened:
        await opened.txn(Txn(success=(DeleteRange(b"\0", b"\0"),)))
        yield opened


@pytest.fixture
async def objects(store: EtcdStore) -> ObjectStore:
    made = ObjectStore(store, clock=SystemClock(), rng=random.Random(7))
    await made.ensure_namespaces()
    return made


def pod(name: str) -> core.Pod:
    made = core.Pod()
    made.metadata.name, made.metadata.namespace = name, "default"
    made.spec.containers.add(name="c", command=["sleep", "60"])
    return made


def label(obj: Any, value: str) -> None:
    obj.metadata.labels["n"] = value


async def test_masters_follow_definitions(objects: ObjectStore) -> None:
    def establish(live: Any) -> None:
        live.status.CopyFrom(with_desired_status(live, lambda claim: False, 0).status)

    widget, lagging = definition().kind, ObjectStore(objects.store, clock=SystemClock())
    following = asyncio.create_task(objects.crd_cache.run())
    try:
        name = (await objects.create(crd())).metadata.name
        await objects.mutate(CUSTOM_RESOURCE_DEFINITION, "", name, establish, subresource="status")
        await lagging.crd_cache.catch_up()
        form = lagging.kinds.named("example.com/v1", "Widget")
        await until(lambda: widget in objects.kinds)
        await objects.delete(CUSTOM_RESOURCE_DEFINITION, "", name)
        with pytest.raises(Forbidden, match="terminating"):
            await lagging.create(custom(form, "late"))
        await objects.patch(
            CUSTOM_RESOURCE_DEFINITION, "", name, "merge", b'{"metadata":{"finalizers":null}}'
        )
        await until(lambda: widget not in objects.kinds)
    finally:
        following.cancel()


async def test_the_verbs(objects: ObjectStore) -> None:
    created = await objects.create(pod("a"))
    assert (await objects.get(POD, "default", "a")).metadata.uid == created.metadata.uid
    changed = await objects.mutate(POD, "default", "a", lambda obj: label(obj, "1"))
    with pytest.raises(Conflict):
        await objects.update(created)
    for n in range(5):
        await objects.create(pod(f"b{n}"))
    page = await objects.list(POD, "default", limit=4)
    rest = await objects.list(POD, "default", limit=4, continue_=page.continue_)
    assert [len(page.items), page.remaining, len(rest.items)] == [4, 2, 2]
    await objects.bind("default", "a", changed.metadata.uid, "n1")
    assert (await objects.get(POD, "default", "a")).spec.nodeName == "n1"
    await objects.delete(POD, "default", "b1")
    with pytest.raises(NotFound):
        await objects.get(POD, "default", "b1")


async def test_watchers_share_the_events_of_a_feed(objects: ObjectStore, store: EtcdStore) -> None:
    start, named = store.revision, parse_field_selector("metadata.name=watched")
    await objects.create(pod("watched"))
    with objects.watch(POD, revision=start) as one, objects.watch(POD, fields=named, revision=start) as other:

        async def next_event(watch: ObjectWatch) -> ObjectEvent:
            while not (batch := await anext(watch)).events:
                continue
            return batch.events[0]

        async with asyncio.timeout(DEADLINE_SECONDS):
            assert [(await next_event(each)).type for each in (one, other)] == ["ADDED", "ADDED"]
            waiting = asyncio.gather(next_event(one), next_event(other))
            await objects.delete(POD, "default", "watched")
            first, second = await waiting
            assert (first.type, second) == ("DELETED", first)
            await store.txn(Txn(success=[Put(b"/elsewhere", b"")]))
            other.request_progress()
            while other.revision < store.revision:
                assert not (await anext(other)).events


async def test_events_are_recorded_under_a_lease(objects: ObjectStore, store: EtcdStore) -> None:
    recorder = EventRecorder(objects, "tests")
    running = asyncio.create_task(recorder.run())
    with objects.watch(EVENT) as watch:
        recorder.record(await objects.create(pod("a")), "Normal", "Tested", "it was")
        batch = await until_read(watch, lambda batch: batch.events)
    assert batch.events[0].obj.reason == "Tested"
    kept = (await store.range(Range(b"/registry/events/", b"/registry/events0"))).kvs
    assert [kv.lease != 0 for kv in kept] == [True]
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_informers_outlive_a_killed_etcd(
    etcd: EtcdServer, store: EtcdStore, objects: ObjectStore
) -> None:
    informers = Informers(objects)
    informer = informers.of(POD)
    seen: list[str] = []
    expected: list[str] = []

    def told(old: Any | None, new: Any | None) -> None:
        seen.append(new.metadata.resourceVersion if new is not None else "gone")

    running = asyncio.create_task(informers.run())
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            await informers.wait_synced()
        informer.subscribe(told)
        for name in ("a", "b"):
            expected.append((await objects.create(pod(name))).metadata.resourceVersion)
        await has_seen(informer, objects)
        for round_ in range(2):
            etcd.kill()
            patience, store._connection.timeout_seconds = store._connection.timeout_seconds, 0.5
            with pytest.raises(ApiError):
                await objects.create(pod("lost"))
            store._connection.timeout_seconds = patience
            etcd.launch()
            expected.append((await labelled(objects, str(round_))).metadata.resourceVersion)
            await has_seen(informer, objects)
        await objects.delete(POD, "default", "b")
        await has_seen(informer, objects)
        assert seen == [*expected, "gone"]
        assert informer.status().lists == 1
        assert [obj.metadata.name for obj in informer.list()] == ["a"]
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def has_seen(informer: Informer, objects: ObjectStore) -> None:
    await informer.wait_revision((await objects.list(POD)).revision, DEADLINE_SECONDS)


async def labelled(objects: ObjectStore, value: str) -> Any:
    """Sets a label, as often as it takes until etcd answers."""
    return await until(
        lambda: objects.mutate(POD, "default", "a", lambda obj: label(obj, value)), retry_on=ApiError
    )


async def test_one_leads_and_resigning_hands_over_at_once(
    etcd: EtcdServer, store: EtcdStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(election, "RESIGN_SECONDS", DEADLINE_SECONDS)
    async with (
        await EtcdStore.open([etcd.address], timeout_seconds=DEADLINE_SECONDS) as other,
        # Nobody would wait until this lease has run out.
        EtcdElection(store, "m1", "m1:7070", ttl_seconds=10 * DEADLINE_SECONDS) as one,
    ):
        first = await one.won()
        assert one.leader == Leader("m1", "m1:7070")
        async with EtcdElection(other, "m2", "m2:7070", ttl_seconds=10 * DEADLINE_SECONDS) as two:
            await until(lambda: two.leader)
            assert two.leader == Leader("m1", "m1:7070")
            done = await store.txn(Txn(first.guards, (Put(b"k", b"first"),)))
            assert done.succeeded
            await one.close()
            async with asyncio.timeout(DEADLINE_SECONDS):
                await first.over()
                second = await two.won()
            assert two.leader == Leader("m2", "m2:7070")
            # The deposed one's late write is refused, the new one's is not.
            assert not (await store.txn(Txn(first.guards, (Put(b"k", b"late"),)))).succeeded
            assert (await other.txn(Txn(second.guards, (Put(b"k", b"second"),)))).succeeded
            held = (await store.range(Range(LEADER_KEY))).kvs[0]
            said = json.loads(held.value)
            assert (said["name"], said["address"]) == ("m2", "m2:7070")
    async with await EtcdStore.open([etcd.address], timeout_seconds=DEADLINE_SECONDS) as afterwards:
        assert (await afterwards.range(Range(LEADER_KEY))).count == 0


async def test_a_leader_that_is_cut_off_stops_before_another_one_leads(
    etcd: EtcdServer, store: EtcdStore
) -> None:
    loop = asyncio.get_running_loop()
    async with (
        Cuttable(etcd.address) as way,
        await EtcdStore.open([way.address], timeout_seconds=DEADLINE_SECONDS) as cut_off,
        EtcdElection(cut_off, "m1", "m1:7070", ttl_seconds=4) as one,
    ):
        first = await one.won()
        async with EtcdElection(store, "m2", "m2:7070", ttl_seconds=4) as two:
            won_ns = one._renewed_ns
            await until(lambda: one._renewed_ns != won_ns and two.leader)
            assert not first.is_over
            way.cut()
            ended: list[float] = []
            first_over = asyncio.ensure_future(first.over())
            first_over.add_done_callback(lambda _: ended.append(loop.time()))
            async with asyncio.timeout(DEADLINE_SECONDS):
                await two.won()
            won = loop.time()
            assert ended
            assert ended[0] < won
            assert one.leader != Leader("m1", "m1:7070")
            way.repair()
            await until(lambda: one.leader, lambda found: found == Leader("m2", "m2:7070"))


async def test_a_term_that_was_given_up_is_not_resumed(etcd: EtcdServer) -> None:
    async with (
        Cuttable(etcd.address) as way,
        await EtcdStore.open([way.address], timeout_seconds=DEADLINE_SECONDS) as store,
        EtcdElection(store, "m1", "m1:7070", ttl_seconds=2) as one,
    ):
        first = await one.won()
        way.cut()
        async with asyncio.timeout(DEADLINE_SECONDS):
            await first.over()
            way.repair()
            second = await one.won()
        assert list(second.guards) != list(first.guards)
        assert not (await store.txn(Txn(first.guards))).succeeded
        assert (await store.txn(Txn(second.guards))).succeeded


async def test_a_deleted_key_ends_the_term(store: EtcdStore, objects: ObjectStore) -> None:
    async with EtcdElection(store, "m1", "m1:7070", ttl_seconds=DEADLINE_SECONDS // 4) as one:
        first = await one.won()
        guarded = ObjectStore(store, clock=SystemClock(), guards=tuple(first.guards))
        await guarded.create(pod("a"))
        await store.txn(Txn(success=(DeleteRange(LEADER_KEY),)))
        async with asyncio.timeout(DEADLINE_SECONDS):
            await first.over()
            second = await one.won()
        assert list(second.guards) != list(first.guards)
        with pytest.raises(Unavailable, match="no longer the leader"):
            await guarded.create(pod("b"))
