"""A node and its registry."""

import pytest

from tests.faulty_registry import FaultyRegistry
from tests.integration.pulling.node import Node


@pytest.fixture
async def registry():
    async with FaultyRegistry().serving() as served:
        yield served


@pytest.fixture
async def other():
    async with FaultyRegistry().serving() as served:
        yield served


@pytest.fixture
async def node(tmp_path, registry, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    made = Node(tmp_path)
    made.mirror(f"http://{registry.address}")
    await made.restart()
    yield made
    await made.close()
