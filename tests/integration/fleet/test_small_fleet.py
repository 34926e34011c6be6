"""A fleet of two machines that Windows launches, and the mistakes that `orchestra fleet` refuses."""

import pytest

from tests.integration.fleet.laptop import INVENTORY, ROLLED_OUT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.wheels import wheel_of
from tests.integration.laptops.systems import WINDOWS
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.mark.parametrize("later_system", ["linux", pytest.param(WINDOWS, marks=pytest.mark.exhaustive)])
async def test_a_small_fleet_and_its_refusals(tmp_path, later_system):
    """Windows logs in again for every script, which is expensive. So `later_system` goes on after the launch."""
    with Machines(tmp_path, 2) as machines:
        laptop = Laptop(tmp_path, machines, WINDOWS)
        file = laptop.home / "fleet.yaml"
        file.write_text(
            INVENTORY % "pi1, {host: pi2, name: pi1, agent: {eviction-hard: [memory.available<1Mi]}}"
        )
        assert "nothing is installed" in await laptop.type("orchestra fleet up -f fleet.yaml", 1)
        assert_bare(machines)
        plan = await laptop.type("orchestra fleet up pi1 pi2 --dry-run")
        assert "make it the master pi1" in plan
        assert "make it the agent pi2" in plan
        assert_bare(machines)

        machines.require_password("pi2", "sesame")
        fleet = "echo sesame | orchestra fleet %s --sudo-password-stdin"
        await laptop.type(fleet % "up pi@pi1 pi@pi2 --fix")
        assert await laptop.type("orchestra fleet run pi2 -- echo '$HOME; id'") == "pi2  $HOME; id\n"
        assert "add --yes" in await laptop.type("orchestra fleet reset", 2)

        laptop.system = later_system
        assert "starting" not in await laptop.type(fleet % "up")
        assert "has other hosts" in await laptop.type("orchestra fleet up pi9", 1)
        assert "last master" in await laptop.type(fleet % "remove pi1", 1)
        assert machines.run("pi2", "grep -rlF orc1. /etc/orchestra /var/log || true") == ""

        file.write_text("hosts: [pi1, {host: pi2, labels: {place: garage}}]")
        assert "pi1  restarting" not in await laptop.type(fleet % "up -f fleet.yaml --settle 0s")
        assert await laptop.type("orchestra get nodes -l place=garage -o name") == "node/pi2\n"

        await laptop.type(f"orchestra apply -f examples/web.yaml && {ROLLED_OUT}")
        wheel = wheel_of(laptop.home, "9.1").name
        await laptop.type(fleet % f"upgrade pi2 --drain --to {wheel} --settle 0s")
        assert "pi2" not in await laptop.type("orchestra get pods -o custom-columns=:.spec.nodeName")
        assert "SchedulingDisabled" not in await laptop.type("orchestra get nodes")
        assert "this computer the older" in await laptop.type(fleet % "upgrade", 1)

        boot_id = machines.run("pi2", BOOT_ID)
        await laptop.type(fleet % "reboot pi2")
        assert machines.run("pi2", BOOT_ID) != boot_id
        assert "SchedulingDisabled" not in await laptop.type(fleet % "status")

        # A new disk.
        machines.run("pi2", "rm /etc/cron.d/orchestra-agent")
        machines.power_off("pi2")
        machines.power_on("pi2")
        machines.run("pi2", "rm -r /etc/orchestra /opt/orchestra /var/lib/orchestra-agent")
        await laptop.type("orchestra wait node/pi2 --for=condition=Ready=Unknown --timeout=5m")
        assert "pi2  ready" in await laptop.type(fleet % "up")

        machines.power_off("pi2")
        assert "add --force" in await laptop.type("orchestra fleet remove pi2", 1)
        await laptop.type("orchestra fleet remove pi2 --force")
        assert await laptop.type("orchestra get nodes -o name") == "node/pi1\n"
