"""The parts of the pod network that can be tested without a kernel."""

import asyncio
import re
from dataclasses import replace
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.linux.rtnetlink import Route
from orchestra.objects.network.dns_service import dns_service
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.features.load_balancers.candidates import announced_addresses
from orchestra_agent.network.addressing.ipam import AddressPool, ComposePod, NoFreeAddress
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.health_checks.health_state import ServiceHealth
from orchestra_agent.network.health_checks.node_health import health_page
from orchestra_agent.network.netfilter import iptables, kernel_services
from orchestra_agent.network.netfilter.ruleset import Ruleset, keep_positions
from orchestra_agent.network.prerequisites import find_overlap
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import Address, ProxyPort, routes_of
from orchestra_agent.network.services.frontends import (
    NatFrontend,
    NatTarget,
    Rank,
    dns_frontends,
    frontends_of,
    kernel_serves_node_ports,
)
from orchestra_agent.pod_model.spec.container_ports import listening_ports, published_ports
from tests.unit.agents.network.samples import LAYOUT, random_targets

WEB = NatFrontend(ip_address("10.96.0.9"), 6, 80)


def service(name="web", **spec):
    spec = {"clusterIP": "10.96.0.9", "ports": [{"port": 80, "nodePort": 30080}], **spec}
    return core.Service(metadata={"namespace": "default", "name": name}, spec=spec)


def slices(*hosts, port=8080):
    endpoints = [{"addresses": [host], "nodeName": f"n{at}"} for at, host in enumerate(hosts, 1)]
    return [discovery.EndpointSlice(addressType="IPv4", endpoints=endpoints, ports=[{"port": port}])]


def test_addresses_are_given_in_turn_and_never_twice():
    pool = AddressPool()
    pool.reserve("old", ["10.244.1.3"])
    pool.reserve("twin", ["10.244.1.3"])
    assert pool.allocate("a", LAYOUT) == ("10.244.1.4", "fd01:0:0:1::4")
    pool.release("a", 0)
    assert [pool.allocate(uid, LAYOUT)[0] for uid in ("twin", "old")] == ["10.244.1.5", "10.244.1.3"]
    assert len({pool.allocate(str(uid), LAYOUT) for uid in range(251)}) == 251
    with pytest.raises(NoFreeAddress, match=r"10\.244\.1\.0/24 is in use"):
        pool.allocate("late", LAYOUT)
    pool.keep_only({"old"})
    assert len(pool.free_numbers(LAYOUT)) == 252


def test_the_address_that_has_been_free_longest_goes_first_and_none_is_used_at_once():
    pool = AddressPool()
    given = [pool.allocate(str(uid), LAYOUT)[0] for uid in range(253)]
    pool.release("9", 100)
    pool.release("0", 101)
    assert [pool.allocate(uid, LAYOUT)[0] for uid in "ab"] == [given[9], given[0]]
    assert [pool.reusable_at(given[at]) > 102.5 for at in (0, 5, 9)] == [True, False, False]


def test_a_pod_of_a_compose_service_gets_the_address_of_its_predecessor():
    pool = AddressPool()
    for uid, name in {"old": "a/web", "new": "a/web", "twin": "a/web", "other": "b/web"}.items():
        pool.set_compose_pod(uid, ComposePod(name, core.Pod(metadata={"labels": {"is": uid}})))
    addresses = pool.allocate("old", LAYOUT)
    assert not pool.has_closing_predecessor("new")
    pool.mark_closing("old")
    assert [pool.has_closing_predecessor(uid) for uid in ("new", "other", "plain")] == [True, False, False]
    pool.release("old", 100)
    assert not pool.has_closing_predecessor("new")
    assert [each.metadata.labels["is"] for each in pool.succession("new")] == ["old", "new"]
    assert pool.succession("other") is None
    given = {uid: pool.allocate(uid, LAYOUT) for uid in ("other", "plain", "new", "twin")}
    assert given["new"] == addresses
    assert len(set(given.values())) == 4
    assert pool.reusable_at(addresses[0]) > 100
    pool.approve_handover("new")
    assert pool.reusable_at(addresses[0]) < 100
    # A pod that has an address, as after a reboot, does not wait for another one.
    pool.mark_closing("new")
    assert not pool.has_closing_predecessor("twin")


def test_a_refused_address_is_not_offered_to_the_service_again():
    pool = AddressPool()
    for uid in ("old", "new", "next"):
        pool.set_compose_pod(uid, ComposePod("a/web", core.Pod()))
    refused = pool.allocate("old", LAYOUT)
    pool.release("old", 100)
    assert pool.allocate("new", LAYOUT) == refused
    other = pool.refuse_handover("new", LAYOUT, 105)
    assert other != refused
    assert pool.succession("next") is None
    pool.release("new", 110)
    assert pool.allocate("next", LAYOUT) == other


def test_an_address_of_a_former_range_is_replaced():
    pool = AddressPool()
    pool.reserve("old", ["10.244.9.3"])
    assert pool.allocate("old", LAYOUT)[0] == "10.244.1.2"


@given(st.lists(st.integers(0, 20), unique=True), st.lists(st.integers(0, 20), unique=True))
def test_no_more_endpoints_move_than_come_and_go(before, wanted):
    after = keep_positions(before, wanted)
    assert sorted(after) == sorted(wanted)
    assert sum(old != new for old, new in zip(before, after, strict=False)) <= len(set(before) - set(wanted))


def test_the_change_of_one_endpoint_does_not_touch_the_others():
    rules, hosts = Ruleset(LAYOUT, "epoch"), [f"10.244.2.{at}" for at in range(2, 200)]

    def elements(*hosts):
        rules.set_frontends(("default", "web"), frontends_of(service(), slices(*hosts), LAYOUT))
        return [each.partition("{ ")[2] for each in rules.take_transaction().commands if " element " in each]

    elements(*hosts)
    assert elements(*hosts) == []
    replaced = elements(*hosts[1:], "10.244.3.2")
    assert [each.partition(" : ")[2] for each in replaced] == ["", "10.244.3.2 . 8080 }"]
    assert len(elements(*hosts[1:])) == 5


@given(st.randoms())
def test_no_key_has_a_part_without_a_fixed_size(chance):
    """nft 1.0.2, which Ubuntu 22.04 has, refuses these: "can not use variable sized data types"."""
    rules = Ruleset(LAYOUT, "epoch")
    rules.set_frontends(("default", "web"), random_targets(chance))
    unsized = r"(numgen|jhash|symhash|@[lnt][lh],)"
    assert not re.findall(
        rf"\. {unsized}.*|{unsized}\S*( \w+ mod \d+( offset \d+)?)? \. .*",
        "\n".join(rules.take_transaction().commands),
    )


def test_kube_dns_leads_to_the_nodes_own_server_unless_a_user_has_taken_it():
    made = dns_service(4, "10.96.0.10")
    made.spec.clusterIPs.append("10.96.0.10")
    found = dns_frontends(LAYOUT, {17: 4000}, made)
    assert {str(each.ip): to.endpoints for each, to in found.items()} == dict.fromkeys(
        ("10.244.1.1", "127.0.0.11", "10.96.0.10"), (Address("10.244.1.1", 4000),)
    )
    made.spec.selector["k8s-app"] = "kube-dns"
    assert [str(each.ip) for each in dns_frontends(LAYOUT, {17: 4000}, made)] == ["10.244.1.1", "127.0.0.11"]


def test_no_service_takes_over_the_address_of_a_master():
    rules = Ruleset(LAYOUT, "epoch")
    masters = frontends_of(
        service("kubernetes", clusterIP="10.96.0.1"), slices("192.168.7.5", port=80), LAYOUT
    )
    rules.set_frontends(("default", "kubernetes"), masters)
    rules.take_transaction()
    thief = service(externalIPs=["192.168.7.5"], externalTrafficPolicy="Local")
    rules.set_frontends(("a", "a"), frontends_of(thief, slices("10.244.1.2"), LAYOUT))
    assert "192.168.7.5" not in str(rules.take_transaction().commands)


@pytest.mark.parametrize(
    "label", ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"]
)
def test_a_service_of_another_proxy_is_left_alone(label):
    web = service(type="NodePort", selector={"app": "web"}, externalIPs=["192.0.2.7"])
    assert len(frontends_of(web, slices("10.244.1.2"), LAYOUT)) == 3
    assert routes_of(web, slices("10.244.1.2"), "n1")
    web.metadata.labels[label] = ""
    assert frontends_of(web, slices("10.244.1.2"), LAYOUT) == {WEB: NatTarget(Rank.EXEMPT)}
    assert not routes_of(web, slices("10.244.1.2"), "n1")


def test_a_slice_that_is_labelled_headless_gets_no_traffic_of_a_cluster_ip():
    web = service(type="NodePort")
    found = [*slices("10.244.1.2"), *slices("10.244.1.3")]
    found[1].metadata.labels["service.kubernetes.io/headless"] = ""
    assert frontends_of(web, found, LAYOUT)[WEB].endpoints == (Address("10.244.1.2", 8080),)
    assert [route.addresses for route in routes_of(web, found, "n1")] == [{Address("10.244.1.2", 8080)}]
    headless = service(clusterIP="None")
    (route,) = routes_of(headless, found, "n1", ports=[(ProxyPort(8000), headless.spec.ports[0])])
    assert len(route.addresses) == 2


def test_only_ordinary_addresses_reach_the_kernel():
    odd = ["127.0.0.1", "169.254.0.9", "0.0.0.0", "224.0.0.1", "db.example", "10.0.0.1 }; flush ruleset"]
    made = service(externalIPs=[*odd, "10.244.1.1", "10.96.0.1", "fd07::1%}"])
    found = frontends_of(made, slices(*odd, "10.0.0.2"), LAYOUT)
    assert [str(each.ip) for each in found] == ["10.96.0.9", "fd07::1"]
    assert found[WEB] == NatTarget(Rank.CLUSTER_IP, (Address("10.0.0.2", 8080),))


def test_source_ranges_and_the_local_policy_concern_only_external_addresses():
    made = service(
        type="LoadBalancer", externalTrafficPolicy="Local", loadBalancerSourceRanges=[" 10.1.2.3/16"]
    )
    made.status.loadBalancer.ingress.add(ip="192.168.7.9")
    found = frontends_of(made, slices("10.244.1.2", "10.244.2.2"), LAYOUT)
    allowed = (ip_network("10.1.0.0/16"),)
    assert {
        (str(key.ip), key.from_outside): (len(to.endpoints), to.allowed_sources) for key, to in found.items()
    } == {
        ("10.96.0.9", False): (2, None),
        ("192.168.7.1", False): (2, None),
        ("192.168.7.1", True): (1, None),
        ("192.168.7.9", False): (2, allowed),
        ("192.168.7.9", True): (1, allowed),
    }


@pytest.mark.parametrize(
    ("node", "spec", "host", "in_kernel"),
    [
        ("192.168.7.1", {}, "10.0.0.2", True),
        ("192.168.7.1", {}, "db.example", False),
        ("192.168.7.1", {}, "127.0.0.1", False),
        ("192.168.7.1", {"selector": {"a": "b"}, "ipFamilies": ["IPv6"]}, "fd01::2", False),
        ("127.77.0.11", {}, "10.0.0.2", False),
        ("127.77.0.11", {"selector": {"a": "b"}}, "10.244.1.2", True),
        ("::1", {"selector": {"a": "b"}}, "fd01::2", False),
    ],
)
def test_the_proxy_keeps_the_node_ports_that_the_kernel_cannot_serve(node, spec, host, in_kernel):
    assert (
        kernel_serves_node_ports(service(**spec), slices(host), replace(LAYOUT, address=ip_address(node)))
        is in_kernel
    )


@pytest.mark.parametrize(
    ("to", "via", "device", "said"),
    [
        ("192.168.7.0/24", None, "eth0", ""),
        ("0.0.0.0/1", None, "tun0", ""),
        ("10.0.0.0/8", "192.168.7.254", "eth0", ""),
        ("10.0.0.0/8", None, "eth0", "the cluster's --pod-cidr"),
        ("10.96.3.0/24", "192.168.7.254", "eth0", "the cluster's --service-cidr"),
        ("10.244.2.1/32", None, "orchg1234567", ""),
        ("10.244.1.1/32", None, "orchg1234567", "another cluster on"),
    ],
)
def test_overlaps_with_the_networks_of_the_machine(to, via, device, said):
    route = Route(ip_network(to), 1, via and ip_address(via), protocol=2)
    assert " ".join(find_overlap(LAYOUT, [route], {1: device}).split()[:3]) == said


def test_a_list_counts_when_it_is_whole():
    def orders(*names, synced):
        return wire.Orders(
            orders=[{"object": {"node_network": {"name": name}}} for name in names], synced=synced
        )

    topology = Topology()
    topology.handle(orders("a", "b", synced=False))
    topology.start_list()
    assert not topology.handle(orders("b", synced=False))
    assert list(topology.nodes) == ["a", "b"]
    assert topology.handle(orders("c", synced=True))
    assert list(topology.nodes) == ["b", "c"]


def test_a_node_that_wakes_or_sleeps_changes_no_route_and_nothing_on_the_disk():
    def orders(is_awake):
        return wire.Orders(orders=[{"object": {"node_network": {"name": "a", "is_awake": is_awake}}}])

    topology = Topology()
    assert topology.handle(orders(True))
    stored = topology.dump()
    assert topology.ready_nodes == {"a"}
    assert not topology.handle(orders(False))
    assert (topology.ready_nodes, topology.dump()) == (set(), stored)


@pytest.mark.parametrize(
    ("spec", "avoided", "count"),
    [({}, ["n2"], 1), ({}, ["n1", "n2"], 2), ({"sessionAffinity": "ClientIP"}, ["n2"], 2)],
)
def test_endpoints_on_a_silent_node_are_avoided_if_no_client_loses_by_it(spec, avoided, count):
    found = frontends_of(
        service(**spec), slices("10.244.1.2", "10.244.2.2"), LAYOUT, unreachable_nodes=avoided
    )
    assert [each.host for each in found[WEB].endpoints] == ["10.244.1.2", "10.244.2.2"][:count]


@pytest.mark.parametrize(
    ("listed", "place"),
    [
        ("-P FORWARD ACCEPT; -A FORWARD -s 10.0.0.1/32 -j DROP", None),
        ("-P FORWARD DROP; -A FORWARD -j DOCKER-USER; -A DOCKER-USER -j RETURN; -A DOCKER-USER -j DROP", 2),
        ('-A FORWARD -j mine; -A FORWARD -m comment --comment "a \\" b" -j REJECT --reject-with x', 2),
        ("-A FORWARD -j mine; -A FORWARD -j last; -A last -j LOG; -A last -g end; -A end -j DROP", 2),
        ("-P FORWARD DROP; -A FORWARD -j ufw-before-forward; -A FORWARD -j ufw-after-logging-forward", 2),
        (f"-A FORWARD -j DROP; -A FORWARD -j {LAYOUT.names.iptables_chain('FORWARD')}", 1),
        (f"-P FORWARD DROP; -A FORWARD -j {LAYOUT.names.iptables_chain('FORWARD')}; -A FORWARD -j later", 2),
    ],
)
def test_pods_are_accepted_just_before_the_default_of_iptables(listed, place):
    commands = iptables.accept_commands(LAYOUT.names, LAYOUT.families[0], listed.split("; "))
    assert commands[-1:] == (
        [f"-I FORWARD {place} -j {LAYOUT.names.iptables_chain('FORWARD')}"] if place else []
    )


def test_where_containers_listen():
    def container(name, host_port=0, told=""):
        env = [{"name": "PORT", "value": told}] if told else []
        return {"name": name, "ports": [{"containerPort": 80, "hostPort": host_port}], "env": env}

    mains = [container("first", 8000), container("second", 8001), container("told", 9000, "9000")]
    pod = core.Pod(spec={"initContainers": [container("init")], "containers": mains})
    found = {name: port.host_port for name, (port,) in listening_ports(pod, "10.244.1.2").items()}
    assert found == {"init": 80, "first": 80, "second": 20000, "told": 9000}
    assert {port.hostPort: port.containerPort for port in published_ports(pod)} == {
        8000: 80,
        8001: 20000,
        9000: 9000,
    }


def test_the_proxys_ports_are_open_until_an_agent_knows_better():
    own, family = LAYOUT.names.iptables_chain("INPUT"), LAYOUT.families[0]
    commands = iptables.accept_commands(LAYOUT.names, family, ["-P INPUT DROP"], {443, 80})
    rules = [each for each in commands if each.startswith("-A")]
    assert rules[-2:] == [f"-A {own} -p tcp -m tcp --dport {port} -j ACCEPT" for port in (80, 443)]
    listed = ["-P INPUT DROP", f"-A INPUT -j {own}", *rules]
    assert iptables.accept_commands(LAYOUT.names, family, listed, {80, 443}) == []
    assert iptables.accept_commands(LAYOUT.names, family, listed, None) == []
    assert "--dport 444 " in iptables.accept_commands(LAYOUT.names, family, listed, {80, 444})[-1]
    assert "--dport" not in "".join(iptables.accept_commands(LAYOUT.names, family, listed, ()))


@pytest.mark.parametrize(
    ("pool", "mode", "is_delivered", "is_ours"),
    [
        ("192.0.2.0/29", "VIP", True, True),
        ("192.0.2.9-192.0.2.20,2001:db8::1", "VIP", True, False),
        ("", "VIP", True, False),
        ("", "Proxy", False, False),
    ],
)
def test_only_addresses_of_the_pool_are_announced_and_closed_at_other_ports(
    pool, mode, is_delivered, is_ours
):
    layout, balanced = replace(LAYOUT, load_balancer_pool=pool), service(type="LoadBalancer")
    balanced.status.loadBalancer.ingress.add(ip="192.0.2.2", ipMode=mode)
    found = frontends_of(balanced, slices("10.244.2.2"), layout)
    rules = Ruleset(layout, "epoch")
    rules.set_frontends(("default", "web"), found)
    assert (NatFrontend(ip_address("192.0.2.2"), 6, 80) in found) is is_delivered
    assert (
        any("load_balancers { 192.0.2.2 }" in each for each in rules.take_transaction().commands) is is_ours
    )
    assert bool(announced_addresses(balanced, pool)) is is_ours


def test_health_pages_fail_with_the_rules_and_healthz_also_on_a_node_that_leaves():
    def codes(failing_since, is_leaving):
        health = ServiceHealth(failing_since, is_leaving, "nftables", (4,))
        return [health_page(path, health, 60.0).status for path in ("/healthz", "/livez", "/other")]

    assert codes(None, False) == [200, 200, 404]
    assert codes(None, True) == [503, 200, 404]
    assert codes(30.0, False) == [503, 503, 404]


def test_a_host_port_does_not_open_another_clusters_local_master_to_pods():
    own, other = (NatFrontend(ip_address(LOCAL_API_HOST), 6, port) for port in (7070, 7080))
    rules = Ruleset(LAYOUT, "epoch")
    rules.set_frontends(("", "loopback"), dict.fromkeys((own, other), NatTarget(Rank.EXEMPT)))
    rules.set_frontends(("default", "kubernetes"), {own: NatTarget(Rank.MASTER)})
    (opened,) = (
        each
        for each in rules.take_transaction().commands
        if each.startswith("add element") and " masters " in each
    )
    assert opened.endswith(f"{{ {LOCAL_API_HOST} . 6 . 7070 }}")


async def test_a_cancelled_sync_loses_no_service(monkeypatch):
    """The task that calls `sync` is cancelled when its session with a master ends."""
    committed = []

    async def commit_in_thread(_commit, commands):
        committed.extend(commands)

    monkeypatch.setattr(kernel_services, "in_thread", commit_in_thread)
    catalog = ServiceCatalog()
    for number in range(1, 251):
        catalog.set_service(service(f"web-{number}", clusterIP=f"10.96.0.{number}"))
    rules = kernel_services.KernelServices(catalog)
    await rules.set_layout(LAYOUT)

    interrupted = asyncio.create_task(rules.sync())
    await asyncio.sleep(0)
    interrupted.cancel()
    await asyncio.wait([interrupted])
    await rules.sync()

    assert interrupted.cancelled()
    assert sum(each.startswith("add element") and " services " in each for each in committed) == 250
