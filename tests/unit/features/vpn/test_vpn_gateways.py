"""The choice of the VPN's gateway, and the configuration that clients get."""

from ipaddress import ip_network

import pytest

from orchestra.base.errors import BadRequest, OrchestraError, PreconditionFailed
from orchestra.features.vpn.api.gateways import (
    choose_cidr,
    default_node,
    keys_problem,
    parse_endpoint,
    relay_for,
    routes_problem,
)
from orchestra.features.vpn.commands.vpn import config_text
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.network.sites import UPLINK_ANNOTATION
from orchestra.pb import core
from orchestra.pb import vpn_v1_pb2 as pb


def node(name, *addresses, ready="True"):
    status = core.NodeStatus(conditions=[{"type": each, "status": ready} for each in ("Ready", "PodNetwork")])
    for kind, address in zip(("InternalIP", "ExternalIP"), addresses, strict=False):
        status.addresses.add(type=kind, address=address)
    return core.Node(metadata={"name": name}, status=status)


def test_a_public_gateway_beside_a_home_is_said_to_lack_the_private_keys():
    nodes = [node("vm", "198.51.100.1"), node("pi", "10.0.0.2")]
    assert "orchestra label node vm orchestra.dev/home=true" in keys_problem("vm", nodes)
    assert keys_problem("pi", nodes) == keys_problem("vm", nodes[:1]) == ""


def test_a_public_node_beside_a_home_only_relays():
    nodes = [node("vm", "198.51.100.1"), node("pi", "10.0.0.2")]
    nodes[0].spec.podCIDRs.append("10.244.1.0/24")
    assert (default_node(nodes), relay_for("pi", nodes), relay_for("vm", nodes)) == ("pi", "vm", "")
    nodes[0].metadata.labels[HOME_LABEL] = "true"
    assert (default_node(nodes), relay_for("vm", nodes)) == ("vm", "")


def test_a_ready_node_with_a_public_address_is_preferred():
    nodes = [
        node("a", "198.51.100.1", ready="False"),
        node("b", "10.0.0.2"),
        node("c", "10.0.0.3", "198.51.100.3"),
    ]
    assert default_node(nodes) == "c"
    assert default_node(nodes[:2]) == "b"
    with pytest.raises(PreconditionFailed, match="needs a ready node"):
        default_node(nodes[:1])


def test_the_gateway_is_the_node_that_most_clients_reach():
    def placed(name, address, uplink):
        found = node(name, address)
        found.metadata.annotations[UPLINK_ANNOTATION] = uplink
        return found

    named = node("d", "192.168.1.11")
    named.status.addresses.add(type="ExternalDNS", address="home.example.org")
    best_first = [
        node("f", "198.51.100.1"),
        node("e", "192.168.1.12", "198.51.100.2"),
        named,
        placed("c", "2001:db8:1::2", "site=ipv6-only"),
        placed("b2", "2001:db8:2::2", "site=vm router=aa masters=2001:db8:2::2"),
        placed("b1", "2001:db8:3::11", "site=home router=bb"),
        node("a", "192.168.1.13"),
    ]
    for index, best in enumerate(best_first):
        assert default_node(best_first[index:]) == best.metadata.name


def test_the_range_avoids_those_in_use():
    assert choose_cidr("", [], [node("a", "10.94.1.1")]) == "172.31.252.0/22"
    for text in ("10.96.0.0/24", "8.8.8.0/24", "10.1.0.0/8", "10.0.0.0/8", "fd00::/112", "127.0.0.0/24"):
        with pytest.raises(BadRequest):
            choose_cidr(text, [ip_network("10.96.0.0/16")], [])


def test_why_clients_reach_no_routes():
    current = pb.GatewayState()
    assert routes_problem("a", current, ["a"]) == ""
    assert "does not run the proxy" in routes_problem("a", current, ["b"])
    assert routes_problem("a", pb.GatewayState(problem="it is down"), []) == ""


def test_endpoints():
    assert parse_endpoint("VPN.example.com") == "vpn.example.com:7074"
    assert parse_endpoint("198.51.100.1:443") == "198.51.100.1:443"
    assert parse_endpoint("2001:db8::1") == parse_endpoint("[2001:db8::1]") == "[2001:db8::1]:7074"
    for text in ("a:0", "a:", ":1", "1.2.3", "a b", "a\nPostUp = x", "udp://a"):
        with pytest.raises(BadRequest):
            parse_endpoint(text)


def added(endpoint="a:1", **fields):
    values = {"dns_server": "10.94.0.1", "domain": "cluster.local", "routes": ["10.96.0.0/16"], **fields}
    gateway = pb.GatewayStatus(gateway={"endpoint": endpoint}, **values)
    return pb.ClientResponse(client={"addresses": ["10.94.0.2"]}, gateway=gateway)


def test_the_dns_modes():
    assert "DNS = 10.94.0.1, shop.svc.cluster.local, " in config_text(added(), b"", "all", "shop")
    assert "DNS" not in config_text(added(), b"", "cluster", "shop")
    assert "10.94.0.1" not in config_text(added(), b"", "none", "shop")


@pytest.mark.parametrize(
    "response",
    [added("a:1\nPostUp=x"), added(domain="a;x"), added(dns_server="::1%;x"), added(routes=["::%\nx/0"])],
    ids=["endpoint", "domain", "server", "route"],
)
def test_a_cluster_cannot_put_commands_into_a_configuration(response):
    with pytest.raises(OrchestraError):
        config_text(response, b"", "cluster", "default")
