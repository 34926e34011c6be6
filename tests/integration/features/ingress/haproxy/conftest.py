from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.features.ingress.haproxy.rig import Rig, new_rig
from tests.needs import require


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    require("haproxy")
    async with new_rig(tmp_path) as made:
        yield made
