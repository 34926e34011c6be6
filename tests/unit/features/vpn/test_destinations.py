"""From RBAC rules to the addresses and ports that the VPN's clients reach."""

from ipaddress import ip_network

import pytest

from orchestra.features.vpn.control.gateway_config import GRANTS_MAX, build_config
from orchestra.features.vpn.control.service_grants import ServiceGrant, granted_names
from orchestra.pb import core, discovery, rbac
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.features.vpn.destinations import DESTINATIONS_MAX, ports_of, resolve
from orchestra_agent.network.addressing.layout import FamilyRanges

FAMILIES = [
    FamilyRanges(ip_network("10.244.1.0/24"), ip_network("10.244.0.0/16"), (ip_network("10.96.0.0/16"),))
]


def service(ip, **spec):
    ports = [core.ServicePort(name="http", port=80), core.ServicePort(name="metrics", port=9000)]
    return core.Service(spec=core.ServiceSpec(clusterIP=ip, ports=ports, **spec))


SERVICES = {
    ("a", "web"): ports_of(service("10.96.0.1", externalIPs=["192.168.1.1"]), (), FAMILIES),
    ("a", "db"): ports_of(service("10.96.0.2"), (), FAMILIES),
    ("b", "web"): ports_of(service("10.96.0.3"), (), FAMILIES),
}


def access(namespace, name=""):
    return pb.Access(grants=[pb.Grant(namespace=namespace, resource_name=name)])


@pytest.mark.parametrize(
    ("verb", "group", "resource", "names", "granted"),
    [
        ("create", "", "services/proxy", [], {""}),
        ("*", "*", "*", ["a", "b"], {"a", "b"}),
        ("create", "", "*/proxy", ["a"], {"a"}),
        ("create", "", "services/proxy", [""], set()),
        ("get", "*", "*", [], set()),
        ("*", "", "services", [], set()),
        ("*", "apps", "*", [], set()),
    ],
)
def test_rules(verb, group, resource, names, granted):
    rule = rbac.PolicyRule(verbs=[verb], apiGroups=[group], resources=[resource], resourceNames=names)
    assert granted_names([rule]) == granted


@pytest.mark.parametrize(
    ("namespace", "name", "reached"),
    [
        ("", "", "1:80 1:9000 2:80 2:9000 3:80 3:9000"),
        ("b", "", "3:80 3:9000"),
        ("", "web:80", "1:80 3:80"),
        ("a", "web", "1:80 1:9000"),
        ("a", "https:web:metrics", "1:9000"),
        ("a", "web:", ""),
        ("a", ":80", ""),
        ("a", "*", ""),
    ],
)
def test_grants(namespace, name, reached):
    (resolved,) = resolve([access(namespace, name)], SERVICES)
    found = [f"{each.ip}:{each.port}".removeprefix("10.96.0.") for each in resolved.destinations]
    assert sorted(found) == reached.split()


def test_a_headless_service_gives_only_addresses_of_pods():
    endpoints = [
        discovery.Endpoint(addresses=[each]) for each in ("10.244.2.5", "192.168.1.1", "example.com")
    ]
    slices = [discovery.EndpointSlice(endpoints=endpoints, ports=[{"name": "http", "port": 8080}])]
    (port,) = ports_of(service("None"), slices, FAMILIES)
    assert [(str(each.ip), each.port) for each in port.destinations] == [("10.244.2.5", 8080)]


@pytest.mark.parametrize(
    ("name", "reached"),
    [
        ("photos", {(0, 0)}),
        ("photos:81", {(6, 81), (17, 81), (132, 81)}),
        ("photos:http", set()),
        ("photos:0", set()),
        ("photos:65536", set()),
        ("photos:", set()),
    ],
)
def test_a_headless_service_without_ports_gives_every_port_unless_the_grant_names_one(name, reached):
    slices = [
        discovery.EndpointSlice(endpoints=[{"addresses": ["10.244.2.5"]}, {"addresses": ["192.168.1.1"]}])
    ]
    ports = ports_of(core.Service(spec={"clusterIP": "None"}), slices, FAMILIES)
    (resolved,) = resolve([access("a", name)], {("a", "photos"): ports})
    assert {(str(ip), *port) for ip, *port in resolved.destinations} == {
        ("10.244.2.5", *each) for each in reached
    }


def test_an_access_beyond_the_limits_gets_nothing_and_leaves_the_others_working():
    crowded = SERVICES | {("big", "big"): SERVICES["a", "web"] * (DESTINATIONS_MAX // 2)}
    big, small = resolve([access("big"), access("b")], crowded)
    assert (big.is_over_limit, big.destinations, small.services) == (True, frozenset(), 1)

    many = frozenset(ServiceGrant("a", f"s{number}") for number in range(GRANTS_MAX))
    few = frozenset([ServiceGrant("b", "")])
    config = build_config("10.94.0.0/22", [(pb.Client(), each) for each in (many, few, few)])
    assert [peer.access for peer in config.peers] == [0, 0, 1]
    assert [each.is_over_limit for each in resolve(config.accesses, SERVICES)] == [False, True]
