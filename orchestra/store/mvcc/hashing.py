"""Hashes the key-value store's keys and history, so that Raft members can detect that their data differs.

The hash depends only on the requested revision, the compact revision and the changes between them: not on
restarts, nor on when and in how many steps the history was compacted. Source: etcd's HashKV.
"""

from collections.abc import Callable
from dataclasses import dataclass
from hashlib import blake2b
from heapq import merge
from operator import attrgetter
from struct import Struct

from orchestra.store.mvcc.errors import Compacted, FutureRevision
from orchestra.store.mvcc.machine import FIRST_REVISION, KvStateMachine
from orchestra.store.mvcc.model import KeyValue

# What is hashed before a key and its value: the key's length, create_revision, mod_revision, version, lease,
# and the value's length.
_HEAD = Struct("<QQQQqQ")
_key = attrgetter("key")


@dataclass(frozen=True, slots=True)
class KeyspaceHash:
    """A 32-bit hash. Two are comparable only if they agree in `hash_revision` and in `compact_revision`."""

    hash: int
    # The newest revision that the hash covers.
    hash_revision: int
    compact_revision: int


def prepare_hash(machine: KvStateMachine, revision: int = 0) -> Callable[[], KeyspaceHash]:
    """Captures the current state, and returns a function that computes its hash.

    The hash covers the keys at the compact revision and every later change up to `revision` (0: the newest).
    The returned function may be called once, in any thread, while the state machine goes on applying
    commands. It takes about 1 µs for each key.

    Raises: FutureRevision; Compacted if `revision` is at or before the compact revision, as in etcd.
    """
    if 0 < revision <= machine.compact_revision:
        raise Compacted(machine.compact_revision)
    if revision > machine.revision:
        raise FutureRevision(revision, machine.revision)
    until = revision or machine.revision
    compacted = machine.compact_revision
    # The oldest revision whose state is still known.
    since = max(compacted, FIRST_REVISION)
    # A cheap copy-on-write copy of all current keys with their values.
    snapshot = machine.keys()
    events = machine.history.after(since)

    def compute() -> KeyspaceHash:
        digest = blake2b(digest_size=4)
        # First the state at `since`, in key order: the keys that have not changed since then, and the old
        # versions of those that have.
        unchanged = (kv for chunk in snapshot.drain() for kv in chunk if kv.mod_revision <= since)
        previous = (event.prev_kv for event in events)
        overwritten = [kv for kv in previous if kv is not None and kv.mod_revision <= since]
        for kv in merge(unchanged, sorted(overwritten, key=_key), key=_key):
            digest.update(_encoded(kv))
        for event in events:
            if event.kv.mod_revision > until:
                break
            digest.update(_encoded(event.kv))
        return KeyspaceHash(int.from_bytes(digest.digest(), "little"), until, compacted)

    return compute


def _encoded(kv: KeyValue) -> bytes:
    head = _HEAD.pack(len(kv.key), kv.create_revision, kv.mod_revision, kv.version, kv.lease, len(kv.value))
    return head + kv.key + kv.value
