"""A node's mesh whose setup is interrupted or fails in part must not cut the machine off."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.context import MeshContext
from orchestra_agent.features.mesh.node_mesh import NodeMesh
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.settings import AgentSettings
from scripts.site_network.layout import Lan
from scripts.site_network.network import SiteNetwork
from tests.needs import needs_sites
from tests.waiting import until

pytestmark = needs_sites

NAMES = KernelNames(os.getpid())
OTHER_SITE = "10.7.0.2"


@pytest.fixture
def address() -> Iterator[str]:
    """Runs the test in the network namespace of a machine, and gives it that machine's address."""
    network = SiteNetwork(os.getpid(), [Lan("home", ["pi"])], prefix="orch-setup")
    with contextlib.ExitStack() as stack:
        stack.callback(network.remove)
        network.make()
        stack.enter_context(network.entered("pi"))
        stack.callback(devices.remove_mesh, NAMES)
        yield network.address("pi")


def ip(words: str) -> str:
    return subprocess.run(["ip", *words.split()], capture_output=True, text=True, check=True).stdout


def nft(command: str) -> str:
    return subprocess.run(["nft", command], capture_output=True, text=True, check=True).stdout


def members(other_address: str = OTHER_SITE) -> pb.Mesh:
    mesh = pb.Mesh(cidr="10.95.0.0/16")
    mesh.members.add(name="pi", site="home", address="10.95.0.2")
    other = mesh.members.add(name="pc", site="office", address="10.95.0.4", local_address=other_address)
    other.keys.current = bytes(range(32))
    return mesh


def node_mesh(data_dir: Path, address: str) -> contextlib.closing[NodeMesh]:
    settings = AgentSettings("pi", [], data_dir)
    context = MeshContext(settings, NAMES, Topology(), NodeAddress(address, []), lambda: None)
    return contextlib.closing(NodeMesh(context))


def test_a_cancelled_update_keeps_the_routes_and_a_failed_write_of_keys_keeps_the_probes(tmp_path, address):
    async def scenario() -> None:
        with node_mesh(tmp_path, address) as mesh:
            await mesh.configure(members())
            update = asyncio.create_task(mesh.configure(members()))
            await asyncio.sleep(0)
            update.cancel()
            await asyncio.wait([update])
            assert NAMES.mesh_device in ip(f"route get {OTHER_SITE}")

            # With a file in place of the folder, the keys cannot be saved.
            (tmp_path / "mesh").rename(tmp_path / "moved")
            (tmp_path / "mesh").touch()
            running = asyncio.create_task(mesh.run())
            await until(lambda: "packets 0" not in nft("list table ip probes"))
            running.cancel()
            await asyncio.wait([running])

    nft("add table ip probes { chain out { type filter hook output priority 0; udp dport 7073 counter; }; }")
    asyncio.run(scenario())


def test_a_network_in_the_range_of_the_mesh_stays_reachable(tmp_path, address):
    async def scenario() -> None:
        with node_mesh(tmp_path, address) as mesh:
            await mesh.configure(members())
            assert "overlaps the address 10.95.7.1" in mesh.error

    ip("link add lan up type bridge")
    ip("address add 10.95.7.1/24 dev lan")
    asyncio.run(scenario())
    assert "dev lan" in ip("route get 10.95.7.2")
    assert f"unreachable {OTHER_SITE}" in ip("route show table 207")


def test_a_member_with_an_ipv6_address_does_not_stop_a_machine_without_ipv6(tmp_path, address):
    async def scenario() -> None:
        with node_mesh(tmp_path, address) as mesh:
            await mesh.configure(members("2001:db8::2"))
            assert mesh.error == ""

    devices.set_sysctl("ipv6/conf/all/disable_ipv6", 1)
    asyncio.run(scenario())


def test_a_master_at_the_own_mesh_address_does_not_hide_the_machines_address(address):
    async def scenario() -> None:
        node = NodeAddress("", ["10.95.0.2:7070"])
        await node.use_mesh_address("10.95.0.2")
        await node.find()
        assert (node.value, node.local) == ("10.95.0.2", address)

    ip("address add 10.95.0.2 dev lo")
    asyncio.run(scenario())
