"""Two nodes on a network that drops what it likes."""

import subprocess

import pytest

from tests.conformance.netexec import dial, pods_in
from tests.conformance.networking import becomes, netexec, service
from tests.integration.netns_cluster import until
from tests.integration.network.test_hosts import Hosts
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

CLOUD = "ip daddr 10.0.0.0/8 ip daddr != 10.77.0.0/24 drop; ip6 daddr fd00::/8 ip6 daddr != fd77::/64 drop;"
NO_TUNNEL = "udp dport 4789 drop;"


def switch_drops(hosts, rules):
    """Replaces the filter of the switch's ports."""
    chains = (
        f"chain {name} {{ type filter hook ingress device port-{name} priority 0; {rules} }};"
        for name in "ab"
    )
    hosts.sh("net", f"nft 'flush ruleset; table netdev switch {{ {' '.join(chains)} }}'")


def start(hosts, version, *flags):
    """Returns a function that waits until each pod reaches the other, with large packets and by its name."""
    hosts.route(version)
    hosts.up(*flags)
    hosts.until_reasons(*["Mixed" if flags else "Routes"] * 2)
    pods = hosts.apply(
        *(service(name, name) for name in "ab"), *(netexec(name, name, app=name) for name in "ab")
    )

    def works():
        for node, other in ("ab", "ba"):
            with hosts.network.entered(node):
                for host in (other, *pods[other]):
                    arguments = (pods[node][0], host, 80 if host == other else 8080)
                    becomes(lambda given=arguments: pods_in(dial(*given, spaces=20_000)), {other})

    return works


def until_route(hosts, text):
    routes = "ip route show proto 79; ip -6 route show proto 79"
    for node in "ab":
        until(lambda node=node: hosts.sh(node, routes), lambda found: text in found)


@pytest.mark.parametrize("version", [4, pytest.param(6, marks=pytest.mark.exhaustive)])
def test_nodes_follow_a_network_that_changes(tmp_path, version):
    with Hosts(tmp_path, "ab") as hosts:
        works = start(hosts, version)
        # This machine answers no ping, so that its agent has to.
        hosts.sh(
            "b",
            "nft 'table inet theirs { chain wall { type filter hook input priority 0; iifname eth0 meta l4proto { 1, 58 } @th,0,8 { 8, 128 } drop; }; }'",
        )
        switch_drops(hosts, CLOUD)
        until_route(hosts, "dev orchv")
        works()
        hosts.until_reasons("VXLAN", "VXLAN")
        switch_drops(hosts, f"{CLOUD} udp dport 4789 meta length > 1400 drop;")
        until_route(hosts, f"mtu lock {1350 if version == 4 else 1330}")
        works()
        switch_drops(hosts, CLOUD + NO_TUNNEL)
        until(lambda: hosts.log_of("a"), lambda found: "UDP port 4789" in found)
        hosts.until_reasons("PodAddressesDropped", "PodAddressesDropped")
        with pytest.raises(subprocess.CalledProcessError) as doctor:
            hosts.orchestra("m", "doctor")
        assert "Open UDP port 4789" in doctor.value.output
        assert "PodAddressesDropped" in hosts.orchestra("m", "events", "--types=Warning")
        switch_drops(hosts, NO_TUNNEL)
        works()
        hosts.until_reasons("Routes", "Routes")
