"""A node's serving certificate has no name of another machine, and only a master's node counts as one."""

import pytest

from orchestra.security.auth.serving_names import (
    KnownHosts,
    Requester,
    address_refusal,
    canonical,
    is_on_master,
    name_refusal,
)

KNOWN = KnownHosts(
    api={"10.96.0.1", "kubernetes", "kubernetes.default", "10.0.0.100", "api.example.com"},
    masters={"10.0.0.1", "fd00::1", "127.0.0.1", "localhost", "m1", "10.0.0.100", "*.masters.example"},
    nodes={"10.0.0.2"},
)


@pytest.mark.parametrize(
    ("address", "source", "is_marked", "refusal"),
    [
        ("10.0.0.3", "10.0.0.3", False, ""),
        # Behind NAT.
        ("192.168.1.5", "203.0.113.9", False, ""),
        ("10.0.0.2", "10.0.0.2", False, ""),
        ("10.0.0.2", "10.0.0.3", False, "another node"),
        ("10.0.0.1", "10.0.0.1", True, ""),
        ("10.0.0.1", "127.0.0.1", True, ""),
        # It has taken over the master's address, or connects through a proxy on the master's machine.
        ("10.0.0.1", "10.0.0.1", False, "lacks the label"),
        ("10.0.0.1", "127.0.0.1", False, "lacks the label"),
        ("10.0.0.1", "10.0.0.3", True, "connects from"),
        ("::ffff:10.0.0.1", "10.0.0.3", True, "connects from"),
        ("FD00:0::1", "10.0.0.3", True, "connects from"),
        ("127.77.0.11", "127.0.0.1", False, ""),
        ("127.77.0.11", "10.0.0.3", False, "loopback"),
        ("orchestra.cluster", "127.0.0.1", True, "not an IP address"),
    ],
)
def test_addresses(address, source, is_marked, refusal):
    why = address_refusal(canonical(address), Requester(source, is_marked), KNOWN)
    assert refusal in why if refusal else not why


def test_the_node_of_a_master_behind_nat_gets_only_that_masters_hosts():
    behind_nat = Requester("203.0.113.9", is_marked=True, own_master={"10.0.0.1"})
    assert address_refusal("10.0.0.1", behind_nat, KNOWN) == ""
    assert "connects from" in address_refusal("fd00::1", behind_nat, KNOWN)
    assert "lacks the label" in address_refusal("10.0.0.1", behind_nat._replace(is_marked=False), KNOWN)


def test_a_machine_that_joins_under_the_name_of_a_masters_revoked_node_does_not_inherit_its_hosts():
    successor = Requester("203.0.113.9", True, own_master={"10.0.0.1", "m1"}, joined_after_seconds=60)
    assert "an earlier machine" in address_refusal("10.0.0.1", successor, KNOWN)
    assert "an earlier machine" in name_refusal("m1", successor, KNOWN)
    assert address_refusal("10.0.0.1", successor._replace(source="10.0.0.1"), KNOWN) == ""


@pytest.mark.parametrize("address", ["10.96.0.1", "10.0.0.100", "127.0.0.1", "::1", "127.77.255.1"])
def test_no_node_gets_an_address_by_which_pods_or_kubeconfigs_verify_the_api(address):
    for source in (address, "127.0.0.1"):
        assert "the cluster's API" in address_refusal(address, Requester(source, is_marked=True), KNOWN)


@pytest.mark.parametrize(
    ("name", "source", "is_marked", "is_allowed"),
    [
        ("n3", "10.0.0.3", False, True),
        ("m1", "10.0.0.1", True, True),
        ("m1", "10.0.0.1", False, False),
        ("m1", "10.0.0.3", True, False),
        ("a.masters.example", "10.0.0.3", False, False),
        ("api.example.com", "10.0.0.1", True, False),
        ("localhost", "127.0.0.1", True, False),
        ("orchestra.cluster", "127.0.0.1", True, False),
        ("kubernetes.default", "127.0.0.1", True, False),
        ("webhook.shop.svc", "10.0.0.3", False, False),
        ("10.0.0.1", "10.0.0.3", False, False),
    ],
)
def test_names(name, source, is_marked, is_allowed):
    assert (not name_refusal(name, Requester(source, is_marked), KNOWN)) == is_allowed


@pytest.mark.parametrize(
    ("name", "address", "source", "expected"),
    [
        ("m1", "10.0.0.1", "10.0.0.1", True),
        ("m1", "10.0.0.1", "127.0.0.1", True),
        ("m1", "127.0.0.1", "127.0.0.1", True),
        # It only claims the address.
        ("m1", "10.0.0.1", "10.0.0.3", False),
        # It connects through a load balancer on the master's machine.
        ("m1", "10.0.0.3", "127.0.0.1", False),
        ("worker", "10.0.0.1", "127.0.0.1", False),
        ("worker", "10.0.0.1", "10.0.0.1", False),
        ("localhost", "127.0.0.1", "127.0.0.1", False),
    ],
)
def test_nodes_on_masters(name, address, source, expected):
    assert is_on_master(name, [address], source, KNOWN.masters) == expected
