"""`orchestra fleet` as a person types it, against machines with a real sshd."""

import asyncio
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from scripts.load import Load
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.wheels import wheel_of
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.long, pytest.mark.timeout(1500)]

ROOT = Path(__file__).parents[3]
PODS = "orchestra get pods --no-headers -o custom-columns=:.metadata.uid,:.status.containerStatuses[0].restartCount"
ROLLED_OUT = "orchestra rollout status deployment/web --timeout=5m"
# A busy machine must not count as a lost one.
INVENTORY = "master: {node-eviction-grace: 30s}\nhosts: [%s]\n"


class Laptop:
    """Has a checkout's examples, and knows the machines by name."""

    def __init__(self, folder, machines):
        self.home = folder / "laptop"
        (self.home / "bin").mkdir(parents=True)
        (self.home / "examples").symlink_to(ROOT / "examples")
        # ssh finds ~/.ssh/config by the user's account, not by HOME.
        ssh = shlex.join([shutil.which("ssh"), "-F", str(machines.ssh_config)])
        (self.home / "bin/ssh").write_text(f'#!/bin/sh\nexec {ssh} "$@"\n')
        (self.home / "bin/ssh").chmod(0o755)
        names = (f"resolve = {name}:30080:{machines.address(name)}\n" for name in machines.names)
        (self.home / ".curlrc").write_text("".join(names))

    async def type(self, line, code=0):
        path = f"{self.home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        process = await asyncio.create_subprocess_shell(
            line,
            cwd=self.home,
            env={"HOME": str(self.home), "PATH": path},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        said = (await process.communicate())[0].decode()
        sys.stdout.write(f"$ {line}\n{said}")
        assert process.returncode == code, said
        return said

    async def releases(self):
        rows = [line.split() for line in (await self.type("orchestra fleet status")).splitlines()[1:]]
        return {row[0]: re.match(r"[\d.]+", row[2])[0] for row in rows}

    async def upgrade(self, version, flags="", edits=None, code=0):
        wheel = await asyncio.to_thread(wheel_of, self.home, version, edits or {})
        return await self.type(f"orchestra fleet upgrade --to {wheel.name} --settle 0s {flags}", code)


def assert_bare(machines, *names):
    assert {name: left for name in names or machines.names if (left := machines.traces(name))} == {}


async def test_the_whole_life_of_a_fleet(tmp_path):
    with Machines(tmp_path, 5) as machines:
        laptop = Laptop(tmp_path, machines)
        (laptop.home / "fleet.yaml").write_text(INVENTORY % "pi1, pi2, pi3, pi4")
        await laptop.type("orchestra fleet up -f fleet.yaml")
        # The machine that loses its power gets no pod, so that no request at all may fail.
        await laptop.type(f"orchestra cordon pi4 && orchestra apply -f examples/web.yaml && {ROLLED_OUT}")
        pods = await laptop.type(PODS)
        async with Load([(machines.address(name), 30080) for name in ("pi1", "pi2")], 1, 0.02) as load:
            machines.power_off("pi4")
            said = await laptop.upgrade("9.1", code=1)
            assert "not done on pi4" in said
            assert len(re.findall(r"runs 9\.1", said)) == 3
            await asyncio.to_thread(machines.power_on, "pi4")
            assert (await laptop.upgrade("9.1")).count("already") == 3

            said = await laptop.upgrade(
                "9.2", edits={"orchestra/master/run.py": "\nraise SystemExit('broken')\n"}, code=1
            )
            assert re.search(r"pi4  runs 9\.2.*broken.*is back on 9\.1.*pi4  runs 9\.1", said, re.DOTALL)
            assert await laptop.type(PODS) == pods

            await laptop.type("orchestra fleet add pi5 --roles master,agent")
            await laptop.type("orchestra fleet remove pi3")
            await laptop.type(ROLLED_OUT)
        sys.stdout.write(f"{load.tally.asked} requests\n")
        assert load.tally.failures == []
        assert load.tally.asked > 100
        found = await laptop.releases()
        assert found.pop("pi5")
        assert found == dict.fromkeys(("pi1", "pi2", "pi4"), "9.1")
        assert "pi3" not in await laptop.type("orchestra get nodes && orchestra member list")
        assert_bare(machines, "pi3")
        await laptop.type("orchestra fleet reset --yes")
        assert_bare(machines)


async def test_six_machines_in_ten_minutes(tmp_path):
    page = (ROOT / "docs/six-machines.md").read_text()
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


async def test_a_small_fleet_and_its_refusals(tmp_path):
    with Machines(tmp_path, 2) as machines:
        laptop = Laptop(tmp_path, machines)
        file = laptop.home / "fleet.yaml"
        file.write_text(INVENTORY % "pi1, {host: pi2, name: pi1}")
        assert "nothing is installed" in await laptop.type("orchestra fleet up -f fleet.yaml", 1)
        assert_bare(machines)

        machines.require_password("pi2", "sesame")
        fleet = "echo sesame | orchestra fleet %s --sudo-password-stdin"
        await laptop.type(fleet % "up pi@pi1 pi@pi2")
        assert "starting" not in await laptop.type(fleet % "up")
        assert await laptop.type("orchestra fleet run pi2 -- echo '$HOME; id'") == "pi2  $HOME; id\n"
        assert "has other hosts" in await laptop.type("orchestra fleet up pi9", 1)
        assert "last master" in await laptop.type(fleet % "remove pi1", 1)
        assert "add --yes" in await laptop.type("orchestra fleet reset", 2)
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
