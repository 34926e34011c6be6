"""`orchestra service` over ssh, on a machine without an init system."""

import subprocess
import sys
from pathlib import Path

from tests.integration.fleet.machines import Machines
from tests.needs import needs_root
from tests.waiting import until_blocking

pytestmark = needs_root

SETUP = f"""set -e
ln -sf {Path(sys.executable).with_name("orchestra")} /usr/local/bin/orchestra
mkdir -p /etc/orchestra
echo '{{listen: "127.0.0.1:7070", data-dir: /var/lib/m}}' >/etc/orchestra/master.yaml
echo '{{master: "127.0.0.1:7070", data-dir: /var/lib/a, network: host}}' >/etc/orchestra/agent.yaml
"""


def test_services_outlast_the_session_and_a_power_cut(tmp_path: Path) -> None:
    with Machines(tmp_path, 1) as machines:

        def service(words: str, code: int = 0) -> str:
            # With a terminal, whose end hangs up on all that has not detached.
            ssh = [
                "ssh",
                "-qtt",
                "-F",
                machines.ssh_config,
                "pi1",
                f"sudo /usr/local/bin/orchestra service {words}",
            ]
            done = subprocess.run(ssh, input="", capture_output=True, text=True, timeout=150, check=False)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stdout.strip()

        def sleepers() -> str:
            # grep fails, even after a match, when another process ends before it is read.
            return until_blocking(lambda: machines.run("pi1", "grep -slx sleep /proc/[0-9]*/comm || true"))

        machines.run("pi1", SETUP)
        assert "not installed" in service("start agent", 1)
        assert "master or agent" in service("start node", 2)
        for role in ("agent", "master"):
            assert "own supervisor" in service(f"install {role}")
            assert "is running" in service(f"start {role}")
        machines.run(
            "pi1", "orchestra run p -- sleep 9999 && orchestra wait pod/p --for=condition=Ready --timeout=2m"
        )
        pod, agent = sleepers(), service("status agent --pid")
        service("reload agent")
        assert service("status agent --pid") == agent
        assert f"process {agent}," not in service("restart agent")
        assert sleepers() == pod

        machines.power_off("pi1")
        machines.power_on("pi1")
        until_blocking(
            lambda: machines.run("pi1", "orchestra service status master && orchestra service status agent"),
            retry_on=subprocess.CalledProcessError,
        )
        assert "took over the pods" in service("logs agent --tail=-1")

        for role in ("agent", "master"):
            service(f"uninstall {role}")
        assert service("status agent", 3) == "the agent is not installed"
        ours = ("/orchestra-agent", "/orchestra-master", "machine.supervisor", "--config")
        assert not [trace for trace in machines.traces("pi1") if any(word in trace for word in ours)]
