"""Runs each test of this folder once for every API, on a new store in memory."""

import random
from collections.abc import AsyncIterator

import pytest

from orchestra.apiserver import ObjectStore
from tests.contract.apis.grpc_api import grpc_api
from tests.contract.apis.object_api import ObjectApi
from tests.contract.apis.rest_api import json_api, protobuf_api
from tests.contract.apis.store_api import store_api
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore

APIS = {"store": store_api, "grpc": grpc_api, "json": json_api, "protobuf": protobuf_api}


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def store(clock: ManualClock) -> MemoryStore:
    """The byte store behind the API. Tests read its revision, and compact it."""
    return MemoryStore(clock=clock)


@pytest.fixture(params=APIS)
async def api(
    request: pytest.FixtureRequest, store: MemoryStore, clock: ManualClock
) -> AsyncIterator[ObjectApi]:
    objects = ObjectStore(store, clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    async with APIS[request.param](objects) as opened:
        yield opened
