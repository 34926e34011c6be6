"""Which containers depend on the node's former address."""

import pytest

from orchestra.pb import core
from orchestra_agent.network.kernel.netstat import ListeningSocket
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.managers.address_change import depends_on_former_address

OLD, NEW = "10.0.0.2", "10.0.0.3"
PORT = HostPort("http", 80, 10001)
DATAGRAMS = HostPort("dns", 53, 10001, "UDP")


@pytest.mark.parametrize(
    ("ports", "seen", "expected"),
    [
        ([PORT], [ListeningSocket("TCP", OLD, 10001)], True),
        ([PORT], [ListeningSocket("TCP", "0.0.0.0", 10001)], False),
        ([PORT], [ListeningSocket("TCP", NEW, 10001)], False),
        # The program chose loopback itself.
        ([PORT], [ListeningSocket("TCP", "127.0.0.1", 10001)], False),
        # It does not listen yet.
        ([PORT], [ListeningSocket("TCP", OLD, 10002)], None),
        ([DATAGRAMS], [ListeningSocket("TCP", OLD, 10001)], None),
        ([DATAGRAMS], [ListeningSocket("UDP", OLD, 10001)], True),
        # The manifest names the address.
        ([HostPort("http", 80, 10001, host=OLD)], [ListeningSocket("TCP", OLD, 10001)], False),
        ([], [], False),
    ],
)
def test_listening_on_a_former_address_is_a_dependency(
    ports: list[HostPort], seen: list[ListeningSocket], expected: bool | None
) -> None:
    assert depends_on_former_address(core.Container(name="c"), ports, seen, {OLD}) is expected


def test_a_variable_with_the_address_is_a_dependency() -> None:
    container = core.Container(name="c")
    container.env.add(name="ME").valueFrom.fieldRef.fieldPath = "status.podIP"
    assert depends_on_former_address(container, [], [], {OLD})
