"""For how long a program that has stopped listening keeps a port from being published."""

import pytest

from orchestra_agent.features.published_ports.plan import Port
from orchestra_agent.features.published_ports.programs import BOOT_PERIOD_S, Programs
from orchestra_agent.network.services.endpoints import ProxyPort

SSH = Port(22, "TCP")


@pytest.mark.parametrize(
    ("host", "is_shared", "uptime_s", "is_awaited"),
    [
        ("0.0.0.0", False, 10, True),
        ("127.0.0.1", False, 10, True),
        ("0.0.0.0", True, 10, True),
        # This may be the socket at which another node of `orchestra up` has published the port.
        ("127.0.0.1", True, 10, False),
        ("0.0.0.0", False, BOOT_PERIOD_S, False),
    ],
)
async def test_a_program_is_awaited_only_while_the_machine_boots(host, is_shared, uptime_s, is_awaited):
    saved = [b""]
    found = [(ProxyPort(22, "TCP", host), "sshd listens on it")]
    assert Programs(b"", saved.append, uptime_s).record(found, {SSH}, is_shared=is_shared)
    restarted = Programs(saved[-1], saved.append, uptime_s)
    assert bool(restarted.record([], {SSH}, is_shared=is_shared)) == is_awaited


async def test_a_port_is_forgotten_once_no_service_wants_it():
    saved = []
    programs = Programs(b"", saved.append, uptime_s=10)
    programs.record([(ProxyPort(22, "TCP", "::"), "sshd listens on it")], {SSH}, is_shared=False)
    assert programs.record([], {SSH}, is_shared=False)
    programs.record([], (), is_shared=False)
    assert saved == [b"22 TCP ::\n", b""]
