"""The Store contract on a real etcd."""

from collections.abc import AsyncIterator

import pytest

from orchestra.store.kv.contract import Store
from orchestra.store.kv.etcd import EtcdStore
from orchestra.store.mvcc.model import DeleteRange, Txn
from tests.integration.etcd_server import EtcdServer
from tests.waiting import DEADLINE_SECONDS

pytest.register_assert_rewrite("tests.contract.store_contract")

from tests.contract.store_contract import StoreContract  # noqa: E402 - its asserts are to be explained


@pytest.fixture
async def empty(etcd: EtcdServer) -> AsyncIterator[Store]:
    async with await EtcdStore.open([etcd.address], timeout_seconds=DEADLINE_SECONDS) as store:
        await store.txn(Txn(success=(DeleteRange(b"\0", b"\0"),)))
        yield store


class TestStore(StoreContract):
    """Runs the contract's tests on etcd with its default limits."""
