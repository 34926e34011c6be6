"""Serializes the key-value state machine as a Raft snapshot, and restores it.

A snapshot is a sequence of small `SnapshotChunk` messages (protos/orchestra/pb/store_v1.proto), in this
order:

    head       the index of the last applied Raft entry, the current and compacted revisions, and the alarms
    leases     sorted by id
    base       every key as it was before the oldest event of the history
    history    the changes since then, in revision order; a record whose `version` is 0 is a deletion

A "record" is a `KeyValue`.

Taking a snapshot copies only references to immutable records, and a copy-on-write map of the current keys. So
it is fast, and the state machine can apply commands while the chunks are encoded. The references are released
as the encoding proceeds.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from orchestra.pb import store_v1_pb2 as pb
from orchestra.store.mvcc.commands import decode_alarm
from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Event, KeyValue

# Small, because a Raft leader encodes several chunks for a follower in a row, which blocks its event loop.
CHUNK_BYTES = 128 * 1024
_LEASES_PER_CHUNK = 4096
# The approximate encoded size of a record without its key and value.
_RECORD_OVERHEAD_BYTES = 32


def snapshot(machine: KvStateMachine) -> Iterator[bytes]:
    """Returns the chunks of the state at the time of the call. They are encoded lazily.

    A chunk exceeds CHUNK_BYTES by at most one record. A chunk may be empty.
    """
    head = pb.SnapshotHead(
        applied_index=machine.applied_index,
        revision=machine.revision,
        compact_revision=machine.compact_revision,
        alarms=[pb.Alarm(member=raised.member, alarm=raised.alarm) for raised in machine.alarms.raised()],
    )
    # `remaining_seconds` does not count down: it is the lease's remaining time as last recorded in the Raft
    # log.
    leases = [
        (each.lease, each.ttl_seconds, each.remaining_seconds)
        for each in sorted(machine.leases.values(), key=lambda each: each.lease)
    ]
    events = machine.history.copy()
    base_revision = events[0].kv.mod_revision - 1 if events else machine.revision
    records = chain(chain.from_iterable(machine.keys().drain()), (event.prev_kv for event in events))
    # The base has each key's record as of `base_revision`. If the key has not changed since, that is its
    # current record. Otherwise it is the `prev_kv` of the key's first event. Newer records belong to the
    # history. They become None here, which `_group_into_chunks` leaves out.
    base = (kv if kv is not None and kv.mod_revision <= base_revision else None for kv in records)
    return _chunks(head, leases, base, _drained(events))


def _drained(events: list[Event]) -> Iterator[KeyValue]:
    """Yields the events' records in order, and removes each event from the list to free it."""
    events.reverse()
    while events:
        yield events.pop().kv


def _chunks(
    head: pb.SnapshotHead,
    leases: list[tuple[int, int, int]],
    base: Iterable[KeyValue | None],
    history: Iterable[KeyValue],
) -> Iterator[bytes]:
    yield pb.SnapshotChunk(head=head).SerializeToString(deterministic=True)
    for at in range(0, len(leases), _LEASES_PER_CHUNK):
        chunk = pb.SnapshotChunk()
        for lease, ttl_seconds, remaining_seconds in leases[at : at + _LEASES_PER_CHUNK]:
            chunk.leases.add(lease=lease, ttl_seconds=ttl_seconds, remaining_seconds=remaining_seconds)
        yield chunk.SerializeToString(deterministic=True)
    for kvs in _group_into_chunks(base):
        chunk = pb.SnapshotChunk()
        for kv in kvs:
            _fill(chunk.base.add(), kv)
        yield chunk.SerializeToString(deterministic=True)
    for kvs in _group_into_chunks(history):
        chunk = pb.SnapshotChunk()
        for kv in kvs:
            _fill(chunk.history.add(), kv)
        yield chunk.SerializeToString(deterministic=True)


def _group_into_chunks(kvs: Iterable[KeyValue | None]) -> Iterator[list[KeyValue]]:
    """Groups records into chunks.

    None stands for a record that is left out. It counts towards the size too, which limits how many records
    are examined for one chunk. A chunk may therefore be empty.
    """
    records: list[KeyValue] = []
    size = 0
    for kv in kvs:
        size += _RECORD_OVERHEAD_BYTES
        if kv is not None:
            records.append(kv)
            size += len(kv.key) + len(kv.value)
        if size >= CHUNK_BYTES:
            yield records
            records = []
            size = 0
    if records:
        yield records


def _fill(message: pb.KeyValue, kv: KeyValue) -> None:
    # Setting the fields in place takes half as long as a constructor with keywords, followed by a copy.
    message.key = kv.key
    message.create_revision = kv.create_revision
    message.mod_revision = kv.mod_revision
    message.version = kv.version
    message.value = kv.value
    if kv.lease:
        message.lease = kv.lease


def restore(chunks: Iterable[bytes], known: KeyIndex[KeyValue] | None = None) -> KvStateMachine:
    """Builds a state machine from a snapshot's chunks. Raises: ValueError if they are not a valid state.

    known: the keys of the state machine that is being replaced. Equal records are reused, to save memory.
    """
    machine = KvStateMachine()
    has_head = False
    # Interns the ids of leases, so that all keys of a lease share one int object.
    lease_ids: dict[int, int] = {}

    def decode_record(message: pb.KeyValue) -> KeyValue:
        created = message.create_revision
        modified = message.mod_revision
        lease = message.lease
        if created == modified:
            # Share one int object, to save memory.
            created = modified
        kv = KeyValue(
            message.key, message.value, created, modified, message.version, lease_ids.get(lease, lease)
        )
        old = known.get(kv.key) if known else None
        return old if old is not None and old == kv else kv

    for data in chunks:
        chunk = pb.SnapshotChunk.FromString(data)
        if chunk.HasField("head"):
            head = chunk.head
            has_head = True
            machine.applied_index = head.applied_index
            machine.revision = head.revision
            machine.compact_revision = head.compact_revision
            for alarm in head.alarms:
                machine.alarms.activate(decode_alarm(alarm))
        for saved in chunk.leases:
            lease_id = lease_ids[saved.lease] = saved.lease
            machine.leases[lease_id] = Lease(lease_id, saved.ttl_seconds, saved.remaining_seconds)
        machine.load(base=map(decode_record, chunk.base), history=map(decode_record, chunk.history))
    if not has_head:
        raise ValueError("the snapshot has no head")
    # A snapshot records only each key's lease, so each lease's set of keys is rebuilt from that.
    machine.attach_leases()
    return machine
