"""A VM that is alone, and one that is behind a cloud's 1:1 NAT."""

from pathlib import Path

import pytest

from scripts.site_network.layout import CloudVm, Lan, PublicMachine
from scripts.site_network.network import router_of
from tests.integration.exposure import applications
from tests.integration.exposure.attempts import Attempt, wait_for_answers, watching
from tests.integration.exposure.listing import read_listing
from tests.integration.exposure.scene import MASTER_FLAGS, STRANGER, TV
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("haproxy"), pytest.mark.timeout(900), pytest.mark.exhaustive]

_HOME = Lan("home", ["pi", TV])


def early_attempts(client: str, address: str) -> set[Attempt]:
    """Returns a try of each port and host name of `create_early`."""
    ports = (8001, 9001, 9003, 30001)
    hosts = ("early.example.org", "early.home.arpa", "files.home.arpa")
    return {
        *(Attempt(client, address, protocol, port) for port in ports for protocol in ("TCP", "UDP")),
        *(Attempt(client, address, "TCP", 80, host) for host in hosts),
    }


def test_a_lone_vm_serves_what_is_published_on_it(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), PublicMachine(STRANGER), _HOME]) as cluster:
        cluster.up(["vm"], ["vm"], *MASTER_FLAGS)
        assert "anyone on the internet can reach" in applications.create_early(cluster, node="vm")
        attempts = early_attempts(STRANGER, cluster.network.address("vm"))
        private = {each for each in attempts if each.host.endswith(".home.arpa")}
        wait_for_answers(cluster.network, attempts - private, silent=private)
        cluster.up([], ["pi"])
        wait_for_answers(cluster.network, attempts - private, silent=private)
        assert read_listing(cluster).public_hosts("vm") == {"early.example.org", "*"}


@pytest.mark.parametrize("knows_its_address", [True, False])
def test_a_vm_behind_nat_opens_nothing_by_joining(tmp_path: Path, knows_its_address: bool) -> None:
    with SitesCluster(tmp_path, [CloudVm("vm"), PublicMachine(STRANGER), _HOME]) as cluster:
        network = cluster.network
        cluster.up(["vm"], ["pi"], *MASTER_FLAGS)
        applications.create_early(cluster)
        wait_for_answers(network, early_attempts(TV, network.address("pi")))
        public = network.public_address("vm")
        with watching(network, early_attempts(STRANGER, public)) as answered:
            cluster.start_agent("vm", *([f"--public-address={public}"] if knows_its_address else []))
            # The VM's router stands for the other machines of its private network.
            wait_for_answers(network, early_attempts(router_of("vm"), network.address("vm")))
        assert not answered
        listing = read_listing(cluster)
        assert not listing.public_hosts("vm") | listing.public_ports("vm")

        warnings = applications.apply(cluster, applications.route("late", "late.example.org"))
        assert "ingress/late is public" in warnings
        assert listing.nodes == {"vm": "forwarded" if knows_its_address else "nat", "pi": "none"}
        wait_for_answers(network, {Attempt(STRANGER, public, "TCP", 80, "late.example.org")})
        assert read_listing(cluster).public_hosts("vm") == {"late.example.org"}
