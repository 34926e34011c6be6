"""Which ports a node's proxy takes, beside other programs, nodes and clusters."""

import contextlib
import os
import socket
from collections.abc import Iterator

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.ports import PortAssignment, PortChooser
from tests.needs import needs_root

pytestmark = needs_root
HTTP = routes.Front(name="nodes/80", port=80)
HTTPS = routes.Front(name="nodes/443", port=443)
MACHINE = "192.0.2.1"


class Node:
    """A node whose proxy listens as it has chosen, on a clock of its own."""

    def __init__(self, address: str, flagged: dict[int, int]) -> None:
        self.address, self.now, self.choice = address, 0.0, PortAssignment()
        self.ports = PortChooser(flagged, lambda: self.now)
        self.sockets: dict[tuple[str, int], socket.socket] = {}

    def serve(
        self, *fronts: routes.Front, after: float = 1.0, pods: dict[int, str] | None = None
    ) -> set[str]:
        """Returns the IPv4 addresses at which the proxy listens then."""
        self.now += after
        self.choice = self.ports.choose(
            fronts, self.address, pods or {}, self.choice, is_bound=True, published={}
        )
        wanted = {each for found in self.choice.listening.values() for each in found if ":" not in each[0]}
        for each in self.sockets.keys() - wanted:
            self.sockets.pop(each).close()
        self.sockets |= {each: socket.create_server(each) for each in wanted - self.sockets.keys()}
        return {f"{host}:{port}" for host, port in wanted}


@pytest.fixture
def node() -> Iterator[object]:
    with contextlib.ExitStack() as stack:

        def make(address: str, flagged: dict[int, int] | None = None) -> Node:
            made = Node(address, flagged or {})
            stack.callback(made.serve)
            return made

        yield make


def test_a_port_of_another_program_is_taken_only_once_it_stays_free(node) -> None:
    machine = node(MACHINE)
    with socket.create_server(("127.0.0.1", 80), reuse_port=True):
        assert machine.serve(HTTP, HTTPS) == {"0.0.0.0:443"}
    assert machine.choice.unserved["nodes/80"].endswith(f"(process {os.getpid()}) has it")
    assert machine.serve(HTTP, HTTPS) == {"0.0.0.0:443"}
    assert machine.serve(HTTP, HTTPS) == {"0.0.0.0:80", "0.0.0.0:443"}
    assert not machine.choice.unserved


def test_a_pods_host_port_comes_first(node) -> None:
    machine = node(MACHINE)
    machine.serve(HTTP)
    assert machine.serve(HTTP, pods={80: "default/nginx"}) == set()
    assert "pod default/nginx" in machine.choice.unserved["nodes/80"]


def test_flags_choose_ports_and_a_gateway_is_at_the_nodes_address(node) -> None:
    gateway = routes.Front(name="default/shop/80", port=80, target_port=9080)
    assert node(MACHINE, {80: 8000}).serve(HTTP, HTTPS) == {"0.0.0.0:8000", "0.0.0.0:443"}
    moving = node("127.77.0.11", {80: 8000})
    assert moving.serve(gateway) == {"127.77.0.11:9080"}
    moving.address = "127.77.0.12"
    assert moving.serve(gateway) == {"127.77.0.12:9080"}


def test_one_node_of_each_cluster_serves_localhost(node) -> None:
    first, second, other = node("127.77.0.11"), node("127.77.0.12"), node("127.77.1.11")
    assert first.serve(HTTP) == {"127.77.0.11:80", "127.0.0.1:80"}
    assert second.serve(HTTP) == {"127.77.0.12:80"}
    assert other.serve(HTTP) == {"127.77.1.11:8080", "127.0.0.1:8080"}
    first.serve()
    assert other.serve(HTTP) == {"127.77.1.11:8080", "127.0.0.1:8080"}
    assert second.serve(HTTP) == {"127.77.0.12:80", "127.0.0.1:80"}


def test_a_guest_takes_the_next_free_port_and_keeps_it(node) -> None:
    guest = node("127.77.0.11")
    with socket.create_server(("127.0.0.1", 80)), socket.create_server(("", 8080)):
        assert guest.serve(HTTP) == {"127.77.0.11:8081", "127.0.0.1:8081"}
    assert {"127.0.0.1:80", "127.0.0.1:8081"} < guest.serve(HTTP, after=10)
    assert guest.choice.listening["nodes/80"][0] == ("127.77.0.11", 80)
