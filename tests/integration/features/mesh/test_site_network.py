"""The test network behaves like real NAT routers and links. Otherwise the tests of the mesh prove nothing."""

import contextlib
import os
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from scripts.site_network.layout import CloudVm, Lan, PublicMachine
from scripts.site_network.network import SiteNetwork
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs_sites
from tests.waiting import DEADLINE_SECONDS

pytestmark = needs_sites

PORT = 4000
SITES = (
    PublicMachine("vm"),
    CloudVm("cloud"),
    Lan("home", ["a", "a2"]),
    Lan("office", ["b"]),
    Lan("hotel", ["c"], "10.0.0.0/24", symmetric=True),
)


class Machines:
    """A UDP socket on PORT of each machine."""

    def __init__(self, network: SiteNetwork, sockets: dict[str, socket.socket]) -> None:
        self.network = network
        self.sockets = sockets

    def send(self, sender: str, receiver: str, data: bytes = b"hello", port: int = PORT) -> None:
        self.sockets[sender].sendto(data, (self.network.public_address(receiver), port))

    def source(self, sender: str, receiver: str, port: int = PORT) -> tuple[str, int]:
        """Sends a packet that must arrive, and returns the source that its receiver sees."""
        self.send(sender, receiver, b"expected", port)
        data, source = self.sockets[receiver].recvfrom(2000)
        assert data == b"expected"
        return source

    def is_dropped(self, sender: str, receiver: str) -> bool:
        self.send(sender, receiver)
        return not self.received(receiver)

    def received(self, receiver: str) -> list[bytes]:
        """Returns the packets that arrive until there is a pause."""
        found = []
        self.sockets[receiver].settimeout(0.1)
        with contextlib.suppress(TimeoutError):
            while True:
                found.append(self.sockets[receiver].recv(2000))
        self.sockets[receiver].settimeout(DEADLINE_SECONDS)
        return found


@pytest.fixture
def machines() -> Iterator[Machines]:
    network = SiteNetwork(os.getpid(), SITES)
    with contextlib.ExitStack() as stack:
        stack.callback(network.remove)
        network.make()
        sockets = {}
        for name in ("vm", "cloud", "a", "a2", "b", "c"):
            with network.entered(name):
                sockets[name] = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            sockets[name].bind(("", PORT))
            sockets[name].settimeout(DEADLINE_SECONDS)
        yield Machines(network, sockets)


def test_routers_translate_and_filter(machines: Machines) -> None:
    network = machines.network
    assert network.address("a") == network.address("b") == "192.168.1.11"
    assert machines.is_dropped("vm", "a")
    assert machines.source("a", "vm") == (network.public_address("home"), PORT)
    assert machines.source("vm", "a") == (network.address("vm"), PORT)
    assert machines.source("a2", "vm")[1] != PORT
    assert machines.source("vm", "cloud") == (network.address("vm"), PORT)
    assert machines.source("cloud", "vm") == (network.public_address("cloud"), PORT)
    assert {machines.source("c", "vm")[1], machines.source("c", "cloud")[1]} != {PORT}

    # Hole punching: the first packet opens its sender's router.
    assert machines.is_dropped("a", "b")
    assert machines.source("b", "a") == (network.public_address("office"), PORT)
    network.restart_router("home")
    assert machines.is_dropped("b", "a")

    old = network.public_address("home")
    assert network.change_public_address("home") != old
    assert machines.source("a", "vm") == (network.public_address("home"), PORT)
    network.forward_port("a2", "udp", PORT, public_port=5000)
    machines.source("cloud", "a2", 5000)


@pytest.mark.exhaustive
def test_links_break_and_heal(machines: Machines) -> None:
    network = machines.network
    network.block_udp("home")
    assert machines.is_dropped("a", "vm")
    network.unblock_udp("home")
    machines.source("a", "vm")
    network.cut_site("home")
    assert machines.is_dropped("vm", "a")
    network.heal_site("home")
    network.cut_between("home", "vm")
    assert machines.is_dropped("a", "vm")
    machines.source("a", "cloud")
    network.heal()
    network.cut(["a"], ["vm"])
    assert machines.is_dropped("a", "vm")
    network.heal()

    network.set_mtu("home", 1300)
    with network.capture("home") as capture:
        machines.send("vm", "a", bytes(1400))
        machines.sockets["a"].sendto(b"leaked", ("10.244.1.2", PORT))
        until(lambda: any(packet.endswith(b"leaked") for packet in capture.packets()))
    assert max(len(packet) for packet in capture.packets()) <= 1300


@pytest.mark.exhaustive
def test_slow_links_add_up_and_lose_packets(machines: Machines) -> None:
    network = machines.network
    network.slow_down("home", delay_ms=50)
    network.slow_down("vm", delay_ms=25)
    began = time.monotonic()
    machines.source("a", "vm")
    machines.source("vm", "a")
    assert time.monotonic() - began >= 0.15
    network.slow_down("vm")
    network.slow_down("home", loss=0.5)
    for _ in range(100):
        machines.send("a", "vm")
    assert len(until(lambda: machines.received("vm"))) < 80


@pytest.mark.exhaustive
def test_a_cluster_runs_on_a_lan(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [Lan("home", ["a", "b"])]) as cluster:
        cluster.up(["a", "b"], ["a", "b"])
        pods = cluster.run_pods("a", "b")
        until(lambda: cluster.greeting("a", pods["b"]), lambda found: found == ["b", pods["a"]])
        assert cluster.exec("b", "hostname") == "b\n"
        cluster.stop("b")
        cluster.start_agent("b")
        until(lambda: cluster.log_of("b").count("agent started") == 2)


@pytest.mark.exhaustive
def test_a_node_behind_nat_joins_a_cloud_vm(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [CloudVm("vm"), Lan("home", ["pi"])]) as cluster:
        cluster.up(["vm"], ["vm", "pi"])
        cluster.run_pods("vm", "pi")
