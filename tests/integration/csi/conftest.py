"""One cluster with one node for all files, and a namespace and a driver for each test."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest_asyncio

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from tests.integration.clusters import cluster_of
from tests.integration.csi.rig import Rig, new_rig


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def one_node() -> AsyncIterator[tuple[LocalCluster, Client]]:
    async with cluster_of(1, agent_flags=("--images=ignore",), keep=False) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="session")
async def rig(one_node: tuple[LocalCluster, Client], tmp_path: Path) -> AsyncIterator[Rig]:
    """The driver is not started yet. Each test has to delete its pods."""
    rig = await new_rig(*one_node, tmp_path)
    try:
        yield rig
        await rig.until_clean()
        assert not rig.driver.violations
    finally:
        await rig.driver.stop()
