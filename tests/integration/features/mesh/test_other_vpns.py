"""The mesh and the owner's other VPNs work beside each other, whichever starts first.

The tunnels are real WireGuard, with the routing of Tailscale, wg-quick or OpenVPN. Each leads from `pi` to
`vm`, which are also the nodes. `nas` and `web` are outside the cluster.
"""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from orchestra.objects.network.sites import MESH_PORT
from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.mesh.clusters import (
    DATAGRAM_PORT,
    PAYLOAD,
    connected,
    echo,
    sending_datagrams,
    wait_for_pods_to_connect,
)
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("wg", "wg-quick")]

SITES = [PublicMachine("vm"), PublicMachine("web"), Lan("home", ["pi", "nas"])]
TUNNEL_ADDRESSES = {"vm": "100.64.0.1", "pi": "100.64.0.2"}
TAILSCALE_MARK = 0x80000


def shell(cluster: SitesCluster, machine: str, *lines: str) -> None:
    cluster.run(machine, "sh", "-ec", "\n".join(lines))


def device_of(machine: str) -> str:
    """All machines share the folder of wireguard-go's sockets."""
    return f"t{os.getpid()}{machine}"


def source_seen(cluster: SitesCluster, client: str, server: str, address: str, mark: int = 0) -> str:
    """Connects two machines, and returns the client's address as the server sees it. Raises: OSError."""
    with cluster.network.entered(server):
        listener = socket.create_server(("", 0))
    with cluster.network.entered(client):
        connection = socket.socket()
    with listener, connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        connection.settimeout(1)
        listener.settimeout(1)
        connection.connect((address, listener.getsockname()[1]))
        accepted, (source, _) = listener.accept()
        accepted.close()
    return source


def wait_for_source(cluster: SitesCluster, client: str, server: str, address: str, source: str) -> None:
    def attempt() -> str:
        try:
            return source_seen(cluster, client, server, address)
        except OSError as error:
            return str(error)

    until(attempt, lambda found: found.startswith(source), what=f"the source of {client} at {address}")


@contextmanager
def tunnel(cluster: SitesCluster, port: int, settings: str) -> Iterator[None]:
    """Connects `pi` to a port of `vm` with wg-quick. `settings` are further lines of the client's interface."""
    private = {each: subprocess.check_output(["wg", "genkey"], text=True) for each in TUNNEL_ADDRESSES}
    public = {
        each: subprocess.check_output(["wg", "pubkey"], input=key, text=True) for each, key in private.items()
    }
    rest = {
        "vm": f"ListenPort = {port}\nTable = off\n[Peer]\nPublicKey = {public['pi']}",
        "pi": f"{settings}\n[Peer]\nPublicKey = {public['vm']}PersistentKeepalive = 1\n"
        f"Endpoint = {cluster.network.address('vm')}:{port}\n",
    }
    with ExitStack() as stack:
        for machine, address in TUNNEL_ADDRESSES.items():
            path = cluster.directory / f"{device_of(machine)}.conf"
            path.touch(0o600)
            path.write_text(
                f"[Interface]\nPrivateKey = {private[machine]}Address = {address}/24\nMTU = 1280\n"
                f"{rest[machine]}AllowedIPs = 0.0.0.0/0\n"
            )
            shell(cluster, machine, f"wg-quick up {path} >&2")
            stack.callback(cluster.run, machine, "wg-quick", "down", str(path))
        yield


@contextmanager
def tailscale(cluster: SitesCluster) -> Iterator[None]:
    rules = [
        *(
            f"pref {priority} fwmark {TAILSCALE_MARK}/0xff0000 {action}"
            for priority, action in ((5210, "lookup main"), (5230, "lookup default"), (5250, "unreachable"))
        ),
        "pref 5270 lookup 52",
    ]
    with tunnel(cluster, 41641, "Table = off"), ExitStack() as stack:
        for machine in TUNNEL_ADDRESSES:
            shell(cluster, machine, f"wg set {device_of(machine)} fwmark {TAILSCALE_MARK}")
            shell(cluster, machine, *(f"ip rule add {rule}" for rule in rules))
            stack.callback(shell, cluster, machine, *(f"ip rule delete {rule}" for rule in rules))
        yield


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SitesCluster]:
    """The nodes join while a full tunnel is up already."""
    directory: Path = tmp_path_factory.mktemp("vpns")
    with SitesCluster(directory, SITES) as cluster:
        for machine in TUNNEL_ADDRESSES:
            shell(
                cluster,
                machine,
                "sysctl -qw net.ipv4.ip_forward=1",
                "nft add table ip owner",
                "nft add chain ip owner leaving '{ type nat hook postrouting priority 100; }'",
                "nft add rule ip owner leaving oifname eth0 ip saddr 100.64.0.0/24 masquerade",
            )
        with tunnel(cluster, 51820, ""):
            cluster.up(["vm"], ["vm", "pi"])
            cluster.run_pods("vm", "pi")
            check_both_work(cluster)
        yield cluster


def check_both_work(cluster: SitesCluster) -> None:
    """Checks the mesh and its encryption, and that the other VPN does not depend on the mesh."""
    network = cluster.network
    pods = {node: cluster.read("pod", node)["status"]["podIP"] for node in TUNNEL_ADDRESSES}
    with (
        network.capture("home") as capture,
        sending_datagrams(cluster, "pi", pods["vm"], network.address("vm")),
        sending_datagrams(cluster, "vm", pods["pi"], network.address("pi")),
    ):
        wait_for_pods_to_connect(cluster, pods)
        with connected(cluster, "pi", pods["vm"]) as connection:
            echo(connection)
        for client, server in (("pi", "vm"), ("vm", "pi")):
            wait_for_source(cluster, client, server, network.address(server), "10.95.")
        with network.entered("pi"):
            socket.create_connection(("10.96.0.1", 443), 30).close()
    assert not any(PAYLOAD in packet for packet in capture.packets())

    shell(
        cluster,
        "vm",
        "nft add table ip closed",
        "nft add chain ip closed in '{ type filter hook input priority 0; }'",
        f"nft add rule ip closed in udp dport {MESH_PORT} drop",
    )
    try:
        for client, server in (("pi", "vm"), ("vm", "pi")):
            wait_for_source(cluster, client, server, TUNNEL_ADDRESSES[server], TUNNEL_ADDRESSES[client])
    finally:
        shell(cluster, "vm", "nft delete table ip closed")


def check_exit_node(cluster: SitesCluster) -> None:
    wait_for_source(cluster, "pi", "web", cluster.network.address("web"), cluster.network.address("vm"))


def test_tailscale_keeps_its_subnet_routes_and_its_exit_node(cluster: SitesCluster):
    network = cluster.network
    with tailscale(cluster):
        shell(cluster, "vm", f"ip route add 192.168.1.0/24 dev {device_of('vm')} table 52")
        check_both_work(cluster)
        wait_for_source(cluster, "vm", "nas", network.address("nas"), network.address("pi"))
        # Its control server may run on a node.
        seen = source_seen(cluster, "pi", "vm", network.address("vm"), TAILSCALE_MARK)
        assert seen == network.public_address("home")

        shell(cluster, "pi", f"ip route add default dev {device_of('pi')} table 52")
        check_both_work(cluster)
        check_exit_node(cluster)


def test_a_full_tunnel_of_wg_quick_may_start_later_and_have_any_port_and_mark(cluster: SitesCluster):
    # Until the agent sees the tunnel, its packets enter the mesh. They have to leave it again.
    cluster.stop("pi")
    with tunnel(cluster, 4444, "FwMark = 77"):
        cluster.start_agent("pi")
        check_both_work(cluster)
        check_exit_node(cluster)
    # The rules do not creep forward with each start of the tunnel.
    until(lambda: cluster.run("pi", "ip", "rule").splitlines()[1], lambda line: line.startswith("32690:"))


def test_a_vpn_may_take_the_default_route_with_plain_routes(cluster: SitesCluster):
    with tunnel(cluster, 1194, "Table = off"):
        shell(
            cluster,
            "pi",
            f"ip route replace {cluster.network.address('vm')} via 192.168.1.1",
            *(f"ip route add {half} dev {device_of('pi')}" for half in ("0.0.0.0/1", "128.0.0.0/1")),
        )
        check_both_work(cluster)
        check_exit_node(cluster)


def test_a_node_still_routes_for_others_to_another_node_but_not_through_the_mesh(cluster: SitesCluster):
    network = cluster.network
    shell(cluster, "pi", f"nft add rule ip owner leaving ip saddr {network.address('nas')} masquerade")
    shell(cluster, "nas", f"ip route add {network.address('vm')} via {network.address('pi')}")
    wait_for_source(cluster, "nas", "vm", network.address("vm"), network.public_address("home"))


@pytest.mark.parametrize("port", [41641, 51820])
def test_a_program_that_happens_to_get_the_usual_port_of_a_vpn_stays_in_the_mesh(
    cluster: SitesCluster, port: int
):
    def source_of_datagram() -> str:
        with cluster.network.entered("vm"):
            receiver = socket.socket(type=socket.SOCK_DGRAM)
        with cluster.network.entered("pi"):
            sender = socket.socket(type=socket.SOCK_DGRAM)
        with receiver, sender:
            receiver.bind(("", DATAGRAM_PORT))
            receiver.settimeout(1)
            sender.bind(("", port))
            sender.sendto(PAYLOAD, (cluster.network.address("vm"), DATAGRAM_PORT))
            try:
                return receiver.recvfrom(100)[1][0]
            except TimeoutError:
                return ""

    # The agents may not have noticed yet that the tunnel of another test has ended.
    until(source_of_datagram, lambda found: found.startswith("10.95."))
