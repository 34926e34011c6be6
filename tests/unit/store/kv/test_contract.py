"""The Store contract on the stores in this process.

To add a store, add an async context manager that yields an empty one to STORES.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import pytest

from orchestra.store.kv.contract import Store
from tests.memory_store import MemoryStore
from tests.unit.store.replication.group import QUICK, Group
from tests.unit.store.replication.members import open_member

pytest.register_assert_rewrite("tests.contract.store_contract")

from tests.contract.store_contract import StoreContract  # noqa: E402 - its asserts are to be explained


@asynccontextmanager
async def in_memory(_: Path) -> AsyncIterator[Store]:
    store = MemoryStore()
    yield store
    await store.close()


@asynccontextmanager
async def on_a_log(path: Path) -> AsyncIterator[Store]:
    async with await open_member(path / "data") as member:
        yield member.store


@asynccontextmanager
async def in_a_group(path: Path) -> AsyncIterator[Store]:
    """A follower: every request is forwarded to the leader."""
    async with Group(path, settings=QUICK) as group:
        yield (await group.followers())[0].store


STORES: dict[str, Callable[[Path], AbstractAsyncContextManager[Store]]] = {
    "memory": in_memory,
    "member": on_a_log,
    "group": in_a_group,
}


@pytest.fixture(params=STORES)
async def empty(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Store]:
    async with STORES[request.param](tmp_path) as store:
        yield store


class TestStore(StoreContract):
    """Runs the contract's tests on each store."""
