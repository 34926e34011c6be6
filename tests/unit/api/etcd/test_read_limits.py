"""One transaction of etcd's API cannot read the same keys again and again."""

import pytest

from orchestra.api.etcd.errors import EtcdError
from orchestra.api.etcd.read_limits import check_reads
from orchestra.store.kv.memory import MemoryStore
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Range, Txn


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
