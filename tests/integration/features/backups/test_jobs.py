"""What a master carries from one child process to the next."""

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.job import messages_of


async def test_a_key_is_derived_once_for_all_jobs_even_if_one_fails():
    counts = []

    async def run(password):
        async for count in messages_of("tests.integration.features.backups.deriving_worker", password, "it"):
            counts.append(count)

    for _ in range(2):
        await run("right")
        with pytest.raises(OrchestraError, match="the password is wrong"):
            await run("wrong")
    assert counts == [1, 1, 0, 0]
