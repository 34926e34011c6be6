"""What the comparison with the model leaves out: encoding, snapshots, retention, applied entries."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.pb import store_v1_pb2 as pb
from orchestra.store.mvcc import revision_index
from orchestra.store.mvcc.commands import (
    AlarmActivate,
    AlarmDeactivate,
    Command,
    Compact,
    LeaseCheckpoint,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    decode,
    encode,
)
from orchestra.store.mvcc.errors import Compacted, FutureRevision, KeyNotFound, LeaseNotFound
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import (
    AlarmMember,
    AlarmType,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Put,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)
from orchestra.store.mvcc.retention import Retention, plan_compaction
from orchestra.store.mvcc.snapshot import CHUNK_BYTES, restore, snapshot
from tests.store_hashes import hash_kv, state_hash


def apply(machine: KvStateMachine, command: Command) -> object:
    return machine.apply(machine.applied_index + 1, command)


def put(machine: KvStateMachine, key: bytes, value: bytes = b"", lease: int = 0) -> None:
    apply(machine, Txn((), (Put(key, value, lease),)))


NUMBERS = st.integers(0, 2**62)
COMPARES = st.builds(
    Compare,
    st.binary(),
    st.sampled_from(CompareTarget),
    st.sampled_from(CompareResult),
    NUMBERS | st.binary(),
    st.binary(),
)
OPS = st.one_of(
    st.builds(
        Range,
        st.binary(),
        st.binary(),
        NUMBERS,
        NUMBERS,
        st.booleans(),
        st.booleans(),
        st.just(False),
        st.sampled_from(SortOrder),
        st.sampled_from(SortTarget),
        NUMBERS,
        NUMBERS,
        NUMBERS,
        NUMBERS,
    ),
    st.builds(Put, st.binary(), st.binary(), NUMBERS, st.booleans(), st.booleans(), st.booleans()),
    st.builds(DeleteRange, st.binary(), st.binary(), st.booleans()),
)


def tuples(items: st.SearchStrategy[object]) -> st.SearchStrategy[tuple[object, ...]]:
    return st.lists(items, max_size=3).map(tuple)


TXNS = st.builds(Txn, tuples(COMPARES), tuples(OPS), tuples(OPS))
# Transactions of plain puts only have an encoding of their own.
PLAIN_PUTS = st.builds(Put, st.binary(), st.binary(), st.sampled_from([0, 0, 7]))
PLAIN = st.builds(Txn, tuples(COMPARES), tuples(PLAIN_PUTS), tuples(OPS))
ALARMS = st.builds(AlarmMember, st.integers(0, 2**64 - 1), st.sampled_from(AlarmType))
NESTED = st.builds(Txn, tuples(COMPARES), tuples(OPS | TXNS), tuples(OPS | TXNS))
COMMANDS = st.one_of(
    NESTED,
    PLAIN,
    st.builds(LeaseGrant, NUMBERS, NUMBERS),
    st.builds(LeaseRevoke, NUMBERS),
    st.builds(LeaseExpire, tuples(NUMBERS)),
    st.builds(LeaseCheckpoint, tuples(st.tuples(NUMBERS, NUMBERS))),
    st.builds(Compact, NUMBERS),
    st.builds(AlarmActivate, ALARMS),
    st.builds(AlarmDeactivate, ALARMS),
)


@given(command=COMMANDS)
def test_commands_survive_encoding(command: Command) -> None:
    assert decode(encode(command)) == command


def test_commands_of_an_earlier_version_are_decoded() -> None:
    written = pb.Command()
    for key in (b"a", b"b"):
        written.txn.success.add().put.key = key
    assert decode(written.SerializeToString()) == Txn((), (Put(b"a", b""), Put(b"b", b"")))


def test_a_snapshot_of_an_earlier_version_is_restored() -> None:
    kv = pb.KeyValue(key=b"a", value=b"1", create_revision=2, mod_revision=2, version=1, lease=7)
    chunks = (
        pb.SnapshotChunk(head=pb.SnapshotHead(applied_index=9, revision=3, compact_revision=2)),
        pb.SnapshotChunk(leases=[pb.Lease(lease=7, ttl_seconds=10, remaining_seconds=5)]),
        pb.SnapshotChunk(base=[kv]),
        pb.SnapshotChunk(history=[pb.KeyValue(key=b"a", mod_revision=3)]),
    )
    machine = restore(chunk.SerializeToString() for chunk in chunks)
    assert (machine.applied_index, machine.revision, machine.compact_revision) == (9, 3, 2)
    assert machine.range(Range(b"a", revision=2)).kvs == [KeyValue(b"a", b"1", 2, 2, 1, 7)]
    assert machine.alarms.raised() == []


@pytest.mark.parametrize(
    "data", [b"", b"\xff\xff", b"\x7a\x00", b"\x0a\x02\x12\x00", b"\x0a\x05\x22\x03\x0a\x01a"]
)
def test_invalid_commands_are_refused(data: bytes) -> None:
    with pytest.raises(ValueError):
        decode(data)


def test_entries_must_be_applied_in_order() -> None:
    machine = KvStateMachine()
    put(machine, b"a")
    with pytest.raises(ValueError, match="entry 3 does not follow 1"):
        machine.apply(3, Txn())
    with pytest.raises(ValueError, match="entry 1 does not follow 1"):
        machine.apply(1, Txn())


def test_a_skipped_entry_counts_as_applied() -> None:
    machine = KvStateMachine()
    machine.skip(1)
    put(machine, b"a")
    assert (machine.applied_index, machine.revision) == (2, 2)
    with pytest.raises(ValueError, match="entry 4 does not follow 2"):
        machine.skip(4)


def test_a_refused_entry_counts_as_applied() -> None:
    machine = KvStateMachine()
    with pytest.raises(LeaseNotFound):
        put(machine, b"a", lease=7)
    assert (machine.applied_index, machine.revision) == (1, 1)
    put(machine, b"a")
    assert (machine.applied_index, machine.revision) == (2, 2)


def test_a_lease_without_an_id_gets_a_free_one() -> None:
    machine = KvStateMachine()
    apply(machine, LeaseGrant(2, 10))
    apply(machine, LeaseGrant(3, 10))
    granted = [apply(machine, LeaseGrant(0, 10)) for _ in range(2)]
    assert [lease.lease for lease in granted if isinstance(lease, Lease)] == [4, 5]


def test_leases_and_their_keys_are_listed() -> None:
    machine = KvStateMachine()
    for lease in (9, 7, 8):
        apply(machine, LeaseGrant(lease, 10))
    for key, lease in ((b"b", 7), (b"a", 7), (b"c", 7), (b"d", 8)):
        put(machine, key, lease=lease)
    put(machine, b"c", lease=8)
    apply(machine, Txn((), (Put(b"d", b"", ignore_lease=True),)))
    assert machine.lease_ids() == [7, 8, 9]
    assert [machine.lease_keys(lease) for lease in machine.lease_ids()] == [[b"a", b"b"], [b"c", b"d"], []]
    apply(machine, LeaseRevoke(7))
    assert machine.lease_ids() == [8, 9]
    with pytest.raises(LeaseNotFound):
        machine.lease_keys(7)


@pytest.mark.parametrize(("asked", "given"), [(-1, 1), (0, 1), (1, 1), (60, 60)])
def test_a_lease_has_a_minimum_ttl(asked: int, given: int) -> None:
    granted = apply(KvStateMachine(), LeaseGrant(7, asked))
    assert isinstance(granted, Lease)
    assert (granted.ttl_seconds, granted.remaining_seconds) == (given, given)


def test_a_put_may_keep_the_existing_value_and_lease() -> None:
    machine = KvStateMachine()
    apply(machine, LeaseGrant(7, 10))
    put(machine, b"a", b"1", lease=7)
    put(machine, b"b", b"1", lease=7)
    apply(
        machine,
        Txn((), (Put(b"a", b"2", ignore_lease=True), Put(b"b", b"", prev_kv=True, ignore_value=True))),
    )
    assert machine.range(Range(b"a", b"c")).kvs == [
        KeyValue(b"a", b"2", 2, 4, 2, 7),
        KeyValue(b"b", b"1", 3, 4, 2, 0),
    ]
    assert machine.lease_keys(7) == [b"a"]


@pytest.mark.parametrize("keep", [{"ignore_value": True}, {"ignore_lease": True}])
@pytest.mark.parametrize("depth", [0, 2])
def test_a_put_cannot_keep_the_value_of_a_missing_key(keep: dict[str, bool], depth: int) -> None:
    machine = KvStateMachine()
    txn = Txn((), (Put(b"b", b"1"), Put(b"a", b"", **keep)))
    for _ in range(depth):
        txn = Txn((), (txn,))
    with pytest.raises(KeyNotFound):
        apply(machine, txn)
    assert (len(machine), machine.revision, machine.applied_index) == (0, 1, 1)


def test_errors_of_puts_come_before_those_of_ranges() -> None:
    """As in etcd, regardless of their order in the transaction."""
    with pytest.raises(LeaseNotFound):
        apply(KvStateMachine(), Txn((), (Range(b"a", revision=99), Put(b"a", b"", 7))))


def test_a_transaction_reads_old_revisions_after_its_writes() -> None:
    machine = KvStateMachine()
    for n in range(4):
        put(machine, b"a", b"%d" % n)
    result = apply(
        machine,
        Txn((), (DeleteRange(b"a"), Range(b"a", revision=5), Range(b"\0", b"\0", revision=3), Range(b"a"))),
    )
    assert isinstance(result, TxnResult)
    reads = [[kv.value for kv in each.kvs] for each in result.responses if isinstance(each, RangeResult)]
    assert reads == [[b"3"], [b"1"], []]
    assert machine.revision == 6


def test_reads_of_old_revisions_return_the_state_then() -> None:
    """Before and after a compaction, with writes in between."""
    machine = KvStateMachine()
    seen: dict[int, list[KeyValue]] = {}
    for n in range(2000):
        key = b"%d" % (n % 37)
        if n % 11 == 0:
            apply(machine, Txn((), (DeleteRange(key),)))
        else:
            put(machine, key, b"%d" % n)
        seen[machine.revision] = list(machine.range(Range(b"\0", b"\0")).kvs)
        if n in (500, 1500):
            apply(machine, Compact(machine.revision - 300))
        if n % 100 == 99:
            for revision in range(max(machine.compact_revision, 2), machine.revision, 61):
                at = machine.range(Range(b"\0", b"\0", revision=revision))
                assert (list(at.kvs), at.count) == (seen[revision], len(seen[revision]))
                page = machine.range(Range(b"2", b"3", limit=3, revision=revision))
                kept = [kv for kv in seen[revision] if b"2" <= kv.key < b"3"]
                assert (list(page.kvs), page.count, page.more) == (kept[:3], len(kept), len(kept) > 3)
                one = machine.range(Range(b"5", revision=revision))
                assert list(one.kvs) == [kv for kv in seen[revision] if kv.key == b"5"]


@pytest.mark.parametrize("few", [1, 3, 1000])
def test_an_old_revision_is_read_in_pages_during_writes(few: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its count comes from sorted blocks of changes, from those around them, or from both."""
    monkeypatch.setattr(revision_index, "_BLOCK_KEYS", few)
    machine, rng = KvStateMachine(), random.Random(few)

    def write(times: int) -> None:
        for _ in range(times):
            key = b"%d" % rng.randrange(60)
            apply(machine, Txn((), (rng.choice((Put(key, b"x"), Put(key, b"y"), DeleteRange(key))),)))

    write(100)
    revision = machine.revision
    before = list(machine.range(Range(b"\0", b"\0")).kvs)
    for _ in range(60):
        write(rng.randrange(5))
        start, end = b"%d" % rng.randrange(60), rng.choice((b"\0", b"4", b"7"))
        kept = [kv for kv in before if kv.key >= start and (end == b"\0" or kv.key < end)]
        page = machine.range(Range(start, end, limit=5, revision=revision))
        assert (list(page.kvs), page.count, page.more) == (kept[:5], len(kept), len(kept) > 5)


def test_hashes_differ_if_the_data_differs() -> None:
    def made(*values: bytes) -> KvStateMachine:
        machine = KvStateMachine()
        for value in values:
            put(machine, b"a", value)
        return machine

    same, other = made(b"1", b"2", b"3"), made(b"1", b"2", b"3")
    assert hash_kv(same) == hash_kv(other) == hash_kv(restore(snapshot(same)))
    assert hash_kv(same) == hash_kv(same, 4)
    # Later changes do not affect the hash; overwritten values do, until they are compacted.
    assert hash_kv(same, 3) == hash_kv(made(b"1", b"2"))
    changed = made(b"0", b"2", b"3")
    assert hash_kv(same, 3).hash != hash_kv(changed, 3).hash
    for machine in (same, changed):
        apply(machine, Compact(3))
    found = hash_kv(same)
    assert found == hash_kv(changed)
    assert (found.hash_revision, found.compact_revision) == (4, 3)
    assert 0 <= found.hash < 2**32
    with pytest.raises(Compacted):
        hash_kv(same, 3)
    with pytest.raises(FutureRevision):
        hash_kv(same, 5)


def test_checkpoints_set_the_remaining_time_and_are_in_the_snapshot() -> None:
    machine = KvStateMachine()
    apply(machine, LeaseGrant(7, 100))
    apply(machine, LeaseCheckpoint(((7, 40), (8, 1))))
    assert machine.leases[7].remaining_seconds == 40
    assert restore(snapshot(machine)).leases[7].remaining_seconds == 40
    apply(machine, LeaseCheckpoint(((7, 1000),)))
    assert machine.leases[7].remaining_seconds == 100


def test_expiry_ignores_missing_leases() -> None:
    machine = KvStateMachine()
    apply(machine, LeaseGrant(7, 100))
    put(machine, b"a", lease=7)
    revision = machine.revision
    apply(machine, LeaseExpire((6, 7, 8)))
    assert (len(machine), machine.revision) == (0, revision + 1)
    apply(machine, LeaseExpire((6, 7, 8)))
    assert machine.revision == revision + 1


def test_a_snapshot_is_not_affected_by_later_commands() -> None:
    machine = KvStateMachine()
    apply(machine, LeaseGrant(7, 100))
    for n in range(50):
        put(machine, b"%d" % n, b"before", lease=7 if n % 2 else 0)
    apply(machine, Compact(20))
    before = state_hash(machine)
    chunks = snapshot(machine)
    apply(machine, Txn((), (DeleteRange(b"\0", b"\0"),)))
    put(machine, b"new")
    apply(machine, LeaseRevoke(7))
    apply(machine, Compact(machine.revision))
    restored = restore(chunks)
    assert state_hash(restored) == before != state_hash(machine)
    assert len(restored.leases[7].keys) == 25


def test_chunks_are_bounded() -> None:
    machine = KvStateMachine()
    for n in range(200):
        put(machine, b"%d" % (n % 150), bytes(10_000))
    sizes = [len(chunk) for chunk in snapshot(machine)]
    assert len(sizes) > 200 * 10_000 // CHUNK_BYTES
    assert max(sizes) < CHUNK_BYTES + 20_000


def test_a_snapshot_without_a_head_is_refused() -> None:
    with pytest.raises(ValueError, match="no head"):
        restore([pb.SnapshotChunk().SerializeToString()])


def test_history_is_compacted_by_revisions() -> None:
    machine, retention = KvStateMachine(), Retention(revisions=100)
    planned = []
    for _ in range(500):
        put(machine, b"k")
        compact = plan_compaction(machine, retention)
        if compact:
            apply(machine, compact)
            planned.append(machine.revision - compact.revision)
    # Compactions are rare, and leave exactly the retained revisions.
    assert set(planned) == {100}
    assert 30 < len(planned) < 50
    assert len(machine.history) <= 111


def test_history_is_compacted_by_bytes() -> None:
    machine, retention = KvStateMachine(), Retention(value_bytes=10_000)
    for n in range(300):
        put(machine, b"k", bytes(1000 if n % 10 else 9000))
        compact = plan_compaction(machine, retention)
        if compact:
            apply(machine, compact)
        assert machine.history.value_bytes <= 2 * 10_000


def test_a_value_larger_than_the_limit_causes_one_compaction() -> None:
    machine, retention = KvStateMachine(), Retention(value_bytes=10)
    put(machine, b"k", bytes(100))
    compact = plan_compaction(machine, retention)
    assert compact is not None
    apply(machine, compact)
    assert plan_compaction(machine, retention) is None


def test_a_large_store_keeps_more_history_and_compacts_it_in_steps() -> None:
    machine, retention = KvStateMachine(), Retention(revisions=4000, baseline_keys=100, revisions_growth=3)
    for n in range(17_000):
        put(machine, b"%d" % (n % 1000))
    steps = []
    while compact := plan_compaction(machine, retention):
        before = len(machine.history)
        apply(machine, compact)
        steps.append(before - len(machine.history))
    assert 12_000 <= len(machine.history) <= 13_200
    assert len(steps) > 1
    assert max(steps) <= 2000


def test_a_watch_of_a_rare_key_searches_a_long_history_in_steps() -> None:
    machine = KvStateMachine()
    for _ in range(100):
        put(machine, b"often")
    put(machine, b"rare")
    events, following = machine.events_since(2, b"rare", limit=4)
    assert not events
    assert following is not None
    assert [event.kv.key for event in machine.events_since(following, b"rare", limit=4)[0]] == [b"rare"]


def test_a_restored_machine_shares_the_records_that_have_not_changed() -> None:
    machine = KvStateMachine()
    put(machine, b"same", b"1")
    put(machine, b"changed", b"1")
    known = machine.keys()
    put(machine, b"changed", b"2")
    restored = restore(snapshot(machine), known)
    assert state_hash(restored) == state_hash(machine)
    assert restored.range(Range(b"same")).kvs[0] is known.get(b"same")


def test_dismantling_a_machine_leaves_its_snapshot_whole() -> None:
    machine = KvStateMachine()
    for n in range(1500):
        put(machine, b"%d" % (n % 700))
    apply(machine, Compact(100))
    before, chunks = state_hash(machine), snapshot(machine)
    assert len(list(machine.dismantle())) > 3
    assert len(machine) == len(machine.history) == 0
    assert state_hash(restore(chunks)) == before
