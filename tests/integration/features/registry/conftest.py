import pytest

from tests.integration.access.secure_master import secure_master


@pytest.fixture
async def master(tmp_path):
    async with secure_master(tmp_path / "m1") as running:
        yield running
