import pytest_asyncio

from scripts.dashboard.browser import chromium
from tests.integration.clusters import PATIENT
from tests.integration.features.dashboard.visits import site_of


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browser():
    """The one browser of a file or a batch. Each visit has a context of its own, with empty storage and an empty cache."""
    async with chromium() as started:
        yield started


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def site(browser):
    """One master and two nodes. A test keeps to a namespace of its own, and leaves the nodes as they are."""
    flags = [PATIENT, "--history-interval=1s"]
    async with site_of(browser, 2, master_flags=flags, capacity="cpu=4,memory=1Gi,pods=110") as made:
        yield made
