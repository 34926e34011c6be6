"""A fleet of two machines that Windows launches, and the mistakes that `orchestra fleet` refuses."""

import asyncio
import json
import shutil

import pytest

from tests.integration.fleet.laptop import INVENTORY, ROLLED_OUT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.ufw import UFW, admitted_ports
from tests.integration.fleet.wheels import wheel_of
from tests.integration.laptops.systems import WINDOWS
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
WITH_PASSWORD = "echo sesame | orchestra fleet %s --sudo-password-stdin"


@pytest.mark.parametrize(
    "is_whole",
    [pytest.param(False, id="short"), pytest.param(True, id="whole", marks=pytest.mark.exhaustive)],
)
async def test_a_small_fleet_and_its_refusals(tmp_path, is_whole):
    """The short variant leaves out the slowest steps, and goes on from Linux after the launch.

    Windows logs in again for every script, which is expensive.
    """
    with Machines(tmp_path, 2) as machines:
        laptop = Laptop(tmp_path, machines, WINDOWS, packs_bundles=is_whole)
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
        await laptop.type(WITH_PASSWORD % "up pi@pi1 pi@pi2 --fix")
        assert await laptop.type("orchestra fleet run pi2 -- echo '$HOME; id'") == "pi2  $HOME; id\n"
        assert "add --yes" in await laptop.type("orchestra fleet reset", 2)

        if not is_whole:
            laptop.system = "linux"
        edits = "# Mine.\nshutdown-grace-period: 45s\n"
        # Without its record, the host is like one that 0.7.0 has installed.
        machines.run("pi2", f"printf '{edits}' >>/etc/orchestra/agent.yaml; rm /opt/orchestra/agent-settings")
        assert "starting" not in await laptop.type(WITH_PASSWORD % "up")
        assert "has other hosts" in await laptop.type("orchestra fleet up pi9", 1)
        assert "last master" in await laptop.type(WITH_PASSWORD % "remove pi1", 1)
        assert machines.run("pi2", "grep -rlF orc1. /etc/orchestra /var/log || true") == ""

        labels = "place: garage, node-role.kubernetes.io/edge: '', orchestra.dev/proxy: false"
        file.write_text(f"hosts: [pi1, {{host: pi2, labels: {{{labels}}}}}]")
        assert "pi1  restarting" not in await laptop.type(WITH_PASSWORD % "up -f fleet.yaml --settle 0s")
        selector = "place=garage,node-role.kubernetes.io/edge,orchestra.dev/proxy=false"
        assert await laptop.type(f"orchestra get nodes -l {selector} -o name") == "node/pi2\n"
        assert edits in machines.run("pi2", "cat /etc/orchestra/agent.yaml")
        file.write_text("hosts: [pi1, {host: pi2, agent: {shutdown-grace-period: 50s}}]")
        assert "was edited" in await laptop.type(WITH_PASSWORD % "up -f fleet.yaml --dry-run", 1)
        file.write_text("hosts: [pi1]")
        assert "also has pi2" in await laptop.type("orchestra fleet reset --yes -f fleet.yaml", 2)

        if is_whole:
            await upgrade_with_drain(laptop)

        boot_id = machines.run("pi2", BOOT_ID)
        await laptop.type(WITH_PASSWORD % "reboot pi2")
        assert machines.run("pi2", BOOT_ID) != boot_id
        assert "SchedulingDisabled" not in await laptop.type(WITH_PASSWORD % "status")

        if is_whole:
            await replace_disk(laptop, machines)

        machines.power_off("pi2")
        assert "add --force" in await laptop.type("orchestra fleet remove pi2", 1)
        await laptop.type("orchestra fleet remove pi2 --force")
        assert await laptop.type("orchestra get nodes -o name") == "node/pi1\n"


async def test_masters_share_their_files_admit_each_other_and_outlive_the_list_of_hosts(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        flags = {"backup-to": "/var/backups/o", "backup-password-file": "/etc/password"}
        (laptop.home / "fleet.yaml").write_text(json.dumps({"master": flags, "hosts": ["pi1"]}))
        assert "it lacks /etc/password" in await laptop.type(
            "orchestra fleet up -f fleet.yaml --context home"
        )
        machines.run("pi1", "echo swordfish >/etc/password")
        owners = f"allow from {machines.address('pi2')} to any port 7071 proto tcp"
        machines.run("pi1", f"{UFW} && ufw {owners}")
        await laptop.type("orchestra fleet add pi2 pi3 --roles master --fix")
        assert machines.run("pi3", "stat -c %a /etc/password; cat /etc/password") == "600\nswordfish\n"

        shutil.rmtree(laptop.home / ".orchestra")
        # From now on, rules are added without --fix. Those for a master that is not named stay.
        machines.run("pi1", f"sed -i '/{machines.address('pi2')} .* 7070 /d' /etc/ufw.rules")
        await laptop.type("orchestra fleet up pi1 pi2")
        assert [admitted_ports(machines, "pi1", name) for name in ("pi2", "pi3")] == [[7070, 7071]] * 2
        assert "pi3 runs" in await laptop.type("orchestra fleet remove pi3 --force", 1)
        machines.power_off("pi3")
        await until(lambda: laptop.type("orchestra fleet remove pi3", 1), lambda said: "add --force" in said)
        assert "revoke master/pi3" in await laptop.type("orchestra fleet remove pi3 --force")
        members = json.loads(await laptop.type("orchestra member list -o json"))["members"]
        assert sorted(each["name"] for each in members) == ["pi1", "pi2"]
        assert admitted_ports(machines, "pi1", "pi3") == []
        await laptop.type("orchestra fleet reset --yes")
        assert machines.run("pi1", "cat /etc/ufw.rules; test ! -e /etc/orchestra").strip() == owners


@pytest.mark.exhaustive
async def test_a_command_waits_for_a_master_that_is_silent_for_a_while(tmp_path):
    with Machines(tmp_path, 1) as machines:
        laptop = Laptop(tmp_path, machines)
        await laptop.type("orchestra fleet up pi1")
        master = machines.run("pi1", "orchestra service status master --pid").strip()
        machines.run("pi1", f"kill -STOP {master}")
        assert "the master of pi1 does not answer" in await laptop.type(
            "orchestra fleet status --timeout 1s", 1
        )

        # The master goes on only after the first query has given up.
        wake = f"""
            until query=$(pgrep -of ' -o jso[n]'); do sleep 0.1; done
            while kill -0 $query 2>/dev/null; do sleep 0.1; done
            kill -CONT {master}
        """
        await asyncio.gather(asyncio.to_thread(machines.run, "pi1", wake), laptop.upgrade("9.1"))


async def upgrade_with_drain(laptop):
    await laptop.type(f"orchestra apply -f examples/web.yaml && {ROLLED_OUT}")
    wheel = wheel_of(laptop.home, "9.1").name
    await laptop.type(WITH_PASSWORD % f"upgrade pi2 --drain --to {wheel} --settle 0s")
    assert "pi2" not in await laptop.type("orchestra get pods -o custom-columns=:.spec.nodeName")
    assert "SchedulingDisabled" not in await laptop.type("orchestra get nodes")
    assert "this computer the older" in await laptop.type(WITH_PASSWORD % "upgrade", 1)


async def replace_disk(laptop, machines):
    machines.run("pi2", "rm /etc/cron.d/orchestra-agent")
    machines.power_off("pi2")
    machines.power_on("pi2")
    machines.run("pi2", "rm -r /etc/orchestra /opt/orchestra /var/lib/orchestra-agent")
    await laptop.type("orchestra wait node/pi2 --for=condition=Ready=Unknown --timeout=5m")
    assert "pi2  ready" in await laptop.type(WITH_PASSWORD % "up")
