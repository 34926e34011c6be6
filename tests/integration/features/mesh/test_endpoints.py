"""Sites find each other by a dynamic DNS name, and beside a VPN that takes all traffic."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from orchestra.features.mesh.control.placement import Location
from orchestra.objects.network.sites import MESH_PORT, SITE_LABEL, UPLINK_ANNOTATION
from scripts.site_network import name_server
from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.mesh.clusters import (
    addresses,
    connected,
    echo,
    paths,
    wait_for_pods_to_connect,
)
from tests.integration.features.vpn.clients import command
from tests.integration.features.vpn.clients import connected as wg_quick
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs, needs_sites

pytestmark = needs_sites

NAME = "home.example.org"


def test_a_site_is_found_again_by_its_name_when_its_address_changes(tmp_path: Path):
    # The office accepts nothing from outside, and reaches the only master through the tunnel to that name.
    sites = [Lan("home", ["pi"]), Lan("office", ["pc"], "10.0.0.0/24", symmetric=True)]
    resolv_conf = tmp_path / "resolv.conf"
    resolv_conf.write_text(f"nameserver {name_server.ADDRESS}\n")
    with_dns = [
        "unshare",
        "--mount",
        "sh",
        "-c",
        'mount --bind "$0" /etc/resolv.conf && exec "$@"',
        str(resolv_conf),
    ]
    records: dict[str, list[str]] = {}
    with SitesCluster(tmp_path, sites) as cluster, name_server.serving_names(cluster.network, records):
        network = cluster.network
        network.forward_port("pi", "udp", MESH_PORT, public_port=4000)
        records[NAME] = ["2001:db8::1", network.public_address("home")]
        cluster.start_master("pi")
        cluster.start_agent("pi", f"--public-address={NAME}:4000")
        cluster.wait_for_nodes("pi")
        assert addresses(cluster, "pi") == {
            "InternalIP": "192.168.1.11",
            "ExternalDNS": NAME,
            "Hostname": "pi",
        }
        cluster.invite("pc")
        cluster.start_agent("pc", through=with_dns)
        cluster.wait_for_nodes("pc")
        pods = cluster.run_pods("pi", "pc")
        wait_for_pods_to_connect(cluster, pods)
        assert f"Endpoint = {NAME}:7074" in command(cluster, "vpn", "add", "phone").out

        with connected(cluster, "pc", pods["pi"]) as connection:
            del records[NAME]
            address = network.change_public_address("home")
            until(lambda: cluster.log_of("pc"), lambda found: "cannot resolve a member's public" in found)
            records[NAME] = [address]
            until(lambda: cluster.greeting("pc", pods["pi"]))
            echo(connection)

        # The last good address outlasts a reboot during which DNS fails.
        del records[NAME]
        cluster.cut_power("pc")
        network.restart_router("office")
        cluster.start_agent("pc", through=with_dns)
        until(lambda: paths(cluster)["pc", "pi"]["endpoint"], lambda found: found == f"{address}:4000")


@contextmanager
def full_tunnels(cluster: SitesCluster, server: str, *machines: str) -> Iterator[Callable[[str], None]]:
    """Runs a commercial VPN's server, and yields a function that connects a machine with the real wg-quick."""
    keys = {
        each: subprocess.check_output(["wg", "genkey"], text=True).strip() for each in (server, *machines)
    }
    public = {
        name: subprocess.check_output(["wg", "pubkey"], input=key, text=True) for name, key in keys.items()
    }
    inner = {machine: f"10.64.0.{number}" for number, machine in enumerate(machines, 2)}
    with ExitStack() as tunnels:

        def up(machine: str, settings: str) -> None:
            config = f"[Interface]\nPrivateKey = {keys[machine]}\nDNS = 10.64.0.1\n{settings}"
            tunnels.enter_context(wg_quick(cluster, machine, config))

        peers = "".join(
            f"[Peer]\nPublicKey = {public[each]}AllowedIPs = {inner[each]}\n" for each in machines
        )
        up(server, f"Address = 10.64.0.1/24\nListenPort = 51820\n{peers}")
        cluster.run(server, "sysctl", "-qw", "net.ipv4.ip_forward=1")
        cluster.run(
            server,
            "nft",
            "table ip vpn { chain out { type nat hook postrouting priority 100; masquerade; }; }",
        )
        peer = f"[Peer]\nPublicKey = {public[server]}Endpoint = {cluster.network.address(server)}:51820\n"
        yield lambda machine: up(machine, f"Address = {inner[machine]}/32\n{peer}AllowedIPs = 0.0.0.0/0\n")


@needs("wg", "wg-quick")
def test_a_full_tunnel_changes_neither_the_address_nor_the_site_of_a_node(tmp_path: Path):
    sites = [PublicMachine("vm"), PublicMachine("exit"), Lan("home", ["pi1", "pi2"])]
    with SitesCluster(tmp_path, sites) as cluster, full_tunnels(cluster, "exit", "pi1", "pi2") as connect:

        def place(node: str) -> tuple[str, str, Location]:
            found = cluster.read("node", node)
            site = found["metadata"]["labels"][SITE_LABEL]
            return (
                addresses(cluster, node)["InternalIP"],
                site,
                Location.decode(found["metadata"]["annotations"][UPLINK_ANNOTATION]),
            )

        cluster.up(["vm"], ["pi1"])
        before = _, site, location = place("pi1")
        assert location.router
        assert location.public == cluster.network.public_address("home")
        connect("pi1")
        connect("pi2")
        cluster.up([], ["pi2"])
        assert place("pi2") == (
            "192.168.1.12",
            site,
            location._replace(interface="192.168.1.12/24", public=""),
        )

        # The pod starts only after the agent has connected again, through the tunnel.
        cluster.run_pods("pi1")
        assert cluster.network.address("exit") in cluster.run("vm", "ss", "-Htn", "sport", "7070")
        assert place("pi1") == before
