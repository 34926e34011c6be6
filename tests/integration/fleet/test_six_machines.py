"""Follows docs/getting-started/six-machines.md on machines with a real sshd."""

import re

import pytest

from tests.integration.fleet.laptop import ROOT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]


@pytest.mark.exhaustive
async def test_six_machines_in_ten_minutes(tmp_path):
    """CI has the page's commands on two machines, in test_small_fleet.py."""
    page = (ROOT / "docs/getting-started/six-machines.md").read_text()
    with Machines(tmp_path, 6) as machines:
        laptop, said = Laptop(tmp_path, machines), {}
        (laptop.home / "fleet.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
        for line in "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).splitlines():
            said[line] = await laptop.type(line)
            if "--dry-run" in line:
                assert_bare(machines)
        assert said["orchestra get nodes"].split().count("Ready") == 6
        assert "version 1" in said["curl http://pi6:30080/"]
        assert "SchedulingDisabled" not in said["orchestra fleet status"]
        assert_bare(machines)
