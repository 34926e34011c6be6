"""A VM that has only IPv6, and machines at home that have both IP families."""

import socket
from pathlib import Path

import pytest

from scripts.site_network.ipv6 import add_ipv6
from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.mesh.clusters import addresses, wait_for_kinds, wait_for_pods_to_connect
from tests.integration.features.vpn.clients import SERVICE_PORT, command, connected, service
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster
from tests.needs import needs, needs_sites
from tests.waiting import DEADLINE_SECONDS

pytestmark = [needs_sites, needs("wg", "wg-quick")]

VM = PublicMachine("vm")
HOME = Lan("home", ["pi1", "pi2", "nas"])
CAFE = Lan("cafe", ["laptop"], "192.168.7.0/24")
SITES = [VM, HOME, CAFE, PublicMachine("web")]
PORT = 9000


def listening(cluster: SitesCluster, machine: str) -> socket.socket:
    with cluster.network.entered(machine):
        return socket.create_server(("", PORT), family=socket.AF_INET6, dualstack_ipv6=True)


def greeting_at(cluster: SitesCluster, machine: str, host: str, port: int) -> str:
    try:
        with cluster.network.entered(machine), socket.create_connection((host, port), 1) as client:
            return client.recv(100).decode()
    except OSError as error:
        return str(error)


def check_pods_and_gateway(cluster: SitesCluster, vm: str, *nodes: str) -> None:
    pods = cluster.run_pods(*nodes)
    wait_for_pods_to_connect(cluster, pods)
    cluster.apply(*(service(node, "", selector={"node": node}) for node in nodes))
    for node in nodes:
        cluster.cli("label", "pod", node, f"node={node}")
    for client, server in (("pi1", "vm"), ("vm", "pi1")):
        cluster_ip = cluster.read("service", server)["spec"]["clusterIP"]
        until(lambda client=client, cluster_ip=cluster_ip: cluster.greeting(client, cluster_ip, SERVICE_PORT))
    api = cluster.read("service", "kubernetes")["spec"]["clusterIP"]
    for node in nodes:
        with cluster.in_pod(node):
            socket.create_connection((api, 443), DEADLINE_SECONDS).close()
    # The machines themselves reach each other through the mesh, although their IP families differ.
    for client, machine in (("pi1", "vm"), ("vm", "pi1")):
        with listening(cluster, machine), cluster.network.entered(client):
            socket.create_connection((cluster.network.address(machine), PORT), DEADLINE_SECONDS).close()
    for machine in ("nas", "web"):
        with listening(cluster, machine), cluster.in_pod("pi1"):
            socket.create_connection((cluster.network.address(machine), PORT), DEADLINE_SECONDS).close()

    added = command(cluster, "vpn", "add", "laptop")
    assert f"Endpoint = [{vm}]:7074" in added.out
    assert "Only clients that have IPv6 reach the gateway" in added.err
    with connected(cluster, "laptop", added.out) as laptop:
        until(lambda: laptop.greeting(cluster.read("service", "pi1")["spec"]["clusterIP"]))


def test_machines_at_home_join_a_master_on_the_vm(tmp_path: Path):
    with SitesCluster(tmp_path, SITES) as cluster:
        vm = add_ipv6(cluster.network, [VM, HOME, CAFE])["vm"]
        cluster.network.remove_ipv4("vm", vm)
        cluster.up(["vm"], ["vm", "pi1", "pi2"])
        wait_for_kinds(cluster, {("pi1", "pi2"): "lan", ("pi1", "vm"): "nat"})
        assert addresses(cluster, "pi1")["InternalIP"] == "192.168.1.11"
        check_pods_and_gateway(cluster, vm, "vm", "pi1", "pi2")
        # A node port of an IPv4 Service answers at the VM's only address.
        cluster.apply(service("public", "", type="NodePort", selector={"node": "pi1"}))
        node_port = cluster.read("service", "public")["spec"]["ports"][0]["nodePort"]
        until(lambda: greeting_at(cluster, "laptop", vm, node_port), lambda found: found.startswith("pi1 "))
        # The masters replicate between an IPv4 and an IPv6 address.
        cluster.start_master("pi1")
        until(
            lambda: cluster.cli("member", "list"),
            lambda found: "192.168.1.11" in found and "learner" not in found.lower(),
        )


@pytest.mark.exhaustive
def test_the_vm_joins_a_cluster_at_home(tmp_path: Path):
    with SitesCluster(tmp_path, SITES) as cluster:
        vm = add_ipv6(cluster.network, [VM, HOME, CAFE])["vm"]
        cluster.network.remove_ipv4("vm", vm)
        cluster.up(["pi1"], ["pi1"])
        cluster.invite("vm")
        cluster.up([], ["vm"])
        assert addresses(cluster, "vm")["InternalIP"] == vm
        check_pods_and_gateway(cluster, vm, "vm", "pi1")
