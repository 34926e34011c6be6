"""A public VM beside a home relays the VPN to a gateway at home."""

from pathlib import Path

import pytest

from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.exposure.applications import route_with_password
from tests.integration.features.vpn.clients import CAFE, ingress, new_client, run_web_app, vpn_leftovers
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("haproxy", "wg", "wg-quick"), pytest.mark.timeout(300)]


def test_a_client_dials_the_vm_and_gets_private_names_from_home(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), Lan("home", ["pi"]), CAFE]) as cluster:
        cluster.up(["pi"], ["pi"], "--acme-directory=off")
        run_web_app(cluster, "early", "pi")
        cluster.apply(
            ingress("open", "open.home.arpa", {"/": "early"}),
            *route_with_password("locked", "locked.home.arpa"),
        )
        cluster.invite("vm")
        cluster.up([], ["vm"])
        with new_client(cluster, "laptop") as laptop:
            assert laptop.fields["Endpoint"] == f"{cluster.network.address('vm')}:7074"
            assert cluster.cli("vpn", "gateway").split()[:4] == ["Node:", "pi", "Relay:", "vm"]
            gateway = laptop.dns_server
            until(lambda: laptop.get(gateway, "open.home.arpa") == f"early {laptop.address}")
            assert laptop.get(gateway, "locked.home.arpa", port=443) == 401
            assert "orchc" not in cluster.run("vm", "ip", "-br", "link")

            # Another program removes the rules.
            (table,) = vpn_leftovers(cluster, "vm")
            cluster.run("vm", "nft", "delete", *table.split())
            laptop.shake_hands_again()
            until(lambda: laptop.get(gateway, "locked.home.arpa") == 401)
        cluster.cli("vpn", "remove", "laptop")
        until(lambda: not vpn_leftovers(cluster, "vm"))
