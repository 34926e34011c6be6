"""A REST API on a new store in memory."""

import random

import pytest

from orchestra.apiserver import ObjectStore
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest


@pytest.fixture
async def rest() -> Rest:
    clock = ManualClock()
    objects = ObjectStore(MemoryStore(clock=clock), clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    return Rest(objects)
