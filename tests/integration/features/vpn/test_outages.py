"""The VPN's gateway while its agent or the masters are away, after a reboot, and with pods on other nodes."""

import signal
import sys
from pathlib import Path

import pytest

from scripts.site_network.layout import CloudVm, Lan, PublicMachine, Site
from tests.integration.features.vpn.clients import (
    CAFE,
    SILENCE_SECONDS,
    assert_cut_off_without_the_table,
    cluster_ip,
    command,
    create_user,
    echoes,
    grant,
    ingress_policy,
    new_client,
    run_app,
    service,
    source_ranges,
    vpn_leftovers,
)
from tests.integration.netns_cluster import ORCHESTRA, until
from tests.integration.sites_cluster import POD_PORT, SitesCluster, is_ready, master_on
from tests.needs import needs, needs_sites

pytestmark = [needs_sites, needs("wg", "wg-quick")]


def test_the_gateway_survives_outages_and_is_removed_by_a_reset(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), CAFE]) as cluster:
        # The reverse path filter consults the VPN's routing rules too.
        cluster.run("vm", "sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")
        cluster.up(["vm"], ["vm"])
        pod_ip = run_app(cluster, "web", "vm")
        web = cluster_ip(cluster, "web")
        forbidden = cluster_ip(cluster, "kubernetes")
        ada = create_user(cluster, "ada")
        cluster.apply(*grant("ada", "web"))
        with new_client(cluster, "laptop", token=ada) as laptop:
            with laptop.open(web) as connection:
                cluster.stop(master_on("vm"))
                cluster.stop("vm")
                assert echoes(connection)
                assert laptop.greeting(web, seconds=30)
                assert laptop.is_refused(forbidden, 443)
                cluster.start_agent("vm")
                assert laptop.resolve("web.default.svc.cluster.local") == [web]
                assert echoes(connection)

            # Killing wireguard-go deletes the device, and the rules of a machine do not survive a reboot.
            cluster.cut_power("vm")
            cluster.run("vm", "nft", "flush", "ruleset")
            cluster.start_agent("vm")
            until(lambda: len(vpn_leftovers(cluster, "vm")) == 2)
            laptop.shake_hands_again()
            until(lambda: laptop.greeting(web))
            assert laptop.is_refused(forbidden, 443)

            cluster.stop("vm")
            assert_cut_off_without_the_table(cluster, laptop, "web", pod_ip)
            cluster.run(
                "vm",
                sys.executable,
                "-c",
                ORCHESTRA,
                "agent",
                "--reset",
                "--name=vm",
                f"--data-dir={tmp_path / 'vm'}",
            )
            assert vpn_leftovers(cluster, "vm") == []
            assert "fwmark" not in cluster.run("vm", "ip", "rule")
            assert not (tmp_path / "vm").exists()


def test_expiry_needs_no_agent_and_a_removal_reaches_a_returning_agent(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), CAFE]) as cluster:
        cluster.up(["vm"], ["vm"])
        run_app(cluster, "web", "vm")
        web = cluster_ip(cluster, "web")
        with new_client(cluster, "laptop") as laptop, laptop.open(web) as connection:
            cluster.cli("vpn", "renew", "laptop", "--ttl=3s")
            cluster.stop("vm", signal.SIGKILL)
            until(lambda: not echoes(connection, SILENCE_SECONDS) and not laptop.greeting(web))
            listed = until(lambda: command(cluster, "vpn", "list"), lambda result: "expired" in result.out)
            assert "its agent is not connected" in listed.err

            cluster.cli("vpn", "renew", "laptop")
            cluster.start_agent("vm")
            until(lambda: laptop.greeting(web))

            cluster.stop("vm")
            until(lambda: "not connected" in command(cluster, "vpn", "list").err)
            assert "works until the gateway learns" in command(cluster, "vpn", "remove", "laptop").err
            cluster.start_agent("vm")
            until(lambda: not vpn_leftovers(cluster, "vm"))


@pytest.mark.parametrize(
    "sites",
    [
        [Lan("home", ["vm", "pi"])],
        pytest.param([PublicMachine("vm"), Lan("home", ["pi"])], marks=pytest.mark.exhaustive),
        pytest.param([CloudVm("vm"), Lan("home", ["pi"])], marks=pytest.mark.exhaustive),
    ],
    ids=["one-lan", "two-sites", "cloud"],
)
def test_pods_of_other_nodes_and_their_policies(tmp_path: Path, sites: list[Site]) -> None:
    with SitesCluster(tmp_path, [*sites, CAFE]) as cluster:
        network = cluster.network
        cluster.start_master("vm")
        is_cloud = isinstance(sites[0], CloudVm)
        cluster.start_agent("vm", *([f"--public-address={network.public_address('vm')}"] if is_cloud else []))
        cluster.start_agent("pi")
        cluster.wait_for_nodes("vm", "pi")
        if len(sites) == 1:
            network.forward_port("vm", "udp", 7074, public_port=5000)
            cluster.cli("vpn", "gateway", "--node=vm", f"--endpoint={network.public_address('home')}:5000")
        pod_ip = run_app(cluster, "web", "pi")
        cluster.apply(service("headless", "web", clusterIP="None"))
        web = cluster_ip(cluster, "web")
        with new_client(cluster, "laptop") as laptop:
            ranges = source_ranges(cluster)
            source = ranges[1].partition("/")[0]
            assert until(lambda: laptop.greeting(web)) == ["web", source]
            assert until(lambda: laptop.greeting(pod_ip, POD_PORT)) == ["web", source]
            with laptop.open(web) as connection:
                payload = bytes(50_000)
                connection.sendall(payload)
                with connection.makefile("rb") as reader:
                    assert reader.read(len(payload)) == payload

            # A policy that admits the gateway node itself does not admit its clients.
            cluster.apply(ingress_policy(f"{network.address('vm')}/32", f"{source[:-1]}1/32"))
            until(lambda: not laptop.greeting(web))
            cluster.apply(ingress_policy(*ranges))
            until(lambda: laptop.greeting(web))

            assert command(cluster, "vpn", "gateway", "--node=pi").code == 0
            until(lambda: not vpn_leftovers(cluster, "vm"))
            assert "the key of a former gateway" in command(cluster, "vpn", "list").err


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "cidrs", ["10.244.0.0/16,fd00:10:244::/56", "fd00:10:244::/56"], ids=["dual", "ipv6"]
)
def test_ipv6_services(tmp_path: Path, cidrs: str) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), CAFE]) as cluster:
        cluster.up(["vm"], ["vm"], f"--pod-cidr={cidrs}")
        pod = cluster.pod("web", "vm", "web")
        words = pod["spec"]["containers"][0]["command"]
        words[2] = words[2].replace('"])))', '"])), family=socket.AF_INET6, dualstack_ipv6=True)')
        cluster.apply(pod, service("web", "web", ipFamilies=["IPv6"]))
        until(lambda: cluster.read("pod", "web"), is_ready)
        web = cluster_ip(cluster, "web")
        with new_client(cluster, "laptop") as laptop:
            assert until(lambda: laptop.greeting(web)) == ["web", "fd00:10:94::2"]
            assert laptop.resolve("web.default.svc.cluster.local", "AAAA") == [web]
            assert laptop.is_refused(web, 81)


@pytest.mark.exhaustive
def test_any_master_serves_the_calls_and_a_new_leader_takes_over(tmp_path: Path) -> None:
    masters = ["m1", "m2", "m3"]
    with SitesCluster(tmp_path, [Lan("home", [*masters, "node", "laptop"])]) as cluster:
        cluster.start_master("m1")
        cluster.up(masters[1:], ["node"])
        run_app(cluster, "web", "node")
        web = cluster_ip(cluster, "web")
        cluster.first_master = "m2"
        with new_client(cluster, "laptop") as laptop, laptop.open(web) as connection:
            until(lambda: cluster.cli("member", "list"), lambda text: "learner" not in text.lower())
            cluster.stop(master_on("m1"))
            for master in masters[1:]:
                until(lambda at=master: cluster.cli("vpn", "list", at=at), lambda text: " ago " in text)
            assert echoes(connection)
            assert command(cluster, "vpn", "remove", "laptop") == (0, "vpnclient/laptop removed\n", "")
            assert not echoes(connection, SILENCE_SECONDS)


@pytest.mark.exhaustive
@needs("iptables")
def test_a_firewall_that_drops_by_default(tmp_path: Path) -> None:
    with SitesCluster(tmp_path, [PublicMachine("vm"), CAFE]) as cluster:
        cluster.run("vm", "iptables", "-A", "INPUT", "-i", "lo", "-j", "ACCEPT")
        for chain in ("INPUT", "FORWARD"):
            cluster.run("vm", "iptables", "-P", chain, "DROP")
        cluster.up(["vm"], ["vm"])
        run_app(cluster, "web", "vm")
        web = cluster_ip(cluster, "web")
        # The kernel must also accept the longest lifetime as the timeout of an element.
        with new_client(cluster, "laptop", "--ttl=876000h") as laptop:
            until(lambda: laptop.greeting(web))
            assert laptop.resolve("web.default.svc.cluster.local") == [web]
        cluster.cli("vpn", "remove", "laptop")
        until(lambda: "7074" not in cluster.run("vm", "iptables", "-S"))
