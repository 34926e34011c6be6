"""`orchestra fleet` as a person types it, against machines with a real sshd."""

import asyncio
import re
import sys

import pytest

from scripts.harness.load import Load
from tests.integration.fleet.laptop import INVENTORY, PODS, ROLLED_OUT, Laptop, assert_bare
from tests.integration.fleet.machines import Machines
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, pytest.mark.timeout(1500)]


@pytest.mark.parametrize(
    "masters",
    [
        pytest.param(["pi1"], id="one-master"),
        pytest.param(["pi1", "pi2", "pi3"], id="three-masters", marks=pytest.mark.exhaustive),
    ],
)
async def test_the_whole_life_of_a_fleet(tmp_path, masters):
    """The fleet begins with `masters` and a worker. Later a master is added, and the third machine leaves."""
    removed = "pi3"
    with Machines(tmp_path, len(masters) + 2) as machines:
        *_, worker, added = machines.names
        laptop = Laptop(tmp_path, machines)
        (laptop.home / "fleet.yaml").write_text(INVENTORY % ", ".join([*masters, worker]))
        await laptop.type("orchestra fleet up -f fleet.yaml")
        # The machine that loses its power gets no pod, so that no request at all may fail.
        await laptop.type(
            f"orchestra cordon {worker} && orchestra apply -f examples/web.yaml && {ROLLED_OUT}"
        )
        pods = await laptop.type(PODS)
        staying = [name for name in masters if name != removed]
        async with Load([(machines.address(name), 30080) for name in staying], 1, 0.05) as load:
            machines.power_off(worker)
            said = await laptop.upgrade("9.1", code=1)
            assert f"not done on {worker}" in said
            assert len(re.findall(r"runs 9\.1", said)) == len(masters)
            await asyncio.to_thread(machines.power_on, worker)
            assert (await laptop.upgrade("9.1")).count("already") == len(masters)

            said = await laptop.upgrade(
                "9.2", edits={"orchestra/master/run.py": "\nraise SystemExit('broken')\n"}, code=1
            )
            rolled_back = rf"{worker}  runs 9\.2.*broken.*is back on 9\.1.*{worker}  runs 9\.1"
            assert re.search(rolled_back, said, re.DOTALL)
            assert await laptop.type(PODS) == pods

            await laptop.type(f"orchestra fleet add {added} --roles master,agent")
            assert added in await laptop.type("orchestra member list")
            await laptop.type(f"orchestra fleet remove {removed}")
            await laptop.type(ROLLED_OUT)
        sys.stdout.write(f"{load.tally.asked} requests\n")
        assert load.tally.failures == []
        assert load.tally.asked > 100
        found = await laptop.releases()
        if added != removed:
            assert found.pop(added)
        assert found == dict.fromkeys([*staying, worker], "9.1")
        assert removed not in await laptop.type("orchestra get nodes && orchestra member list")
        assert_bare(machines, removed)
        await laptop.type("orchestra fleet reset --yes")
        assert_bare(machines)


@pytest.mark.exhaustive
@needs("kubectl")
async def test_kubectl_uses_the_inventorys_virtual_ip_also_after_the_fleet_is_made_again(tmp_path):
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        virtual_ip = machines.address("pi1").rpartition(".")[0] + ".200"
        inventory = f"master: {{virtual-ip: {virtual_ip}}}\nhosts: [%s]\n"
        (laptop.home / "fleet.yaml").write_text(inventory % "pi1, pi2, pi3")
        await laptop.type("orchestra fleet up -f fleet.yaml")
        assert f"{virtual_ip}:7070 leads to" in await laptop.type("orchestra config kubeconfig")
        (holder,) = (name for name in machines.names if virtual_ip in machines.run(name, "ip address"))
        machines.power_off(holder)
        await laptop.type("until kubectl create configmap a --request-timeout=3s; do sleep 1; done")
        await asyncio.to_thread(machines.power_on, holder)

        await laptop.type("cp .kube/config earlier && orchestra fleet reset --yes --force")
        assert "orchestra" not in (laptop.home / ".kube/config").read_text()
        assert_bare(machines)
        # This is the file of someone who has wiped the machines without a reset.
        (laptop.home / "fleet.yaml").write_text(inventory % "pi1")
        await laptop.type("cp earlier .kube/config && orchestra fleet up -f fleet.yaml && kubectl get nodes")
