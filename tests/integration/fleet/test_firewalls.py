"""The rules that `orchestra fleet` keeps in a host's ufw. `test_small_fleet.py` has the short test."""

from functools import partial

import pytest

from tests.integration.fleet.laptop import Laptop
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.ufw import UFW, admitted_ports
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]


@pytest.mark.exhaustive
async def test_the_rules_follow_the_hosts_and_leave_those_of_the_owner(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        owners = f"allow from {machines.address('pi2')} to any port 4789 proto udp"
        machines.run("pi1", f"{UFW} && ufw {owners}")
        admitted = partial(admitted_ports, machines, "pi1")

        await laptop.type("orchestra fleet up pi1 pi2 --fix")
        assert (admitted("pi2"), admitted("pi3")) == ([4789, 7070], [])
        await laptop.type("orchestra fleet add pi3 --dry-run")
        assert admitted("pi3") == []
        await laptop.type("orchestra fleet add pi3 --roles master")
        assert admitted("pi3") == [7070, 7071]
        await laptop.type("orchestra fleet remove pi3 && orchestra get nodes")
        assert (admitted("pi2"), admitted("pi3")) == ([4789, 7070], [])
        await laptop.type("orchestra fleet reset --yes")
        assert machines.run("pi1", "cat /etc/ufw.rules; test ! -e /etc/orchestra").strip() == owners
