"""Encodes a machine's state as a stream of bounded chunks, and restores it.

A snapshot shares the machine's immutable records and the leaves of its index, so it begins at once, and the
machine can apply commands while the chunks are encoded. What has been encoded is freed step by step.
"""

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import chain

from orchestra.pb import store_v1_pb2 as pb
from orchestra.store.mvcc.commands import decode_alarm
from orchestra.store.mvcc.keyindex import KeyIndex
from orchestra.store.mvcc.leases import Lease
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import Event, KeyValue

# A leader encodes Raft's whole window of chunks in one turn of its loop.
CHUNK_BYTES = 128 * 1024
_LEASES_PER_CHUNK = 4096


def snapshot(machine: Machine) -> Iterator[bytes]:
    """The chunks of the machine's state at the time of the call; encoded lazily.

    Bound: a chunk has CHUNK_BYTES and one more value at most. It may be empty.
    """
    head = pb.SnapshotHead(
        applied_index=machine.applied_index,
        revision=machine.revision,
        compact_revision=machine.compact_revision,
        alarms=[pb.Alarm(member=each.member, alarm=each.alarm) for each in machine.alarms.raised()],
    )
    leases = [
        (each.lease, each.ttl_seconds, each.remaining_seconds)
        for each in sorted(machine.leases.values(), key=lambda lease: lease.lease)
    ]
    events = machine.history.copy()
    last = events[0].kv.mod_revision - 1 if events else machine.revision
    keys = chain(chain.from_iterable(machine.keys().drain()), (event.prev_kv for event in events))
    # Before the history there were the keys that it has not changed, and the first states of the others.
    base = (kv if kv is not None and kv.mod_revision <= last else None for kv in keys)
    return _chunks(head, leases, base, _drained(events))


def _drained(events: list[Event]) -> Iterator[KeyValue]:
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
    for kvs in _bounded(base):
        chunk = pb.SnapshotChunk()
        for kv in kvs:
            _fill(chunk.base.add(), kv)
        yield chunk.SerializeToString(deterministic=True)
    for kvs in _bounded(history):
        chunk = pb.SnapshotChunk()
        for kv in kvs:
            _fill(chunk.history.add(), kv)
        yield chunk.SerializeToString(deterministic=True)


def _bounded(kvs: Iterable[KeyValue | None]) -> Iterator[list[KeyValue]]:
    """Groups the records of each chunk. None stands for a skipped one, which counts as work too."""
    gathered: list[KeyValue] = []
    size = 0
    for kv in kvs:
        size += 32
        if kv is not None:
            gathered.append(kv)
            size += len(kv.key) + len(kv.value)
        if size >= CHUNK_BYTES:
            yield gathered
            gathered = []
            size = 0
    if gathered:
        yield gathered


def _fill(message: pb.KeyValue, kv: KeyValue) -> None:
    # Field by field, in place: half the cost of a constructor with keywords and a copy.
    message.key = kv.key
    message.create_revision = kv.create_revision
    message.mod_revision = kv.mod_revision
    message.version = kv.version
    message.value = kv.value
    if kv.lease:
        message.lease = kv.lease


def restore(chunks: Iterable[bytes], known: KeyIndex[KeyValue] | None = None) -> Machine:
    """The machine restored from a snapshot's chunks. Raises: ValueError if they make no valid state.

    known: the keys of an older machine, whose unchanged records the new one shares.
    """
    machine = Machine()
    has_head = False
    # One object for each lease's id.
    ids: dict[int, int] = {}

    def decoded(message: pb.KeyValue) -> KeyValue:
        created = message.create_revision
        modified = message.mod_revision
        lease = message.lease
        created = modified if created == modified else created
        kv = KeyValue(message.key, message.value, created, modified, message.version, ids.get(lease, lease))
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
        for each in chunk.leases:
            lease = ids[each.lease] = each.lease
            machine.leases[lease] = Lease(lease, each.ttl_seconds, each.remaining_seconds)
        machine.load(map(decoded, chunk.base), map(decoded, chunk.history))
    if not has_head:
        raise ValueError("the snapshot has no head")
    machine.attach_leases()
    return machine


def state_hash(machine: Machine) -> str:
    """A digest of the whole state: equal for machines in the same state."""
    digest = blake2b(digest_size=16)
    for chunk in snapshot(machine):
        digest.update(chunk)
    return digest.hexdigest()
