"""Sets of fields and their stored form. tests/unit/apiserver has the rules, on a store."""

import hashlib
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.memo import Memo
from orchestra.objects.ownership import field_sets, packing
from orchestra.objects.ownership.compression_dictionary import ZLIB_DICTIONARY
from orchestra.objects.ownership.entries import APPLY, UPDATE, Entries, ManagedEntry, Owner, from_messages
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.pb import meta

Path = tuple[str, ...]
STEPS = st.sampled_from(["f:a", "f:b", 'k:{"name":"é"}', "v:1"])
PATHS = st.frozensets(st.lists(STEPS, min_size=1, max_size=3).map(tuple), max_size=6)
JSON = st.recursive(
    st.sampled_from([{}, {}, [], None, 1]),
    lambda inner: st.dictionaries(STEPS | st.text('.fkv:{}"1\\ud8', max_size=5), inner, max_size=3),
    max_leaves=6,
)


def tree(paths: frozenset[Path]) -> FieldSet:
    found = {}
    for step in {path[0] for path in paths}:
        below = tree(frozenset(path[1:] for path in paths if path[0] == step and path[1:]))
        found[step] = {".": {}, **below} if below and (step,) in paths else below
    return found


def plain(entries: Entries) -> Entries:
    return {owner: entry._replace(piece=b"") for owner, entry in entries.items()}


def encoded(pack: bytes) -> bytes:
    metadata = meta.ObjectMeta(name="a", finalizers=["x/y"])
    packing.set_pack(metadata, pack)
    return metadata.SerializeToString(deterministic=True)


@given(PATHS, PATHS)
def test_sets_are_sets_of_paths(left: frozenset[Path], right: frozenset[Path]) -> None:
    assert field_sets.union(tree(left), tree(right)) == tree(left | right)
    assert field_sets.intersection(tree(left), tree(right)) == tree(left & right)
    assert field_sets.difference(tree(left), tree(right)) == tree(left - right)
    assert len(list(field_sets.paths(tree(left)))) == len(left)


@given(JSON)
def test_a_clients_set_is_refused_or_can_be_stored_and_printed(data: Any) -> None:
    try:
        fields = field_sets.parse_field_set(json.dumps(data).encode())
    except ValueError:
        return
    assert field_sets.parse_field_set(field_sets.canonical_json(fields).encode()) == fields
    assert all(path[0] in ".[" for path in field_sets.paths(fields))


@pytest.mark.parametrize(
    "text",
    [
        b"[]",
        b'{"f":{}}',
        b'{"k:1":{}}',
        b'{"f:\\ud800":{}}',
        b"\xff",
        b'{"f:a":' * 5000 + b"{}" + b"}" * 5000,
    ],
)
def test_malformed_sets(text: bytes) -> None:
    with pytest.raises(ValueError):
        field_sets.parse_field_set(text)


def test_keys_are_spelt_in_one_way() -> None:
    written = {'k:{ "protocol": "TCP", "port": 80 }': {".": {}}}
    assert field_sets.parse_field_set(json.dumps(written).encode()) == {'k:{"port":80,"protocol":"TCP"}': {}}


@given(PATHS, PATHS, st.integers(-(2**40), 2**40))
def test_a_pack_expands_to_its_entries(
    applied: frozenset[Path], written: frozenset[Path], seconds: int
) -> None:
    entries = {
        Owner("b", UPDATE, "v1", "status"): ManagedEntry("v1", tree(written), seconds),
        Owner("ä", APPLY, "", ""): ManagedEntry("v2", tree(applied), 7),
    }
    pack = packing.packed(entries)
    assert plain(packing.unpacked(pack)) == entries
    sent = meta.ObjectMeta.FromString(packing.expanded(encoded(pack)))
    assert (sent.name, [entry.manager for entry in sent.managedFields]) == ("a", ["ä", "b"])
    assert from_messages(sent.managedFields) == entries


@given(st.integers(0, 200), st.binary(max_size=4), st.integers(0, 4))
def test_a_damaged_pack_leaves_its_object_readable(at: int, noise: bytes, lost: int) -> None:
    pack = packing.packed(
        {Owner("a", APPLY, "", ""): ManagedEntry("v1", field_sets.from_paths("spec.x", "spec.replicas"), 7)}
    )
    at %= len(pack)
    damaged = pack[:at] + noise + pack[at + lost :]
    assert len(packing.unpacked(damaged)) <= 1
    assert meta.ObjectMeta.FromString(packing.expanded(encoded(damaged))).finalizers == ["x/y"]


def test_the_vocabulary_of_stored_packs_has_not_changed() -> None:
    assert hashlib.sha256(ZLIB_DICTIONARY).hexdigest()[:16] == "1b21a5237a3414ae"


def test_a_memo_stays_within_its_bound() -> None:
    memo = Memo[int, int](lambda size: (-size, size), 10_000)
    assert [memo[size] for size in (4000, 4001, 50_000)] == [-4000, -4001, -50_000]
    assert list(memo) == [4000, 4001]
    assert (memo[4002], list(memo)) == (-4002, [4002])
