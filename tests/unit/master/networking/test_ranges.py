"""The flags for ranges, and what a new cluster gets on a machine with other networks."""

import asyncio
from ipaddress import ip_address, ip_network

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.daemons import master_flags
from orchestra.cli.daemons.network_flags import FLAGS, master_arguments, requested_ranges
from orchestra.cli.flags import parse
from orchestra.master.api_endpoints import MasterEndpoints
from orchestra.master.embedded_backend import EmbeddedBackend
from orchestra.master.networking.cluster_ranges import MasterNetwork
from orchestra.master.networking.machine_networks import KernelRoute
from orchestra.master.networking.range_choice import choose, default_versions, with_api_family
from orchestra.objects.network.node_ranges import TakenRanges
from orchestra.objects.network.ranges import ClusterRanges, comma_separated, ranges_of
from orchestra.pb import trust_v1_pb2
from orchestra.security.access.keyring.master_keys import MasterKeys
from tests.unit.store.replication.group import Group


def asked(line):
    return requested_ranges(parse(FLAGS, line.split()).options)


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("--pod-cidr 10.244.0.0", "is not a range such as"),
        ("--pod-cidr 10.244.1.0/16", "write 10.244.0.0/16"),
        ("--pod-cidr 10.1.0.0/16,10.2.0.0/16", "an IPv4 and an IPv6 range"),
        ("--pod-cidr 10.1.0.0/28", "from /8 to /26"),
        ("--service-cidr 127.1.0.0/16", "loopback"),
        ("--service-cidr 10.0.0.0/8 --pod-cidr 10.1.0.0/16", "overlaps the pod range"),
        ("--service-cidr fd00::/112 --pod-cidr 10.1.0.0/16", "needs an IPv6 pod range"),
        ("--cluster-domain A_b", "must be a DNS name"),
        ("--load-balancer-pool 192.0.2.9-20", "is not an address"),
        ("--load-balancer-pool 192.0.2.9-192.0.2.1", "from a lower to a higher"),
        ("--load-balancer-pool 224.0.0.1", "multicast"),
    ],
)
def test_mistakes(line, why):
    with pytest.raises(UsageError, match=why):
        asked(line)


def test_up_passes_the_flags_on():
    words = [
        "--pod-cidr=10.1.0.0/16,fd00::/56",
        "--cluster-domain=home",
        "--load-balancer-pool=192.0.2.1,::5",
    ]
    assert master_arguments(parse(FLAGS, words).options) == words


@pytest.mark.parametrize(
    ("line", "version", "route", "device", "ranges", "notes"),
    [
        ("", 4, "192.168.1.0/24", "eth0", "10.244.0.0/16,10.96.0.0/16", 0),
        ("", 6, "2001:db8::/64", "eth0", "fd00:10:244::/56,fd00:10:96::/112", 0),
        ("", 4, "10.244.7.0/24", "eth0", "10.192.0.0/16,10.96.0.0/16", 1),
        ("", 4, "10.224.0.0/16", "eth0", "10.192.0.0/16,10.96.0.0/16", 1),
        ("", 4, "10.244.7.0/24", "orch1", "10.245.0.0/16,10.96.0.0/16", 1),
        ("", 4, "10.0.0.0/8", "tun0", "172.30.0.0/16,172.29.0.0/16", 2),
        (
            "--pod-cidr fd00::/56,10.96.0.0/16",
            4,
            "10.96.0.0/24",
            "orch1",
            "fd00::/56,10.96.0.0/16,fd00:10:96::/112,10.97.0.0/16",
            1,
        ),
    ],
)
def test_defaults_avoid_what_is_in_use(line, version, route, device, ranges, notes):
    chosen, said = choose(asked(line), [version], [KernelRoute(ip_network(route), device)], [])
    assert (comma_separated((*chosen.pods, *chosen.services)), len(said)) == (ranges, notes)


@pytest.mark.parametrize(
    ("line", "version", "route", "limits"),
    [
        ("", 4, "192.168.1.0/24", "10.192.0.0/10"),
        ("", 4, "10.200.0.0/24", "10.224.0.0/11"),
        ("", 4, "10.240.0.0/16", "10.192.0.0/11"),
        ("", 4, "10.0.0.0/8", "172.30.0.0/15"),
        ("", 6, "2001:db8::/64", "fd00:10:244::/48"),
        ("--pod-cidr 10.244.0.0/16", 4, "192.168.1.0/24", ""),
    ],
)
def test_a_default_pod_range_has_room_for_thousands_of_nodes(line, version, route, limits):
    chosen, _ = choose(asked(line), [version], [KernelRoute(ip_network(route), "eth0")], [])
    assert comma_separated(chosen.pod_limits) == limits


def test_a_flag_that_overlaps_is_refused():
    with pytest.raises(OrchestraError, match=r"overlaps this machine's network 10.1.2.0/24 \(eth0\)"):
        choose(asked("--service-cidr 10.1.0.0/16"), [4], [KernelRoute(ip_network("10.1.2.0/24"), "eth0")], [])


@pytest.mark.parametrize(
    ("cluster", "taken", "last", "chosen"),
    [
        ("10.1.0.0/24", "10.1.0.0/26 10.1.0.70/32 fd00::/64", "", "10.1.0.96/27"),
        ("10.1.0.0/16", "10.1.255.0/24", "10.1.254.0/24", "10.1.0.0/24"),
        ("10.1.0.0/16", "10.0.0.0/8", "", "None"),
        ("fd00::/64", "", "10.1.0.0/24 fd00::/72", "fd00::100:0:0:0/72"),
    ],
)
def test_the_next_range_of_a_node(cluster, taken, last, chosen):
    ranges = TakenRanges(map(ip_network, taken.split()))
    assert str(ranges.next_free(ip_network(cluster), map(ip_network, last.split()))) == chosen


async def test_the_service_kubernetes_lists_a_master_whose_name_begins_with_unix(tmp_path, monkeypatch):
    async def resolve(host, *_, **__):
        return [(0, 0, 0, "", ({"unix1": "10.0.0.1"}[host], 0))]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    parsed = parse(master_flags.FLAGS, ["--data-dir", str(tmp_path)])
    settings = master_flags.settings_of(parsed.options, parsed.given_flags)
    async with Group(tmp_path, 1) as group:
        member = await group.leader()
        await member.publish_addresses("unix1:7000", "")
        keys = MasterKeys("m1", None, [], trust_v1_pb2.MasterKeys())
        network = MasterNetwork(ObjectStore(member.store, clock=SystemClock()), settings, keys)
        network.ranges = asked("")
        backend = EmbeddedBackend(settings, member, None)
        endpoints = MasterEndpoints(backend, network, lambda: "unix:0", is_advertised=False)
        assert await endpoints() == [("10.0.0.1", 7000)]


@pytest.mark.parametrize(
    ("master", "pods", "api"),
    [
        ("198.51.100.1", [4], "10.96.0.1"),
        ("2001:db8::2", [4, 6], "fd00:10:96::1"),
        ("fd12::2", [6, 4], "fd00:10:96::1"),
    ],
)
def test_pods_get_ipv4_and_the_api_has_the_family_of_the_master(master, pods, api):
    address = ip_address(master)
    chosen, _ = choose(ClusterRanges(), default_versions(address), [], [])
    stored = ranges_of(with_api_family(chosen, address).service_cidr())
    assert ([each.version for each in stored.pods], str(stored.api_address)) == (pods, api)
