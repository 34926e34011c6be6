import pytest

from tests.integration.access.secure_master import secure_master
from tests.integration.features.sign_in.identity_provider import identity_provider


@pytest.fixture
async def provider(tmp_path):
    async with identity_provider(tmp_path) as running:
        yield running


@pytest.fixture
async def master(tmp_path):
    async with secure_master(tmp_path / "m1") as running:
        yield running
