import pytest

from tests.unit.control.home.cluster import sites


@pytest.fixture
async def home():
    """A cluster with the private node pi."""
    async with sites() as cluster:
        cluster.pi = await cluster.join("pi", "none", "default")
        yield cluster
