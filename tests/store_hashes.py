"""Hashes by which tests compare the store's state machines."""

from hashlib import blake2b

from orchestra.store.mvcc.hashing import KeyspaceHash, prepare_hash
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.snapshot import snapshot


def state_hash(machine: KvStateMachine) -> str:
    """Returns a digest of the whole state, which is equal for state machines in the same state."""
    digest = blake2b(digest_size=16)
    for chunk in snapshot(machine):
        digest.update(chunk)
    return digest.hexdigest()


def hash_kv(machine: KvStateMachine, revision: int = 0) -> KeyspaceHash:
    return prepare_hash(machine, revision)()
