"""The rules of a port guard, from the agent's decision to the addresses that a socket refuses."""

import socket
import struct
from ipaddress import IPv4Network, collapse_addresses, ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.network.exposure.state import HostPort
from orchestra_agent.network.pod_network.port_guards import admissions
from orchestra_agent.runtime.spawner.port_guard.guard import is_reachable, parse_sockaddr
from orchestra_agent.runtime.spawner.port_guard.socket_filters import admitted, complement

CLUSTER = {"127.0.0.0/8", "::1/128", "192.168.1.2/32"}
HOME = ip_network("10.0.0.0/8")


def clients(port: HostPort, *, is_private: bool = False, bound: str = "0.0.0.0") -> set[str]:
    """The networks that reach a TCP socket at port 80, each with the destination that it must use, if any."""
    rules = admissions(["192.168.1.2", ""], [(port, is_private)], [HOME])
    return {
        f"{ip_address(bytes.fromhex(address))}/{length} {destination}".strip()
        for (address, length), destination in admitted(rules, "TCP", ip_address(bound).packed.hex(), 80)
    }


@pytest.mark.parametrize(
    "port",
    [
        HostPort("", "TCP", 81),
        HostPort("", "UDP", 80),
        HostPort("127.0.0.1", "TCP", 80),
        HostPort("::1", "TCP", 80),
        HostPort("no address", "TCP", 80),
    ],
)
def test_only_the_cluster_reaches_a_port_that_is_not_published_to_other_machines(port: HostPort) -> None:
    assert clients(port) == CLUSTER


def test_a_published_port_keeps_its_family_its_address_and_its_privacy() -> None:
    assert clients(HostPort("", "TCP", 80)) - CLUSTER == {"0.0.0.0/0", "::/0"}
    assert clients(HostPort("0.0.0.0", "TCP", 80)) - CLUSTER == {"0.0.0.0/0"}
    assert clients(HostPort("", "TCP", 80), is_private=True) - CLUSTER == {str(HOME)}
    assert clients(HostPort("10.0.0.1", "TCP", 80)) - CLUSTER == {"0.0.0.0/0 0a000001"}
    assert clients(HostPort("10.0.0.1", "TCP", 80), bound="10.0.0.1") - CLUSTER == {"0.0.0.0/0"}


@given(
    st.lists(
        st.builds(
            lambda *pair: IPv4Network(pair, strict=False), st.integers(0, 2**32 - 1), st.integers(0, 32)
        )
    )
)
def test_the_complement_has_every_other_address_and_none_of_these(networks: list[IPv4Network]) -> None:
    found = complement([(each[0].packed.hex(), each.prefixlen) for each in networks], digits=8)
    others = [IPv4Network((int(address, 16), length)) for address, length in found]
    assert not any(one.overlaps(other) for one in networks for other in others)
    assert list(collapse_addresses([*networks, *others])) == [ip_network("0.0.0.0/0")]


@pytest.mark.parametrize(
    ("host", "reachable"),
    [
        ("0.0.0.0", True),
        ("::", True),
        ("7f00::1", True),
        ("::ffff:10.0.0.1", True),
        ("127.0.0.2", False),
        ("::1", False),
        ("::ffff:127.0.0.1", False),
    ],
)
def test_only_a_loopback_address_is_out_of_reach(host: str, reachable: bool) -> None:
    family, flow = (socket.AF_INET6, bytes(4)) if ":" in host else (socket.AF_INET, b"")
    address, port = parse_sockaddr(struct.pack("=H", family) + b"\0\x50" + flow + ip_address(host).packed)
    assert (is_reachable(address), port) == (reachable, 80)
