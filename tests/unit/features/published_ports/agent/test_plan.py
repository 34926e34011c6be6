"""Where and how a node serves published ports."""

from dataclasses import replace
from ipaddress import ip_address

import pytest

from orchestra_agent.features.published_ports.plan import (
    SOCKETS_MAX,
    NodeAddresses,
    Occupant,
    Port,
    Request,
    describe_problems,
    plan,
)

WEB = Port(80, "TCP")
NODE = "192.0.2.1"
GATEWAY = "10.244.0.1"
VPN = "100.64.0.1"
LOCAL = "127.0.0.1"
LOCAL6 = "::1"
ADDRESSES = NodeAddresses(
    ip_address(NODE), (ip_address(GATEWAY),), tuple(map(ip_address, (LOCAL, LOCAL6, VPN)))
)
REQUEST = Request("shop/web", (WEB,), kernel_versions=(4,))


def served(publication):
    """The addresses with a socket, and those with nftables rules."""
    return {each.host for each in publication.sockets}, {str(each.ip) for each in publication.frontends}


@pytest.mark.parametrize(
    ("of_request", "of_node", "sockets", "kernel"),
    [
        ({}, {}, {LOCAL, LOCAL6}, {NODE, GATEWAY, VPN, LOCAL}),
        ({"is_local": False}, {}, {LOCAL, LOCAL6}, {NODE, GATEWAY, VPN}),
        ({"kernel_versions": ()}, {"gateways": ()}, {NODE, VPN, LOCAL, LOCAL6}, set()),
        ({"host_ip": ip_address(LOCAL)}, {}, {LOCAL}, {LOCAL}),
        ({"host_ip": ip_address(VPN)}, {}, {VPN}, {VPN}),
        ({"host_ip": ip_address("::")}, {}, {LOCAL6}, set()),
        ({"host_ip": ip_address("192.0.2.9")}, {}, set(), set()),
        ({}, {"is_rootless": True}, {NODE, VPN, LOCAL, LOCAL6}, {NODE, GATEWAY, VPN, LOCAL}),
        ({}, {"is_shared": True}, {VPN, LOCAL, LOCAL6}, {NODE, GATEWAY}),
        ({"serves_machine": False}, {"is_shared": True}, {NODE}, {NODE, GATEWAY}),
        ({"served_by_pod": frozenset([WEB])}, {}, set(), set()),
        ({"kept_for_pod": frozenset([WEB]), "kernel_versions": ()}, {}, set(), set()),
    ],
)
def test_the_kernel_forwards_where_it_can(of_request, of_node, sockets, kernel):
    (publication,) = plan([replace(REQUEST, **of_request)], replace(ADDRESSES, **of_node), {})
    assert served(publication) == (sockets, kernel)
    assert not publication.problems


@pytest.mark.parametrize("address", ["0.0.0.0", "::", LOCAL, LOCAL6, NODE])
def test_an_occupant_of_an_essential_address_keeps_the_whole_port(address):
    (publication,) = plan([REQUEST], ADDRESSES, {WEB: [Occupant(ip_address(address), "sshd listens on it")]})
    assert served(publication) == (set(), set())
    assert describe_problems(publication.problems) == "port 80/TCP: sshd listens on it"


def test_an_occupant_of_another_address_keeps_only_that_address():
    (publication,) = plan([REQUEST], ADDRESSES, {WEB: [Occupant(ip_address(VPN), "dnsmasq listens on it")]})
    assert served(publication) == ({LOCAL, LOCAL6}, {NODE, GATEWAY, LOCAL})
    assert not publication.problems


def test_the_older_service_gets_a_port_even_on_a_node_that_does_not_serve_it():
    older = replace(REQUEST, host_ip=ip_address(LOCAL), serves_machine=False)
    newer = replace(REQUEST, name="shop/new", ports=(WEB, Port(80, "UDP")))
    elsewhere = replace(REQUEST, name="shop/vpn", host_ip=ip_address(VPN))
    first, second, third = plan([older, newer, elsewhere], ADDRESSES, {})
    assert not first.has_address
    assert second.problems == {WEB: "the Service shop/web has it"}
    assert {each.protocol for each in second.sockets} == {"UDP"}
    assert served(third) == ({VPN}, {VPN})


def test_the_number_of_sockets_is_bounded():
    ports = tuple(Port(number, "UDP") for number in range(1, SOCKETS_MAX // 2 + 6))
    (publication,) = plan([replace(REQUEST, ports=ports)], ADDRESSES, {})
    assert len(publication.sockets) == SOCKETS_MAX
    assert describe_problems(publication.problems).endswith("sockets for published ports; 2 more ports")
