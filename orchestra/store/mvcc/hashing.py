"""Hashes a machine's keys and history, so that members can find out that their data differs.

The hash depends only on the requested revision, the compact revision and the changes between them: not on
restarts, nor on when and in how many steps the history was compacted. Source: etcd's HashKV.
"""

from dataclasses import dataclass
from hashlib import blake2b
from struct import Struct

from orchestra.store.mvcc.errors import Compacted, FutureRevision
from orchestra.store.mvcc.machine import FIRST_REVISION, Machine
from orchestra.store.mvcc.model import KeyValue, Range

_HEAD = Struct("<QQQQqQ")


@dataclass(frozen=True, slots=True)
class KeyspaceHash:
    """A hash of 32 bits. Comparable with one of the same hash_revision and compact_revision."""

    hash: int
    hash_revision: int
    compact_revision: int


def hash_kv(machine: Machine, revision: int = 0) -> KeyspaceHash:
    """Hashes the keys at the compact revision and every later change up to `revision` (0: the newest).

    Cost: about 1 µs for each key. Raises: FutureRevision; Compacted, also for the compact revision itself, as
    in etcd.
    """
    if 0 < revision <= machine.compact_revision:
        raise Compacted(machine.compact_revision)
    if revision > machine.revision:
        raise FutureRevision(revision, machine.revision)
    revision = revision or machine.revision
    digest = blake2b(digest_size=4)
    since = max(machine.compact_revision, FIRST_REVISION)
    for kv in machine.range(Range(b"\0", b"\0", revision=since)).kvs:
        digest.update(_encoded(kv))
    for event in machine.history.after(since):
        if event.kv.mod_revision > revision:
            break
        digest.update(_encoded(event.kv))
    return KeyspaceHash(int.from_bytes(digest.digest(), "little"), revision, machine.compact_revision)


def _encoded(kv: KeyValue) -> bytes:
    head = _HEAD.pack(len(kv.key), kv.create_revision, kv.mod_revision, kv.version, kv.lease, len(kv.value))
    return head + kv.key + kv.value
