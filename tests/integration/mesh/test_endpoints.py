"""Sites find each other by a dynamic DNS name, over IPv6 alone, and beside a VPN that takes all traffic."""

from pathlib import Path

from orchestra.objects.network.sites import MESH_PORT
from scripts.site_network import name_server
from scripts.site_network.layout import Lan
from tests.integration.mesh.clusters import connected, echo, paths, wait_for_pods_to_connect
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.integration.vpn.clients import command
from tests.needs import needs_sites

pytestmark = needs_sites

NAME = "home.example.org"


def addresses(cluster: SitesCluster, node: str) -> dict[str, str]:
    return {each["type"]: each["address"] for each in cluster.read("node", node)["status"]["addresses"]}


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
