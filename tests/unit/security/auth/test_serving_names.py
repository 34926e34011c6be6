"""A node's serving certificate has no name of another machine, and only a master's node counts as one."""

import pytest

from orchestra.security.auth.serving_names import (
    KnownHosts,
    address_refusal,
    canonical,
    is_on_master,
    name_refusal,
)

KNOWN = KnownHosts(
    api_service={"10.96.0.1", "kubernetes", "kubernetes.default"},
    masters={"10.0.0.1", "fd00::1", "127.0.0.1", "m1", "api.example.com"},
    nodes={"10.0.0.2"},
)


@pytest.mark.parametrize(
    ("address", "source", "refusal"),
    [
        ("10.0.0.3", "10.0.0.3", ""),
        # Behind NAT.
        ("192.168.1.5", "203.0.113.9", ""),
        ("10.0.0.2", "10.0.0.2", ""),
        ("10.0.0.2", "10.0.0.3", "another node"),
        ("10.0.0.1", "10.0.0.1", ""),
        ("10.0.0.1", "127.0.0.1", ""),
        ("10.0.0.1", "10.0.0.3", "a master's"),
        ("::ffff:10.0.0.1", "10.0.0.3", "a master's"),
        ("FD00:0::1", "10.0.0.3", "a master's"),
        ("127.77.0.11", "127.0.0.1", ""),
        ("127.77.0.11", "10.0.0.3", "loopback"),
        ("127.77.255.1", "127.77.255.1", "Service kubernetes"),
        ("10.96.0.1", "10.96.0.1", "Service kubernetes"),
        ("orchestra.cluster", "127.0.0.1", "not an IP address"),
    ],
)
def test_addresses(address, source, refusal):
    why = address_refusal(canonical(address), source, KNOWN)
    assert refusal in why if refusal else not why


@pytest.mark.parametrize(
    ("name", "source", "is_allowed"),
    [
        ("n3", "10.0.0.3", True),
        ("m1", "10.0.0.1", True),
        ("m1", "10.0.0.3", False),
        ("api.example.com", "10.0.0.3", False),
        ("orchestra.cluster", "127.0.0.1", False),
        ("kubernetes.default", "127.0.0.1", False),
        ("webhook.shop.svc", "10.0.0.3", False),
        ("10.0.0.1", "10.0.0.3", False),
    ],
)
def test_names(name, source, is_allowed):
    assert (not name_refusal(name, source, KNOWN)) == is_allowed


@pytest.mark.parametrize(
    ("name", "address", "source", "expected"),
    [
        ("a", "10.0.0.1", "10.0.0.1", True),
        ("a", "10.0.0.1", "127.0.0.1", True),
        # It only claims the address.
        ("m1", "10.0.0.1", "10.0.0.3", False),
        # It connects through a load balancer on the master's machine.
        ("a", "10.0.0.3", "127.0.0.1", False),
        ("m1", "127.0.0.1", "127.0.0.1", True),
        ("a", "127.0.0.1", "127.0.0.1", False),
    ],
)
def test_nodes_on_masters(name, address, source, expected):
    assert is_on_master(name, [address], source, KNOWN.masters) == expected
