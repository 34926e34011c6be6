"""The real clusters of the conformance tests, and a namespace for each test.

Files with the same `pytest.mark.batch` share a cluster, so their tests must leave its nodes running and remove what
they create outside their namespace. A file without the mark has a cluster of its own.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import pytest
import pytest_asyncio

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import NAMESPACE, POD
from tests.conformance.place import Place, message
from tests.integration.clusters import cluster_of, patient_client

# What a node says it has, whatever this machine is.
CAPACITY = "cpu=4,memory=4Gi,pods=110"
# Many tests name made-up images, which no registry is to be asked for.
AGENT_FLAGS = ("--images=ignore",)


@asynccontextmanager
async def two_nodes(agent_flags: Sequence[str]) -> AsyncIterator[LocalCluster]:
    """Runs a master and two ready agents. Containers that keep ending are started again without a long wait."""
    flags = ("--max-container-restart-period", "100ms", *agent_flags)
    async with cluster_of(2, capacity=CAPACITY, agent_flags=flags, keep=False) as (cluster, _):
        yield cluster


@pytest.fixture(scope="module")
def agent_flags() -> Sequence[str]:
    """A file that has a cluster of its own may override this fixture."""
    return AGENT_FLAGS


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def cluster_of_file(agent_flags: Sequence[str]) -> AsyncIterator[LocalCluster]:
    async with two_nodes(agent_flags) as cluster:
        yield cluster


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def cluster_of_batch() -> AsyncIterator[LocalCluster]:
    async with two_nodes(AGENT_FLAGS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> LocalCluster:
    is_shared = request.node.get_closest_marker("batch") is not None
    return request.getfixturevalue("cluster_of_batch" if is_shared else "cluster_of_file")


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def client(cluster: LocalCluster) -> AsyncIterator[Client]:
    async with patient_client(cluster.server) as client:
        yield client


@pytest_asyncio.fixture(loop_scope="session")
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
        # The namespace comes first, so that no controller can replace the pods.
        await client.delete(NAMESPACE, "", name)
        await client.delete_collection("pods", name, grace_seconds=0)


@pytest_asyncio.fixture(loop_scope="session")
async def empty_nodes(place: Place) -> AsyncIterator[None]:
    """The next test needs the room, so the pods have to end before it begins."""
    yield
    await place.client.delete_collection(POD, place.namespace)
    await place.until_all(POD, lambda pods: not pods)
