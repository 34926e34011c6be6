"""The bytes in which the ObjectStore keeps objects, and those in which it hands them out."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.encoding import with_revision
from orchestra.base.errors import InternalError
from orchestra.objects import kinds
from orchestra.objects.kinds import Kind
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.contract.apis.steps import EVERY_KIND, place
from tests.memory_store import MemoryStore
from tests.unit.store.samples import sample
from tests.wire_format import occurring_twice


@EVERY_KIND
async def test_stored_bytes_have_no_resource_version(
    objects: ObjectStore, store: MemoryStore, kind: Kind
) -> None:
    await objects.create(sample(kind, "web"))
    (kv,) = (await store.range(Range(kind.key(place(kind), "web").encode()))).kvs
    assert not kind.message.FromString(kv.value).metadata.HasField("resourceVersion")
    sent = with_revision(kind, kv.key, kv.value, 123456)
    assert occurring_twice(kind.message.DESCRIPTOR, sent) == []
    assert kind.message.FromString(sent).metadata.resourceVersion == "123456"


@pytest.mark.parametrize("length", [0, 60, 100, 127, 128, 16_000, 16_383, 20_000, 2_100_000])
def test_a_revision_is_inserted_into_metadata_of_any_length(length: int) -> None:
    obj = sample(kinds.POD, "web", text="x" * length)
    for revision in (1, 2**63 - 1):
        sent = with_revision(kinds.POD, b"key", obj.SerializeToString(), revision)
        obj.metadata.resourceVersion = str(revision)
        assert kinds.POD.message.FromString(sent) == obj
        assert occurring_twice(kinds.POD.message.DESCRIPTOR, sent) == []
        obj.metadata.ClearField("resourceVersion")


def test_a_stored_resource_version_is_overridden() -> None:
    obj = sample(kinds.POD, "web")
    obj.metadata.resourceVersion = "3"
    assert (
        kinds.POD.message.FromString(
            with_revision(kinds.POD, b"key", obj.SerializeToString(), 7)
        ).metadata.resourceVersion
        == "7"
    )


@pytest.mark.parametrize(
    "value", [b"", b"\n", b"\n\xff", b"\n\xff\xff", b"\n\x05ab", b"\n\x85\x01ab", b"\xff", b"text"]
)
async def test_foreign_data_is_refused_with_its_key(
    objects: ObjectStore, store: MemoryStore, value: bytes
) -> None:
    await store.txn(Txn((), (Put(b"/registry/pods/default/x", value),)))
    foreign = "the store's key /registry/pods/default/x does not hold a Pod"
    with pytest.raises(InternalError, match=foreign):
        await objects.get_encoded(kinds.POD, "default", "x")
    with pytest.raises(InternalError, match=foreign):
        list((await objects.list_encoded(kinds.POD)).items)
    with pytest.raises(InternalError, match=foreign):
        await objects.get(kinds.POD, "default", "x")
