"""Fixtures of the tests of workload controllers' parts."""

from collections.abc import AsyncIterator

import pytest

from tests.unit.control.controllers.workloads.parts import Parts, running_parts


@pytest.fixture
async def parts() -> AsyncIterator[Parts]:
    async with running_parts() as made:
        yield made
