"""`orchestra fleet` as a person types it, against machines with a real sshd."""

import asyncio
import re
import sys

import pytest

from scripts.load import Load
from tests.integration.fleet.laptop import INVENTORY, ROLLED_OUT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.needs import needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]

PODS = "orchestra get pods --no-headers -o custom-columns=:.metadata.uid,:.status.containerStatuses[0].restartCount"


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
