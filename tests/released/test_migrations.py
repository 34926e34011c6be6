"""Masters start as a whole on a store that the last release has never served."""

from pathlib import Path

import pytest

from tests.released.group import MASTERS, start_master, until_masters_listen
from tests.released.site import Site
from tests.waiting import until


@pytest.mark.parametrize("release", ["0.3.0"], indirect=True)
@pytest.mark.parametrize("is_gone", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
async def test_nothing_is_written_until_the_last_master_has_started_or_is_removed(
    masters: dict[str, Path], tmp_path: Path, is_gone: bool
) -> None:
    server = "-s", f"{MASTERS['m1']}:7170"
    async with Site(tmp_path) as site:
        for name in ("m1", "m2"):
            await start_master(site, name)
        await until_masters_listen(site, "m1", "m2")
        waiting = "the store is migrated once these masters run this version: m3."
        await until(site.log("m1").read_text, lambda said: waiting in said)
        assert await site.until_done("get", "servicecidrs", "-o", "name", *server) == ""
        if is_gone:
            await site.until_done("member", "remove", "m3", *server)
        else:
            await start_master(site, "m3")
        await site.until_done("create", "configmap", "new", *server)
        assert "orchestra.dev/inherited-exposure" in await site.printed(
            "get", "servicecidrs", "-o", "yaml", *server
        )
