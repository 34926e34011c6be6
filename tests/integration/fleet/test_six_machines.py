"""Follows docs/six-machines.md on machines with a real sshd."""

import re

import pytest

from tests.integration.fleet.laptop import ROOT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]


def page_for(count: int) -> str:
    """Returns the page as it would read for only the first `count` machines."""
    page = (ROOT / "docs/six-machines.md").read_text()
    for number in range(count + 1, 7):
        page = page.replace(f", pi{number}", "")
    return page.replace("pi6", f"pi{count}")


@pytest.mark.parametrize("count", [3, pytest.param(6, marks=pytest.mark.exhaustive)])
async def test_six_machines_in_ten_minutes(tmp_path, count):
    page = page_for(count)
    with Machines(tmp_path, count) as machines:
        laptop, said = Laptop(tmp_path, machines), {}
        (laptop.home / "fleet.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
        for line in "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).splitlines():
            said[line] = await laptop.type(line)
            if "--dry-run" in line:
                assert_bare(machines)
        assert said["orchestra get nodes"].split().count("Ready") == count
        assert "version 1" in said[f"curl http://pi{count}:30080/"]
        assert "SchedulingDisabled" not in said["orchestra fleet status"]
        assert_bare(machines)
