"""When a master migrates its store, when it writes to an old one, and that it refuses a newer one."""

import asyncio
import contextlib

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver.guarded_store import WriteBarrier
from orchestra.base.errors import NewerFormat, OrchestraError, Unavailable
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.master.store_format import StoreMigrator, refuse_newer_format
from orchestra.objects.exposure.policy import NEW_POLICY
from orchestra.objects.kinds import DEPLOYMENT, SECRET
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.store.kv.election import LEADER_KEY, Leader, encode_leader
from orchestra.store.mvcc.commands import AlarmActivate, AlarmDeactivate
from orchestra.store.mvcc.model import AlarmMember, AlarmType, DeleteRange, Put, Txn
from orchestra.store.mvcc.store_format import FORMAT_KEY, STORE_FORMAT, format_of, put_format
from tests.memory_store import MemoryStore
from tests.unit.migrations.old_stores import add_old_forms, choose_ranges, contents, objects_of, put
from tests.unit.store import samples

FULL = AlarmMember(1, AlarmType.NOSPACE)


@contextlib.asynccontextmanager
async def master(store, others):
    """Yields a master's objects, after a minute in which the masters `others` were not ready."""

    async def masters_not_ready():
        return list(others)

    objects = objects_of(store)
    objects.guarded_store.barrier = WriteBarrier("starting")
    task = asyncio.create_task(StoreMigrator(objects, masters_not_ready, choose_ranges).migrate())
    await asyncio.sleep(60)
    yield objects
    others.clear()
    await task
    assert format_of(store.machine, "") == STORE_FORMAT
    await objects.create(samples.namespace("after"))


async def old_store():
    store = MemoryStore()
    await objects_of(store).ensure_namespaces()
    await add_old_forms(store)
    return store


async def test_a_new_cluster_waits_for_no_other_master():
    store = MemoryStore()
    async with master(store, ["m3"]) as objects:
        assert format_of(store.machine, "") == STORE_FORMAT
        await objects.ensure_namespaces()


async def test_the_usual_start_writes_nothing():
    store = await old_store()
    await store.txn(Txn(success=[put_format(STORE_FORMAT)]))
    revision = store.revision
    async with master(store, ["m3"]) as objects:
        assert (store.revision, objects.guarded_store.barrier.reason) == (revision, "")


async def test_an_older_store_is_not_written_until_all_masters_are_new():
    store = await old_store()
    before = await contents(store)
    async with master(store, ["m2", "m3"]) as objects:
        for writer in (objects, objects.guarded(guards=())):
            with pytest.raises(Unavailable, match="once these masters run this version: m2, m3") as refused:
                await writer.create(samples.pod("new"))
            assert refused.value.not_done
        assert await contents(store) == before


async def store_of_last_release():
    store = await old_store()
    cidr = samples.default_cidr()
    cidr.metadata.annotations.update(NEW_POLICY)
    await put(store, cidr)
    return store


async def test_a_full_store_of_the_last_release_can_be_emptied_before_its_migration():
    store = await store_of_last_release()
    await store.alarm(AlarmActivate(FULL))
    async with master(store, []) as objects:
        await objects.delete(SECRET, "default", "token")
        await store.alarm(AlarmDeactivate(FULL))


async def test_clients_learn_why_an_older_store_cannot_be_migrated():
    store = await old_store()
    await store.alarm(AlarmActivate(FULL))
    async with master(store, []) as objects:
        with pytest.raises(Unavailable, match="not migrated yet: the store is full"):
            await objects.create(samples.pod("new"))
        await store.alarm(AlarmDeactivate(FULL))


async def test_a_store_of_the_last_release_is_served_but_not_migrated_beside_it():
    store = await store_of_last_release()
    before = await contents(store)
    async with master(store, ["m3"]) as objects:
        assert await contents(store) == before
        await objects.create(samples.pod("new"))


OLD_LEADER = Put(LEADER_KEY, b'{"address": "10.0.0.1:7070", "name": "format", "term": 2}')
NEW_LEADER = Put(LEADER_KEY, encode_leader(Leader("m1", "10.0.0.1:7070"), 3))


async def store_with_new_workload(leader):
    """Returns a migrated store, in which a workload has named a missing account under `leader`."""
    store = await store_of_last_release()
    for each in (OLD_LEADER, put_format(STORE_FORMAT), leader):
        await store.txn(Txn(success=[each]))
    made = samples.deployment("web")
    made.spec.template.spec.serviceAccountName = "missing"
    await put(store, made)
    return store


def is_exempt_in(store):
    saved = StoredObjects(store.machine, Keyring()).get(DEPLOYMENT, "default", "web")
    return EXEMPT_SETTINGS in saved.metadata.annotations


@pytest.mark.parametrize("leader", [OLD_LEADER, NEW_LEADER])
@pytest.mark.parametrize("is_compacted", [False, True])
# On etcd, the key is deleted at the end of a term.
@pytest.mark.parametrize("end_of_term", [NEW_LEADER, DeleteRange(LEADER_KEY)])
async def test_workloads_are_exempted_again_only_after_a_rollback(leader, is_compacted, end_of_term):
    store = await store_with_new_workload(leader)
    if is_compacted:
        await store.compact(store.revision)
    for each in (end_of_term, NEW_LEADER):
        await store.txn(Txn(success=[each]))
    others = ["m3"]

    async def masters_not_ready():
        return others

    async with Supervisor("masters") as masters:
        for name in ("m1", "m2"):
            masters.start(name, StoreMigrator(objects_of(store), masters_not_ready, choose_ranges).run)
        await asyncio.sleep(60)
        assert (format_of(store.machine, "") < STORE_FORMAT) == (leader is OLD_LEADER)
        others.clear()
        await asyncio.sleep(60)
        revision = store.revision
        await asyncio.sleep(60)
    assert (format_of(store.machine, ""), store.revision) == (STORE_FORMAT, revision)
    assert is_exempt_in(store) == (leader is OLD_LEADER)


@pytest.mark.parametrize("leader", [OLD_LEADER, NEW_LEADER])
async def test_a_backup_that_was_made_after_a_rollback_is_converted(leader):
    assert is_exempt_in(await store_with_new_workload(leader)) == (leader is OLD_LEADER)


@pytest.mark.parametrize(
    ("value", "error", "message"),
    [
        (
            b"%d" % (STORE_FORMAT + 1),
            NewerFormat,
            f"has format {STORE_FORMAT + 1}.*use the version that wrote it",
        ),
        (b"next", OrchestraError, "unknown format"),
    ],
)
async def test_a_running_master_ends_when_the_format_becomes_unreadable(value, error, message):
    store = MemoryStore()
    task = asyncio.create_task(refuse_newer_format(store))
    for each in (put_format(STORE_FORMAT), Put(FORMAT_KEY, value)):
        await asyncio.sleep(60)
        assert not task.done()
        await store.txn(Txn(success=[each]))
    with pytest.raises(error, match=message):
        await task
