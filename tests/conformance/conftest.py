"""One real cluster for each file of tests, and a namespace for each test."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import NAMESPACE
from tests.conformance.place import Place, message
from tests.integration.clusters import cluster_of, patient_client

# What a node says it has, whatever this machine is.
CAPACITY = "cpu=4,memory=4Gi,pods=110"


@pytest.fixture(scope="module")
def agent_flags() -> list[str]:
    """Many tests name made-up images, which no registry is to be asked for."""
    return ["--images=ignore"]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(agent_flags: list[str]) -> AsyncIterator[LocalCluster]:
    """A master and two ready agents. Containers that keep ending are started again without a long wait."""
    flags = ("--max-container-restart-period", "100ms", *agent_flags)
    async with cluster_of(2, capacity=CAPACITY, agent_flags=flags, keep=False) as (cluster, _):
        yield cluster


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(cluster: LocalCluster) -> AsyncIterator[Client]:
    async with patient_client(cluster.server) as client:
        yield client


@pytest_asyncio.fixture(loop_scope="module")
async def place(
    cluster: LocalCluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Place]:
    """A namespace of the test's own; it is on its way out when the test ends."""
    monkeypatch.setenv("ORCHESTRA_CONFIG", "/dev/null")
    monkeypatch.delenv("ORCHESTRA_SERVER", raising=False)
    made = await client.create(
        message({"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "conformance-"}})
    )
    name = made.metadata.name
    try:
        yield Place(client, cluster, name)
    finally:
        await client.delete_collection("pods", name, grace_seconds=0)
        await client.delete(NAMESPACE, "", name)
