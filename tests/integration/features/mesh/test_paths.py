"""Nodes behind real NAT routers find their paths, and recover them."""

import socket
import subprocess
from pathlib import Path

import pytest

from orchestra.objects.network.sites import MESH_PORT
from scripts.harness.diagnosis import COMMANDS, Answer
from scripts.site_network.layout import CloudVm, Lan, PublicMachine
from scripts.site_network.network import router_of
from tests.integration.features.mesh.clusters import (
    connected,
    doctor,
    echo,
    members,
    paths,
    status,
    wait_for_kinds,
    wait_for_pods_to_connect,
)
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import POD_PORT, SitesCluster
from tests.needs import needs_sites

pytestmark = needs_sites


def pod_network(cluster: SitesCluster, node: str) -> dict:
    conditions = cluster.read("node", node)["status"]["conditions"]
    return next(each for each in conditions if each["type"] == "PodNetwork")


def test_each_pair_takes_the_best_path_and_keeps_its_connections_when_an_address_changes(tmp_path: Path):
    sites = [
        PublicMachine("vm"),
        Lan("home", ["pi"]),
        Lan("office", ["pc"], "192.168.2.0/24"),
        Lan("mobile", ["car"], "10.0.0.0/24", symmetric=True),
    ]
    kinds = {
        **{("vm", node): "nat" for node in ("pi", "pc", "car")},
        ("pi", "pc"): "nat",
        ("pi", "car"): "relayed",
        ("pc", "car"): "relayed",
    }
    with SitesCluster(tmp_path, sites) as cluster:
        # As with PPPoE.
        cluster.network.set_mtu("home", 1492)
        cluster.up(["vm"], ["vm", "pi", "pc", "car"])
        pods = cluster.run_pods("vm", "pi", "pc", "car")
        found = wait_for_kinds(cluster, kinds)
        assert found["pi", "pc"]["endpoint"].startswith(cluster.network.public_address("office") + ":")
        assert found["pi", "car"]["relay"] == found["car", "pi"]["relay"] == "vm"
        latencies = [path["latencyMs"] for path in found.values()]
        assert min(latencies) > 0
        assert any(latency % 1 for latency in latencies), "the clock counts whole milliseconds"
        wait_for_pods_to_connect(cluster, pods)

        with (
            connected(cluster, "vm", pods["pi"]) as to_public,
            connected(cluster, "pc", pods["pi"]) as punched,
            connected(cluster, "car", pods["pi"]) as relayed,
        ):
            address = cluster.network.change_public_address("home")
            cluster.network.restart_router("mobile")
            for connection in (to_public, punched, relayed):
                echo(connection)
        until(lambda: paths(cluster)["pc", "pi"]["endpoint"], lambda found: found.startswith(address + ":"))


def test_relays_at_the_ends_own_sites_carry_everything_and_are_reported_only_while_they_do(tmp_path: Path):
    sites = [
        Lan("home", ["pi1", "pi2"], symmetric=True, hairpin=True),
        Lan("office", ["pc1", "pc2"], "192.168.2.0/24", symmetric=True),
    ]
    machines = ("pi1", "pi2", "pc1", "pc2")
    with SitesCluster(tmp_path, sites) as cluster:
        network = cluster.network
        network.forward_port("pi1", "tcp", 7070)
        network.forward_port("pi1", "udp", MESH_PORT)
        # Only pi1 and pc1 have a tunnel between the sites.
        cluster.run(
            router_of("office"),
            "nft",
            f"add rule ip router forward ip saddr {network.address('pc2')} ip protocol udp drop",
        )
        for machine in machines:
            cluster.run(machine, "sysctl", "net.ipv4.conf.all.rp_filter=1")
        cluster.start_master("pi1", "--pod-cidr=10.244.0.0/16,fd00:10:244::/56", public=True)
        cluster.start_agent("pi1", f"--public-address={network.public_address('home')}")
        for machine in machines[1:]:
            cluster.start_agent(machine)
        pods = cluster.run_pods(*machines)

        for setting in ("sites", "all"):
            cluster.cli("mesh", "encrypt", setting)
            until(
                lambda: paths(cluster)["pi2", "pi1"]["carriesPods"],
                lambda found, setting=setting: found == (setting == "all"),
            )
            found = wait_for_kinds(cluster, {("pi2", "pc1"): "relayed", ("pi2", "pc2"): "relayed"})
            assert (found["pi2", "pc2"]["relay"], found["pi2", "pc2"]["secondRelay"]) == ("pi1", "pc1")
            wait_for_pods_to_connect(cluster, pods)
            with connected(cluster, "pi2", pods["pc2"]) as connection:
                echo(connection)
            for client, server in (("pi2", "pc2"), ("pc2", "pi2")):
                # A relay must not send SSH past the mesh, as it does with its own.
                with network.entered(server):
                    ssh = socket.create_server(("", 22))
                with ssh, network.entered(client):
                    socket.create_connection((network.address(server), 22), 30).close()
        assert "relayed by pc1 and pi1" in cluster.cli("mesh", "status")

        cluster.run(
            "pi1", "nft", "add table inet owner; add chain inet owner forward { type filter hook forward priority 0; }; "
            "add rule inet owner forward ip6 daddr fd00:10:244::/56 drop",
        )  # fmt: skip
        found = wait_for_kinds(cluster, {("pi2", "pc1"): "none", ("pi1", "pc1"): "nat"})
        assert found["pi2", "pc1"]["problem"].startswith("packets between pods do not pass through pi1: ")
        assert "no firewall there drops forwarded packets" in " ".join(doctor(cluster).split())
        cluster.run("pi1", "nft", "delete table inet owner")
        wait_for_kinds(cluster, {("pi2", "pc1"): "relayed"})


@pytest.mark.exhaustive
def test_two_sites_may_have_the_same_addresses(tmp_path: Path):
    sites = [PublicMachine("vm"), Lan("home", ["pi"]), Lan("office", ["pc"])]
    with SitesCluster(tmp_path, sites) as cluster:
        assert cluster.network.address("pi") == cluster.network.address("pc")
        cluster.up(["vm"], ["vm", "pi", "pc"])
        pods = cluster.run_pods("vm", "pi", "pc")
        wait_for_pods_to_connect(cluster, pods)

        # Each node has an InternalIP of its own, at which its hostNetwork pods are reachable.
        for node in ("pi", "pc"):
            address = members(cluster)[node]["address"]
            wanted = [
                ("InternalIP", address),
                ("ExternalIP", cluster.network.address(node)),
                ("Hostname", node),
            ]
            until(
                lambda node=node: cluster.read("node", node)["status"]["addresses"],
                lambda found, wanted=wanted: [(each["type"], each["address"]) for each in found] == wanted,
            )
            with cluster.network.entered(node):
                server = socket.create_server(("", POD_PORT))
            with server, cluster.in_pod("pc" if node == "pi" else "pi"):
                socket.create_connection((address, POD_PORT), 30).close()

        cluster.stop("pi")
        cluster.start_agent("pi")
        until(lambda: members(cluster)["pi"]["status"], lambda found: found == "Ready")
        assert cluster.read("pod", "pi")["status"]["containerStatuses"][0]["restartCount"] == 0
        wait_for_pods_to_connect(cluster, pods)


@pytest.mark.exhaustive
def test_blocked_udp_is_diagnosed_and_the_path_appears_once_it_is_open(tmp_path: Path):
    with SitesCluster(tmp_path, [CloudVm("vm"), Lan("home", ["pi"])]) as cluster:
        cluster.network.block_udp("vm")
        cluster.start_master("vm")
        cluster.start_agent("vm", f"--public-address={cluster.network.public_address('vm')}")
        cluster.start_agent("pi")
        cluster.wait_for_nodes("vm", "pi")
        pods = cluster.run_pods("vm", "pi")

        condition = until(lambda: pod_network(cluster, "pi"), lambda found: found["status"] == "False")
        assert (
            condition["message"] == "this node has no path to vm through WireGuard, which needs UDP port 7072"
        )
        assert "open UDP port 7072 in the firewall of vm" in paths(cluster)["vm", "pi"]["problem"]
        assert any(each["isFailure"] for each in status(cluster)["findings"])
        for command in COMMANDS:
            with pytest.raises(subprocess.CalledProcessError) as failure:
                cluster.cli(command, "-o", "json")
            answer = Answer(command, failure.value.output, "")
            assert answer.defects() == []
            assert any("cannot reach each other" in each for each in answer.problems())
            assert "7072" in answer.stdout

        cluster.network.unblock_udp("vm")
        wait_for_pods_to_connect(cluster, pods)
        until(lambda: pod_network(cluster, "pi"), lambda found: found["reason"] == "WireGuard")


def test_another_relay_takes_over_without_any_master(tmp_path: Path):
    sites = [
        PublicMachine("master"),
        PublicMachine("vm1"),
        PublicMachine("vm2"),
        Lan("home", ["pi"], symmetric=True),
        Lan("office", ["pc"], "10.0.0.0/24", symmetric=True),
    ]
    with SitesCluster(tmp_path, sites) as cluster:
        cluster.up(["master"], ["vm1", "vm2", "pi", "pc"])
        pods = cluster.run_pods("pi", "pc")
        found = wait_for_kinds(cluster, {("pi", "pc"): "relayed", ("vm1", "vm2"): "direct"})
        wait_for_pods_to_connect(cluster, pods)
        with connected(cluster, "pi", pods["pc"]) as connection:
            cluster.cut_power("master")
            cluster.cut_power(found["pi", "pc"]["relay"])
            echo(connection)


def test_masters_behind_nat_replicate_through_the_mesh_and_return_from_a_power_cut(tmp_path: Path):
    machines = ("vm", "pi1", "pi2")
    with SitesCluster(tmp_path, [PublicMachine("vm"), Lan("home", ["pi1", "pi2"])]) as cluster:
        cluster.up(["vm"], machines)
        wait_for_kinds(cluster, {("vm", "pi1"): "nat", ("vm", "pi2"): "nat", ("pi1", "pi2"): "lan"})
        for machine in machines[1:]:
            cluster.start_master(machine)
        until(lambda: cluster.cli("member", "list"), lambda found: "learner" not in found.lower())
        for machine in machines:
            cluster.cut_power(machine)
        cluster.network.change_public_address("home")
        for machine in machines:
            cluster.start_agent(machine)
        for machine in machines:
            cluster.start_master(machine)
        until(lambda: cluster.cli("create", "configmap", "after", at="vm"))
        wait_for_pods_to_connect(cluster, cluster.run_pods(*machines))


@pytest.mark.exhaustive
def test_the_mesh_works_with_strict_firewalls_a_small_mtu_and_dual_stack_pods(tmp_path: Path):
    sites = [PublicMachine("vm"), Lan("home", ["pi"]), Lan("mobile", ["car"], "10.0.0.0/24", symmetric=True)]
    machines = ("vm", "pi", "car")
    with SitesCluster(tmp_path, sites) as cluster:
        cluster.network.set_mtu("mobile", 1400)
        for machine in machines:
            # As with ufw, on a distribution that checks reverse paths strictly.
            cluster.run(machine, "sysctl", "net.ipv4.conf.all.rp_filter=1")
            for accepted in ("-i lo", "-m conntrack --ctstate RELATED,ESTABLISHED"):
                cluster.run(machine, "iptables", "-A", "INPUT", *accepted.split(), "-j", "ACCEPT")
            for chain in ("INPUT", "FORWARD"):
                cluster.run(machine, "iptables", "-P", chain, "DROP")
        cluster.run("vm", "iptables", "-A", "INPUT", "-p", "tcp", "--dport", "7070", "-j", "ACCEPT")
        cluster.up(["vm"], machines, "--pod-cidr=10.244.0.0/16,fd00:10:244::/56")
        pods = cluster.run_pods(*machines)
        wait_for_kinds(cluster, {("vm", "pi"): "nat", ("pi", "car"): "relayed"})
        wait_for_pods_to_connect(cluster, pods)
        with connected(cluster, "pi", pods["car"]) as connection:
            echo(connection, repeats=2000)
        with cluster.in_pod("car"):
            server = socket.create_server(("::", 4000), family=socket.AF_INET6)
        ipv6 = cluster.read("pod", "car")["status"]["podIPs"][1]["ip"]
        with server, cluster.in_pod("pi"):
            socket.create_connection((ipv6, 4000), 30).close()
        # A master behind NAT would be reached through the mesh.
        with cluster.network.entered("pi"):
            server = socket.create_server(("", 7070))
        with server, cluster.in_pod("vm"):
            socket.create_connection((cluster.network.address("pi"), 7070), 30).close()
        # A pod reaches the API, whose address is also the VM's WireGuard endpoint.
        with cluster.in_pod("pi"):
            socket.create_connection(("10.96.0.1", 443), 30).close()
