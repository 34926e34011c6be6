"""`orchestra fleet` with hosts at several sites, over real SSH and behind real NAT."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from scripts.harness.network import CENTRE
from scripts.installer.programs import TOOLS
from scripts.site_network.layout import CloudVm, Lan, PublicMachine
from tests.integration.fleet.laptop import ROLLED_OUT, Laptop, Terminal, assert_bare
from tests.integration.fleet.site_machines import LAPTOP, SiteMachines
from tests.needs import needs, needs_sites
from tests.waiting import until

pytestmark = [needs_sites, needs("haproxy", "curl"), pytest.mark.timeout(1500)]

EXPOSE = "orchestra create ingress web --rule 'web.example.com/*=web:80'"
ADDRESSES = "orchestra get ingress web -o jsonpath='{.status.loadBalancer.ingress[*].ip}'"


async def run_web_on(laptop, node):
    """Runs one pod of examples/web.yaml on a node, behind an Ingress."""
    manifest = (laptop.home / "examples/web.yaml").read_text().replace("replicas: 3", "replicas: 1")
    manifest = manifest.replace("      containers:", f"      nodeName: {node}\n      containers:")
    (laptop.home / "web.yaml").write_text(manifest)
    await laptop.type(f"orchestra apply -f web.yaml && {EXPOSE} && {ROLLED_OUT}")


async def assert_served(laptop, address, port=80):
    patience = "--retry 60 --retry-delay 1 --retry-all-errors --max-time 5"
    assert "version 1" in await laptop.type(
        f"curl -fsS {patience} -H 'Host: web.example.com' {address}:{port}"
    )


async def master_hosts(laptop):
    members = json.loads(await laptop.type("orchestra member list -o json"))["members"]
    assert {each["role"] for each in members} <= {"leader", "follower"}
    assert {each["status"] for each in members} == {"started"}
    return {each["name"]: each["apiAddress"].partition(":")[0] for each in members}


async def test_a_vm_and_two_pis_behind_nat(tmp_path):
    """The VM is behind 1:1 NAT, and is not named first. The user is at home."""
    with SiteMachines(tmp_path, [CloudVm("vm"), Lan("home", ["pi1", "pi2", LAPTOP])]) as machines:
        laptop = Laptop(tmp_path, machines)
        public = machines.network.public_address("vm")
        said = await laptop.type("orchestra fleet up pi@pi1 root@vm pi@pi2", 2)
        assert "vm is at another site than the other masters" in said
        assert_bare(machines)
        await laptop.type("orchestra fleet up pi@pi1 root@vm pi@pi2 --yes")
        home = {name: machines.address(name) for name in ("pi1", "pi2")}
        masters = await laptop.type("orchestra get nodes -l node-role.kubernetes.io/control-plane -o name")
        assert masters.split() == ["node/pi1", "node/pi2", "node/vm"]

        await run_web_on(laptop, "pi2")
        await laptop.type("orchestra member move-leader pi1")
        # The user leaves home, and reaches only the VM, which is a follower.
        with machines.network.entered(CENTRE):
            await assert_served(laptop, public)
            await until(lambda: laptop.type(ADDRESSES), lambda listed: listed == public)
            assert await master_hosts(laptop) == {"vm": public, **home}
            assert "listens on" in await laptop.type("orchestra logs deployment/web")

        await laptop.type("orchestra fleet reset --yes")
        assert_bare(machines)


@pytest.mark.exhaustive
async def test_a_vm_is_added_to_masters_at_home_and_removed(tmp_path):
    with SiteMachines(tmp_path, [PublicMachine("vm"), Lan("home", ["pi1", "pi2", LAPTOP])]) as machines:
        laptop = Laptop(tmp_path, machines)
        public = machines.network.public_address("vm")
        assert "mesh" not in await laptop.type("orchestra fleet up pi1 pi2")
        assert "inviting it to the mesh" in await laptop.type("orchestra fleet add root@vm")
        await run_web_on(laptop, "pi2")
        await assert_served(laptop, public)
        assert "starting" not in await laptop.type("orchestra fleet up")

        # The VM loses the others' keys, as if it had been off during two rotations.
        machines.power_off("vm")
        await laptop.type("orchestra wait node/vm --for=condition=Ready=Unknown --timeout=5m")
        for _ in range(2):
            await rotate_keys(laptop, "pi1", "pi2")
        await asyncio.to_thread(machines.power_on, "vm")
        assert "inviting it to the mesh" in await laptop.type("orchestra fleet up")
        await assert_served(laptop, public)

        await laptop.type("orchestra fleet reboot vm && orchestra fleet status")
        await laptop.upgrade("9.1")
        await laptop.type("orchestra fleet remove vm")
        assert_bare(machines, "vm")
        await Terminal(machines, "pi1").until("orchestra mesh status", "not needed")


async def rotate_keys(laptop, *names):
    async def key_times():
        status = json.loads(await laptop.type("orchestra mesh status -o json || true"))
        return {(each["name"], each["keySince"]) for each in status["members"] if each["name"] in names}

    before = await key_times()
    await laptop.type("orchestra mesh rotate-keys")
    await until(key_times, before.isdisjoint)


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_added_later", [False, True], ids=["at-once", "added-later"])
async def test_two_sites_with_the_same_addresses_survive_a_power_cut(tmp_path, is_added_later):
    sites = [PublicMachine("vm"), Lan("home", ["pi1", "pi2", LAPTOP]), Lan("garage", ["pi3"])]
    with SiteMachines(tmp_path, sites) as machines:
        assert machines.address("pi1") == machines.address("pi3")
        laptop = Laptop(tmp_path, machines)
        if is_added_later:
            await laptop.type("orchestra fleet up root@vm pi1 pi2 --yes && orchestra fleet add pi3")
        else:
            await laptop.type("orchestra fleet up pi3 pi1 root@vm pi2 --yes")
        hosts = await master_hosts(laptop)
        assert sorted(host.startswith("10.95.") for host in hosts.values()) == [False, True, True]
        await run_web_on(laptop, "pi3")

        async def assert_works():
            # The user's LAN reaches a master, the Ingress and the node port at a machine's own address.
            await assert_served(laptop, machines.address("pi1"))
            await assert_served(laptop, machines.address("pi1"), 30080)
            await assert_served(laptop, machines.network.public_address("vm"))
            await laptop.type(f"orchestra get nodes --server {machines.address('pi1')}:7070")

        await assert_works()
        for name in machines.names:
            machines.power_off(name)
        await asyncio.gather(*(asyncio.to_thread(machines.power_on, name) for name in machines.names))
        await laptop.type("for _ in $(seq 60); do orchestra fleet status && exit; sleep 2; done; exit 1")
        await assert_works()
        assert "starting" not in await laptop.type("orchestra fleet up")


@pytest.mark.exhaustive
async def test_sites_that_cannot_be_connected_are_refused_with_the_remedy(tmp_path):
    sites = [CloudVm("vm"), Lan("home", ["pi1", LAPTOP]), Lan("garage", ["pi2"], subnet="192.168.2.0/24")]
    with SiteMachines(tmp_path, sites) as machines:
        laptop = Laptop(tmp_path, machines)
        network = machines.network
        network.block_udp("vm")
        said = await laptop.type("orchestra fleet up root@vm pi1", 1)
        assert f"pi1 cannot reach UDP port 7072 of vm at {network.public_address('vm')}" in said
        network.unblock_udp("vm")
        assert "none of them can be reached" in await laptop.type("orchestra fleet up pi1 pi2", 1)
        file = laptop.home / "fleet.yaml"
        file.write_text("hosts: [root@vm, {host: pi1, roles: [master]}]")
        assert "Give pi1 the role agent too" in await laptop.type("orchestra fleet up -f fleet.yaml", 1)
        assert_bare(machines)

        network.forward_port("pi2", "udp", 7072, public_port=4000)
        file.write_text(
            f"hosts: [pi1, {{host: pi2, site: garage, public-address: '{network.public_address('pi2')}:4000'}}]"
        )
        await laptop.type("orchestra fleet up -f fleet.yaml")
        assert await laptop.type("orchestra get nodes -l orchestra.dev/site=garage -o name") == "node/pi2\n"

        # The port is in use, so only the agents notice that the path is broken.
        network.block_udp("garage")
        said = await laptop.type("for _ in $(seq 60); do orchestra fleet status || exit; sleep 1; done", 1)
        assert "pi2" in said
        assert "UDP" in await laptop.type("orchestra fleet up --timeout 20s", 1)


@pytest.mark.exhaustive
async def test_a_vm_joins_by_hand(tmp_path):
    with SiteMachines(tmp_path, [CloudVm("vm"), Lan("home", ["pi1", LAPTOP])]) as machines:
        laptop = Laptop(tmp_path, machines)
        public = machines.network.public_address("vm")
        orchestra = f"env XDG_CACHE_HOME={TOOLS}/laptops {Path(sys.executable).with_name('orchestra')}"
        pi = Terminal(machines, "pi1")
        vm = Terminal(machines, "vm")
        pi.root(f"{orchestra} install")
        request = vm.root(f"{orchestra} mesh request --public-address {public}").split()[0]
        invitation = pi.root(f"orchestra mesh invite {request}").split()[0]
        assert "is not for the keys" in vm.root(
            f"{orchestra} mesh accept {invitation} --data-dir /var/tmp", 1
        )
        vm.root(f"{orchestra} mesh accept {invitation}")
        join = pi.root("orchestra token create 2>/dev/null").strip()
        vm.root(f"{orchestra} install --set agent.public-address={public} --join {join}")
        await pi.until("orchestra mesh status && echo works", "works")

        # A fleet takes both in as they are.
        assert "starting" not in await laptop.type("orchestra fleet up pi1 root@vm")


@pytest.mark.exhaustive
async def test_a_pi_that_was_installed_alone_adds_a_vm(tmp_path):
    with SiteMachines(tmp_path, [CloudVm("vm"), Lan("home", ["pi1", LAPTOP])]) as machines:
        pi = Terminal(machines, "pi1")
        pi.root(f"env XDG_CACHE_HOME={TOOLS}/laptops {Path(sys.executable).with_name('orchestra')} install")
        pi.root(f"orchestra fleet add root@vm --ssh-config {machines.ssh_config}")
        assert machines.network.public_address("vm") in pi.root("orchestra get nodes -o wide")
        pi.root(f"orchestra fleet status --ssh-config {machines.ssh_config}")
