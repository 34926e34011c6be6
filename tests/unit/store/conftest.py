"""Fixtures: a MemoryStore on a manual clock, and an ObjectStore on it."""

import random

import pytest

from orchestra.apiserver import ObjectStore
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def store(clock: ManualClock) -> MemoryStore:
    return MemoryStore(clock=clock)


@pytest.fixture
async def objects(store: MemoryStore, clock: ManualClock) -> ObjectStore:
    made = ObjectStore(store, clock=clock, rng=random.Random(7))
    await made.ensure_namespaces()
    return made
