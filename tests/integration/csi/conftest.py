"""One cluster with one node for each file, and a namespace and a driver for each test."""

import uuid
from collections.abc import AsyncIterator
from pathlib import Path

import pytest_asyncio

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from tests.conformance.place import Place, message
from tests.csi_driver import CsiDriver
from tests.integration.clusters import cluster_of
from tests.integration.csi.rig import NODE_NAME, Rig


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def one_node() -> AsyncIterator[tuple[LocalCluster, Client]]:
    async with cluster_of(1, agent_flags=("--images=ignore",), keep=False) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="session")
async def rig(one_node: tuple[LocalCluster, Client], tmp_path: Path) -> AsyncIterator[Rig]:
    """The driver is not started yet. Each test has to delete its pods."""
    cluster, client = one_node
    name = f"csi-{uuid.uuid4().hex[:8]}"
    await client.create(message({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}))
    driver = CsiDriver(name, tmp_path, kubelet=cluster.data_dir / NODE_NAME / "kubelet", node_id="machine-1")
    rig = Rig(Place(client, cluster, name), driver)
    try:
        yield rig
        await rig.until_clean()
        assert not driver.violations
    finally:
        await driver.stop()
