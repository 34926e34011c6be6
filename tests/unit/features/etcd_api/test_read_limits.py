"""One transaction of etcd's API cannot read the same keys again and again."""

import pytest

from orchestra.features.etcd_api.errors import EtcdError
from orchestra.features.etcd_api.read_limits import check_reads
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, DeleteRange, Put, Range, Txn
from tests.memory_store import MemoryStore


async def test_repeated_reads_are_refused():
    store = MemoryStore()
    for first in range(0, 500, 100):
        await store.txn(Txn(success=[Put(b"k%d" % number, b"") for number in range(first, first + 100)]))
    await store.txn(Txn(success=[Put(b"large", bytes(1 << 20))]))
    keys, compare = Range(b"k", b"l"), Compare(b"k", CompareTarget.MOD, CompareResult.GREATER, 0, b"l")
    check_reads(Txn(success=[keys] * 40, failure=[Range(b"large")] * 60), store.machine)
    check_reads(Txn(success=[Range(b"k", b"l", count_only=True)] * 128), store.machine)
    for txn in (
        Txn(success=[Txn(failure=[keys] * 7)] * 7),
        Txn([compare] * 50),
        Txn(success=[Range(b"large")] * 70),
    ):
        with pytest.raises(EtcdError, match="reads too much"):
            check_reads(txn, store.machine)


async def test_repeated_reads_of_deleted_keys_are_refused():
    store = MemoryStore()
    puts = [Put(b"k%d" % number, b"") for number in range(100)]
    revision = (await store.txn(Txn(success=[*puts, Put(b"large", bytes(1 << 20))]))).revision
    await store.txn(Txn(success=[DeleteRange(b"a", b"z")]))
    for reads in ([Range(b"k", b"l", revision=revision)] * 250, [Range(b"large", revision=revision)] * 70):
        with pytest.raises(EtcdError, match="reads too much"):
            check_reads(Txn(success=reads), store.machine)
    # The branch with a future revision may never run.
    check_reads(Txn(failure=[Range(b"k", revision=99)] * 2), store.machine)


async def test_repeated_reads_from_before_the_keys_were_created_are_refused():
    store = MemoryStore()
    before = (await store.txn(Txn(success=[Put(b"a", b"")]))).revision
    await store.txn(Txn(success=[Put(b"k%d" % number, b"") for number in range(100)]))
    with pytest.raises(EtcdError, match="reads too much"):
        check_reads(Txn(success=[Range(b"k", b"l", revision=before)] * 250), store.machine)
