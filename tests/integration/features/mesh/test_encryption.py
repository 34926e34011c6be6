"""Traffic that is meant to be encrypted never travels in plaintext, and only members get any through."""

import os
import select
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from orchestra.base.addresses import MIRROR_PORTS
from orchestra.hosts.services.layout import AGENT, ServiceLayout
from orchestra.objects.exposure.policy import ROUTED_NETWORKS
from orchestra_agent.features.mesh import keys
from scripts.site_network.capture import Capture
from scripts.site_network.layout import Lan, PublicMachine
from scripts.site_network.network import router_of
from tests.integration.features.mesh.clusters import (
    DATAGRAM_PORT,
    PAYLOAD,
    connected,
    echo,
    members,
    sending_datagrams,
    unencrypted,
    wait_for_kinds,
    wait_for_pods_to_connect,
)
from tests.integration.netns_cluster import ORCHESTRA, until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs_sites
from tests.waiting import DEADLINE_SECONDS

pytestmark = needs_sites


def wireguard(cluster: SitesCluster, machine: str, field: str) -> str:
    """Returns what the real `wg` shows about a machine's device. All machines share the control sockets."""
    links = cluster.run(machine, "ip", "-brief", "link").split()
    return cluster.run(machine, "wg", "show", next(each for each in links if each.startswith("orchw")), field)


def kill_wireguard_go(cluster: SitesCluster, machine: str) -> None:
    (pid,) = (
        each
        for each in cluster.network.processes(machine)
        if Path(f"/proc/{each}/comm").read_text().startswith("wireguard")
    )
    os.kill(pid, signal.SIGKILL)
    until(lambda: pid not in cluster.network.processes(machine))


@contextmanager
def replication_link(cluster: SitesCluster, one: str, other: str) -> Iterator[Callable[[float], bool]]:
    """Connects two nodes as DRBD does. Yields a function that sends PAYLOAD, and says if it arrives in time."""
    own, remote = (
        cluster.cli("get", "node", node, "-o", "jsonpath={.status.addresses[0].address}")
        for node in (one, other)
    )
    with cluster.network.entered(other):
        server = socket.create_server((remote, MIRROR_PORTS[0]))
    with cluster.network.entered(one):
        client = socket.create_connection(server.getsockname(), DEADLINE_SECONDS, source_address=(own, 0))
    with server, client, server.accept()[0] as accepted:
        assert accepted.getpeername()[0] == own

        def arrives(seconds: float = DEADLINE_SECONDS) -> bool:
            client.sendall(PAYLOAD)
            return bool(select.select([accepted], [], [], seconds)[0]) and PAYLOAD in accepted.recv(65536)

        yield arrives


def lan_can_forge_packets_into_the_mesh(cluster: SitesCluster, pods: dict[str, str]) -> bool:
    """Makes the router at home send a datagram through pi to the VM's pod, with the address of pi's pod."""
    router = router_of("home")
    cluster.run(router, "ip", "route", "add", pods["vm"], "via", cluster.network.address("pi"))
    with cluster.network.entered(router):
        outsider = socket.socket(type=socket.SOCK_DGRAM)
    with cluster.in_pod("pi"):
        insider = socket.socket(type=socket.SOCK_DGRAM)
    with cluster.in_pod("vm"):
        receiver = socket.socket(type=socket.SOCK_DGRAM)
    with outsider, insider, receiver:
        receiver.bind(("", 0))
        receiver.settimeout(30)
        target = (pods["vm"], receiver.getsockname()[1])
        outsider.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
        outsider.bind((pods["pi"], 0))
        outsider.sendto(b"forged", target)
        insider.sendto(b"genuine", target)
        first = receiver.recv(100)
    cluster.run(router, "ip", "route", "delete", pods["vm"])
    return first == b"forged"


def test_the_link_between_sites_shows_nothing_of_the_pods_whatever_happens(tmp_path: Path):
    with (
        SitesCluster(tmp_path, [PublicMachine("vm"), Lan("home", ["pi"])]) as cluster,
        cluster.network.capture("vm") as at_vm,
        cluster.network.capture("home") as at_home,
    ):
        # The VM's pod is already running when the second site appears.
        cluster.up(["vm"], ["vm"])
        pods = cluster.run_pods("vm")
        cluster.start_agent("pi")
        pods |= cluster.run_pods("pi")
        wait_for_pods_to_connect(cluster, pods)
        with (
            sending_datagrams(cluster, "pi", pods["vm"], cluster.network.address("vm")),
            sending_datagrams(cluster, "vm", pods["pi"], cluster.network.address("pi")),
            connected(cluster, "pi", pods["vm"]) as connection,
            replication_link(cluster, "pi", "vm") as replication_arrives,
        ):
            echo(connection)
            assert replication_arrives()
            assert not lan_can_forge_packets_into_the_mesh(cluster, pods)

            old_keys = {node: wireguard(cluster, node, "public-key").strip() for node in pods}
            cluster.cli("mesh", "rotate-keys")
            for node, other in (("vm", "pi"), ("pi", "vm")):
                until(lambda node=node: wireguard(cluster, node, "public-key").strip() != old_keys[node])
                until(lambda node=node, other=other: old_keys[node] not in wireguard(cluster, other, "peers"))
            echo(connection)

            # Without its agent, a node keeps its tunnel. If that ends too, nothing else takes its place.
            cluster.stop("pi")
            echo(connection)
            kill_wireguard_go(cluster, "pi")
            assert cluster.greeting("pi", pods["vm"]) == []
            # systemd-networkd, for example, deletes the routing rules of other programs.
            cluster.run("pi", "ip", "rule", "flush", "protocol", "79")
            assert cluster.greeting("pi", cluster.network.address("vm"), 10250) == []
            assert not replication_arrives(0.3)
            cluster.start_agent("pi")
            echo(connection)
            assert replication_arrives()

            kill_wireguard_go(cluster, "vm")
            echo(connection)

            # The revoked machine cannot learn of that, and keeps sending with its key.
            with cluster.in_pod("vm"):
                receiver = socket.socket(type=socket.SOCK_DGRAM)
            with receiver:
                receiver.bind(("", DATAGRAM_PORT))
                receiver.settimeout(30)
                assert receiver.recv(100) == PAYLOAD
            cluster.cli("revoke", "node/pi")
            until(lambda: not wireguard(cluster, "vm", "peers").strip())
            assert wireguard(cluster, "pi", "peers").strip()
            assert cluster.greeting("pi", pods["vm"]) == cluster.greeting("vm", pods["pi"]) == []

        for capture in (at_vm, at_home):
            assert len(capture.packets()) > 100
        assert unencrypted(at_home.packets()) == []
        assert unencrypted(at_vm.packets()) == []


def reply_of_published_port(cluster: SitesCluster, client: str, host: str) -> bytes:
    """Publishes a port of the machine "container" on a host with DNAT, as Docker does, and connects to it."""
    network = cluster.network
    cluster.run("container", "ip", "route", "add", network.address(client), "via", network.address(host))
    cluster.run(
        "container",
        "sysctl",
        "-qw",
        *(f"net.ipv4.conf.{each}.accept_redirects=0" for each in ("all", "eth0")),
    )
    chain = f"type nat hook prerouting priority -100; tcp dport 8080 dnat to {network.address('container')};"
    cluster.run(host, "nft", f"table ip docker {{ chain published {{ {chain} }}; }}")
    with network.entered("container"):
        listener = socket.create_server(("", 8080))
    with listener:
        listener.settimeout(DEADLINE_SECONDS)
        with network.entered(client):
            connection = socket.create_connection((network.address(host), 8080), DEADLINE_SECONDS)
        with connection, listener.accept()[0] as accepted:
            accepted.sendall(PAYLOAD)
            return connection.recv(len(PAYLOAD), socket.MSG_WAITALL)


def can_send(cluster: SitesCluster, machine: str, other: str) -> bool:
    with cluster.network.entered(machine), socket.socket(type=socket.SOCK_DGRAM) as sender:
        try:
            sender.sendto(b"?", (cluster.network.address(other), DATAGRAM_PORT))
        except OSError:
            return False
    return True


def run_guard(cluster: SitesCluster, machine: str, layout: ServiceLayout) -> None:
    """Runs `orchestra service guard` with the layout's /etc, before the agent's data directory is mounted."""
    script = 'mount --bind "$0" /etc; mount -t tmpfs data "$1"; shift; exec "$@"'
    folders = map(str, (layout.root / "etc", cluster.directory / machine))
    command = (sys.executable, "-P", "-c", ORCHESTRA, "service", "guard", "agent")
    cluster.run(machine, "unshare", "-m", "sh", "-ec", script, *folders, *command)


def test_a_running_cluster_on_one_lan_switches_to_encryption_and_back(tmp_path: Path):
    with SitesCluster(tmp_path, [Lan("home", ["pi1", "pi2", "container"])]) as cluster:
        service = ServiceLayout(AGENT, tmp_path / "root")
        service.config.parent.mkdir(parents=True)
        service.config.write_text("{}")
        # An earlier cluster has left this.
        service.guard_rules.touch()
        cluster.up(["pi1"], ["pi1"])
        cluster.start_agent("pi2", f"--config={service.config}")
        cluster.wait_for_nodes("pi2")
        pods = cluster.run_pods("pi1", "pi2")
        wait_for_pods_to_connect(cluster, pods)
        assert members(cluster) == {}
        assert not service.guard_rules.exists()
        assert not (tmp_path / "pi1" / "mesh").exists()
        # Only the mesh is to stop the outsider below.
        cluster.cli("annotate", "servicecidr", "kubernetes", f"{ROUTED_NETWORKS}=192.168.1.0/24")

        def is_visible_on_the_lan(connection: socket.socket) -> bool:
            with cluster.network.entered("pi2"):
                capture = Capture("eth0")
            with closing(capture):
                echo(connection)
            return any(PAYLOAD in packet for packet in capture.packets())

        with connected(cluster, "pi1", pods["pi2"]) as connection:
            assert is_visible_on_the_lan(connection)
            cluster.cli("mesh", "encrypt", "all")
            wait_for_kinds(cluster, {("pi1", "pi2"): "lan"})
            assert not is_visible_on_the_lan(connection)

            with cluster.network.entered("pi2"):
                capture = Capture("eth0")
            with closing(capture), replication_link(cluster, "pi1", "pi2") as replication_arrives:
                assert replication_arrives()
            assert capture.packets()
            assert not any(PAYLOAD in packet for packet in capture.packets())

            with cluster.network.entered("pi1"):
                capture = Capture("eth0")
            with closing(capture):
                assert reply_of_published_port(cluster, client="pi1", host="pi2") == PAYLOAD
            assert not any(PAYLOAD in packet for packet in capture.packets())

            # A boot leaves neither the agent nor its rules, until the init system runs `service guard`.
            cluster.stop("pi2")
            cluster.run("pi2", "ip", "rule", "flush", "protocol", "79")
            cluster.run("pi2", "nft", "flush", "ruleset")
            assert can_send(cluster, "pi2", "pi1")
            run_guard(cluster, "pi2", service)
            assert not can_send(cluster, "pi2", "pi1")
            cluster.start_agent("pi2", f"--config={service.config}")
            until(lambda: can_send(cluster, "pi2", "pi1"))
            assert not is_visible_on_the_lan(connection)

            # Another machine on the LAN, here the router, cannot inject packets for pods.
            with cluster.in_pod("pi2"):
                receiver = socket.socket(type=socket.SOCK_DGRAM)
            router = router_of("home")
            cluster.run(router, "ip", "route", "add", pods["pi2"], "via", cluster.network.address("pi2"))
            with cluster.network.entered(router):
                outsider = socket.socket(type=socket.SOCK_DGRAM)
            with receiver, outsider:
                receiver.bind(("", DATAGRAM_PORT))
                receiver.settimeout(30)
                outsider.sendto(b"while encrypted", (pods["pi2"], DATAGRAM_PORT))

                cluster.cli("mesh", "encrypt", "sites")
                for machine in pods:
                    until(
                        lambda machine=machine: (
                            "orchestra-mesh" not in cluster.run(machine, "nft", "list", "tables")
                        )
                    )
                    until(lambda: not service.guard_rules.exists())
                    assert "orchw" not in cluster.run(machine, "ip", "link")
                    assert "proto 79" not in cluster.run(machine, "ip", "rule")
                outsider.sendto(b"afterwards", (pods["pi2"], DATAGRAM_PORT))
                assert receiver.recv(100) == b"afterwards"
            assert is_visible_on_the_lan(connection)


def test_keys_stay_in_a_private_folder_and_a_damaged_file_is_replaced(tmp_path: Path):
    first = keys.load_or_create(tmp_path)
    assert keys.load_or_create(tmp_path) == first
    assert (tmp_path / "mesh").stat().st_mode & 0o077 == 0
    (tmp_path / "mesh" / "keys.json").write_text('{"current": ["00"]')
    assert keys.load_or_create(tmp_path).current != first.current
