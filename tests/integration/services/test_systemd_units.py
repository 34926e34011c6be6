"""systemd's own verdict on the units, and what a process tells it."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.hosts.services.definitions import systemd_guard_unit, systemd_unit
from orchestra.hosts.services.layout import ROLES, ServiceLayout
from tests.needs import require

ORCHESTRA = str(Path(sys.executable).with_name("orchestra"))


@pytest.mark.parametrize("mistake", ["", "WatchdogSecs=1\n"])
def test_systemd_verifies_the_units(tmp_path: Path, mistake: str) -> None:
    require("systemd-analyze")
    for layout in map(ServiceLayout, ROLES):
        (tmp_path / layout.unit.name).write_text(systemd_unit(layout, ORCHESTRA) + mistake)
    agent = ServiceLayout("agent")
    (tmp_path / agent.guard_unit.name).write_text(systemd_guard_unit(agent, ORCHESTRA))
    done = subprocess.run(
        ["systemd-analyze", "verify", *tmp_path.glob("*.service")],
        capture_output=True,
        text=True,
        check=False,
    )
    # It only warns of most mistakes, and of those in the machine's own units too.
    assert bool(done.returncode or "orchestra-" in done.stderr) == bool(mistake), done.stderr


def test_an_agent_without_a_master_gets_ready_and_feeds_the_watchdog(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, socket.socket() as absent:
        manager.bind("")
        manager.settimeout(60)
        absent.bind(("127.0.0.1", 0))
        variables = {"NOTIFY_SOCKET": "@" + manager.getsockname()[1:].decode(), "WATCHDOG_USEC": "200000"}
        master = f"127.0.0.1:{absent.getsockname()[1]}"
        flags = f"--name n1 --runtime host --network host --stop-pods --master {master}"
        command = [ORCHESTRA, "agent", "--data-dir", str(tmp_path), *flags.split()]
        with subprocess.Popen(command, env=os.environ | variables) as agent:
            try:
                assert manager.recv(4096) == b"WATCHDOG=1\n"
                assert any(b"READY=1\n" in manager.recv(4096) for _ in range(1200))
                assert all(b"WATCHDOG=1\n" in manager.recv(4096) for _ in range(3))
            finally:
                agent.terminate()
        assert agent.returncode == 0
