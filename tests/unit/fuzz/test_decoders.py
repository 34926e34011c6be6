"""The decoders hold for valid inputs with seeded changes. `scripts/fuzz` searches further."""

import random

import pytest

from orchestra.base.errors import BadRequest
from orchestra.pb import raft_v1_pb2 as raft
from orchestra.pb import store_v1_pb2 as store
from orchestra.store.mvcc.snapshot import restore
from orchestra.store.replication.network.encoding import decode
from tests.unit.fuzz.decoders import TARGETS


@pytest.mark.parametrize("name", TARGETS)
def test_changed_inputs_hold(name):
    (target, seeds), rng = TARGETS[name], random.Random(name)
    for seed in seeds:
        target(seed)
    for _ in range(500):
        data = bytearray(rng.choice(seeds))
        for _ in range(rng.randint(1, 3)):
            at, other, size = (
                rng.randint(0, len(data)),
                rng.randint(0, len(data)),
                rng.choice((1, 1, 1, 4, 16)),
            )
            data[at : at + size] = rng.choice(
                (rng.randbytes(size), bytes([rng.randrange(128)]), data[other : other + size], b"")
            )
        target(bytes(data))


def test_an_entry_of_an_unknown_kind_is_refused():
    messages = raft.PeerMessages(messages=[{"append_request": {"entries": [{"kind": 9}]}}])
    with pytest.raises(BadRequest, match="kind 9"):
        decode(messages, 1, 2)


def test_a_snapshot_whose_key_has_no_lease_is_refused():
    chunk = store.SnapshotChunk(
        head={"revision": 2}, history=[{"key": b"k", "mod_revision": 2, "version": 1, "lease": 7}]
    )
    with pytest.raises(ValueError, match="lease 7"):
        restore([chunk.SerializeToString()])
