"""Runs each test of this folder once for every door, on a new store in memory."""

import random
from collections.abc import AsyncIterator

import pytest

from orchestra.base.clock import ManualClock
from orchestra.store.kv.memory import MemoryStore
from orchestra.store.objects import ObjectStore
from tests.contract.apis.grpc_api import grpc_door
from tests.contract.apis.object_api import Door
from tests.contract.apis.rest_api import json_door, protobuf_door
from tests.contract.apis.store_api import store_door

DOORS = {"store": store_door, "grpc": grpc_door, "json": json_door, "protobuf": protobuf_door}


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def store(clock: ManualClock) -> MemoryStore:
    """The byte store behind the door. Tests read its revision, and compact it."""
    return MemoryStore(clock=clock)


@pytest.fixture(params=DOORS)
async def door(request: pytest.FixtureRequest, store: MemoryStore, clock: ManualClock) -> AsyncIterator[Door]:
    objects = ObjectStore(store, clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    async with DOORS[request.param](objects) as opened:
        yield opened
