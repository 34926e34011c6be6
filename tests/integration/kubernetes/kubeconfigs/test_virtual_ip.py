"""A static kubeconfig with the masters' virtual IP, while its holder is killed, frozen, cut off and stopped."""

import json
import os
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator

import pytest

from orchestra.objects.syntax.documents import read_value
from scripts.harness.network import CENTRE
from tests.integration.etcd_server import EtcdServer
from tests.integration.netns_cluster import NetnsCluster
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until_blocking

pytestmark = needs_pod_network

MASTERS = ("m1", "m2", "m3")
VIRTUAL_IPS = ("10.77.0.100", "fd77::100")


class Site:
    """Three masters on one link, each with the virtual IPs, and a client in the link's central namespace."""

    def __init__(self, machines: NetnsCluster) -> None:
        self.machines = machines
        self.network = machines.network

    def start(self, name: str) -> None:
        address = self.network.address(name)
        peers = ",".join(f"{each}={self.network.address(each)}:7071" for each in MASTERS)
        # A master that listens on one address needs a further socket for each virtual IP.
        listen = "0.0.0.0" if name == "m1" else address
        self.machines.start(
            name, "master", f"--name={name}", f"--data-dir={name}", f"--listen={listen}:7070",
            f"--advertise={address}:7070", f"--initial-cluster={peers}", f"--token={'s' * 16}",
            f"--virtual-ip={','.join(VIRTUAL_IPS)}",
        )  # fmt: skip

    def holders(self, ip: str) -> list[str]:
        found = []
        for name in MASTERS:
            with (
                self.network.entered(name),
                socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as probe,
            ):
                try:
                    probe.bind((ip, 0))
                except OSError:
                    continue
            found.append(name)
        return found

    def until_held(self, ip: str, *, but: str = "") -> str:
        """Waits until a master other than `but` has the address. Two must never have it at once."""

        def holder() -> str:
            found = self.holders(ip)
            # The machines are asked one after another, so an address that moves meanwhile is seen twice.
            assert len(found) < 2 or len(self.holders(ip)) < 2
            return found[0] if len(found) == 1 and found[0] != but else ""

        return until_blocking(holder)

    def watch(self, ip: str, tls: ssl.SSLContext, token: str) -> ssl.SSLSocket:
        """Opens a watch at an address, which the master's certificate must name."""
        with self.network.entered(CENTRE):
            connection = tls.wrap_socket(
                socket.create_connection((ip, 7070), DEADLINE_SECONDS), server_hostname=ip
            )
        request = f"GET /api/v1/pods?watch=1 HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n\r\n"
        connection.sendall(request.encode())
        assert connection.recv(4096).startswith(b"HTTP/1.1 200")
        return connection


@pytest.fixture
def site(tmp_path) -> Iterator[Site]:
    with NetnsCluster(tmp_path, MASTERS) as machines:
        machines.run(CENTRE, "ip", "address", "add", "fd77::1/64", "dev", "bridge", "nodad")
        made = Site(machines)
        for number, name in enumerate(MASTERS, 11):
            machines.run(name, "ip", "address", "add", f"fd77::{number}/64", "dev", "eth0", "nodad")
            made.start(name)
        yield made


@pytest.mark.parametrize(
    "faults",
    [
        pytest.param(["kill"], id="kill"),
        pytest.param(["freeze", "cut", "stop", "kill"], id="all-faults", marks=pytest.mark.exhaustive),
    ],
)
def test_the_address_moves_away_from_a_master_that_fails(site, kubectl, faults):
    machines, network, first_ip = site.machines, site.network, VIRTUAL_IPS[0]
    site.until_held(first_ip)
    machines.orchestra("m1", "config", "kubeconfig")
    content = read_value(kubectl.kubeconfig.read_bytes())
    assert content["clusters"][0]["cluster"]["server"] == f"https://{first_ip}:7070"
    token = content["users"][0]["user"]["token"]
    tls = ssl.create_default_context(cadata=machines.orchestra("m1", "cluster", "authority"))
    tls.verify_flags |= ssl.VERIFY_X509_STRICT

    def until_served(*, but: str) -> None:
        """Waits until both addresses serve again. The client still has the last holder's MAC address."""
        for ip in VIRTUAL_IPS:
            name = site.until_held(ip, but=but)
            mac = json.loads(machines.run(name, "ip", "-j", "link", "show", "eth0"))[0]["address"]
            if but:
                # Nothing is sent to the address meanwhile, so only the announcement can have changed this.
                neighbour = "ip", "neighbour", "show", ip
                until_blocking(lambda mac=mac, neighbour=neighbour: mac in machines.run(CENTRE, *neighbour))
            site.watch(ip, tls, token).close()

    def until_all_ready() -> None:
        urls = [f"http://{network.address(name)}:7070/readyz" for name in MASTERS]
        until_blocking(lambda: machines.ask(CENTRE, *urls), lambda statuses: statuses == ["200"] * 3)

    until_served(but="")
    for fault in faults:
        until_all_ready()
        failed = site.until_held(first_ip)
        if fault == "freeze":
            (pid,) = network.processes(failed)
            os.kill(pid, signal.SIGSTOP)
            try:
                until_served(but=failed)
            finally:
                os.kill(pid, signal.SIGCONT)
        elif fault == "cut":
            # A master without a majority still reaches the client, and must not leave its watch hanging.
            with site.watch(first_ip, tls, token) as watch:
                network.cut([failed], MASTERS)
                while watch.recv(4096):
                    pass
            until_served(but=failed)
            network.heal()
        elif fault == "stop":
            machines.stop(failed)
            assert failed not in site.holders(first_ip)
            until_served(but=failed)
            site.start(failed)
        else:
            machines.stop(failed, signal.SIGKILL)
            until_served(but=failed)
    command = machines.within(CENTRE, "kubectl", "create", "configmap", "afterwards")
    subprocess.run(command, env=kubectl.environment, check=True)


@pytest.mark.exhaustive
def test_masters_on_etcd_elect_one_holder(tmp_path):
    ip, names = VIRTUAL_IPS[0], MASTERS[:2]
    with NetnsCluster(tmp_path, MASTERS) as machines:
        site = Site(machines)
        with machines.network.entered("m3"):
            etcd = EtcdServer(tmp_path / "etcd", host=machines.network.address("m3"))
            etcd.start()
        try:
            for name in names:
                flags = f"--data-dir={name}", f"--store=etcd://{etcd.address}", f"--virtual-ip={ip}"
                listen = f"--listen={machines.network.address(name)}:7070"
                machines.start(name, "master", f"--name={name}", "--insecure", listen, *flags)
            urls = [f"http://{host}:7070/readyz" for host in (ip, *map(machines.network.address, names))]
            until_blocking(lambda: machines.ask(CENTRE, *urls) == ["200"] * 3)
            killed = site.until_held(ip)
            machines.stop(killed, signal.SIGKILL)
            site.until_held(ip, but=killed)
            until_blocking(lambda: machines.ask(CENTRE, urls[0]) == ["200"])
        finally:
            etcd.kill()


def test_an_address_of_another_machine_is_taken_only_when_that_gives_it_up(tmp_path):
    with NetnsCluster(tmp_path, MASTERS) as machines:
        site, (ipv4, ipv6) = Site(machines), VIRTUAL_IPS
        machines.run("m1", "ip", "address", "add", "fd77::11/64", "dev", "eth0", "nodad")
        machines.run("m2", "ip", "address", "add", f"{ipv6}/64", "dev", "eth0", "nodad")
        machines.run("m2", "ip", "address", "add", f"{ipv4}/24", "dev", "eth0")
        mac = json.loads(machines.run("m2", "ip", "-j", "link", "show", "eth0"))[0]["address"]
        machines.start("m1", "master", "--data-dir=m1", f"--virtual-ip={ipv4},{ipv6}")
        for ip in VIRTUAL_IPS:
            error = f"cannot hold the virtual IP {ip}, because another machine ({mac}) has it"
            until_blocking(lambda error=error: error in machines.log_of("m1"))
            assert site.holders(ip) == ["m2"]
        machines.run("m2", "ip", "address", "delete", f"{ipv4}/24", "dev", "eth0")
        assert site.until_held(ipv4) == "m1"


@pytest.mark.parametrize(
    ("through", "address", "error"),
    [
        ((), "10.77.0.11", "is this machine's own or broadcast address"),
        pytest.param((), "10.78.0.100", "none of this machine's Ethernet", marks=pytest.mark.exhaustive),
        pytest.param(
            ("setpriv", "--bounding-set=-net_admin"),
            "10.77.0.100",
            "needs root",
            marks=pytest.mark.exhaustive,
        ),
    ],
)
def test_a_master_that_cannot_have_the_address_says_so(tmp_path, through, address, error):
    with NetnsCluster(tmp_path, ["m1"]) as machines:
        machines.start("m1", "master", "--data-dir=m1", f"--virtual-ip={address}", through=through)
        until_blocking(lambda: machines.log_of("m1"), lambda log: error in log)
        assert "10.77.0.11/24" in machines.run("m1", "ip", "address")
