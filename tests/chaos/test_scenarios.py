"""A few scenarios of chaos, shortly; all of them for long: ./scripts/chaos."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from scripts.chaos_scenarios.network import sweep
from tests.needs import needs_pod_network

ROOT = Path(__file__).resolve().parents[2]
NETNS = Path("/run/netns")

pytestmark = [
    needs_pod_network,
    # Half a minute each; on a machine that is busy with something else, minutes.
    pytest.mark.timeout(900),
]
SECONDS = 800.0


@pytest.fixture(autouse=True)
def _own_temporary_folder(monkeypatch: pytest.MonkeyPatch):
    """A run's folder is named after its pid, which a run in another PID namespace may have too."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chmod(folder, 0o755)
        monkeypatch.setenv("TMPDIR", folder)
        yield


def left_by(pid: int) -> list[Path]:
    """Namespaces and folders of a run."""
    return [*NETNS.glob(f"orch-chaos-{pid}-*"), *Path(os.environ["TMPDIR"]).glob(f"orchestra-chaos-{pid}-*")]


# In CI, tests/mission kills a leader under load.
@pytest.mark.parametrize(
    "scenario",
    [pytest.param("leader-killed", marks=pytest.mark.exhaustive), "leader-partitioned", "machine-rebooted"],
)
def test_everything_that_was_promised_holds(scenario: str) -> None:
    command = [sys.executable, "-m", "scripts.chaos_scenarios", scenario, "--seconds", "1", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as chaos:
        said, _ = chaos.communicate(timeout=SECONDS)
    rows = json.loads(said)
    assert chaos.returncode == 0, said
    (row,) = rows
    assert row["faults"] >= 2
    assert row["ok"] > 100
    assert row["violations"] == []
    assert left_by(chaos.pid) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("scenario", "faults"), [("agent-killed-often", 10), ("rules-interrupted", 4), ("services-cut-off", 1)]
)
def test_pods_and_services_outlast_the_faults_of_their_node(scenario: str, faults: int) -> None:
    """A few times here; a hundred times and more: ./scripts/chaos agent-killed-often --seconds 200."""
    command = [
        sys.executable,
        "-m",
        "scripts.chaos_scenarios",
        scenario,
        "--seconds",
        "1",
        "--json",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as chaos:
        said, _ = chaos.communicate(timeout=SECONDS)
    (row,) = json.loads(said)
    assert row["violations"] == []
    assert row["faults"] >= faults
    assert chaos.returncode == 0
    assert left_by(chaos.pid) == []


async def test_interrupted_it_leaves_nothing() -> None:
    chaos = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "scripts.chaos_scenarios", "leader-killed", stdout=asyncio.subprocess.PIPE
    )
    assert chaos.stdout is not None
    # The table's head: there is a network, and masters are about to start.
    assert await chaos.stdout.readline()
    assert left_by(chaos.pid)
    chaos.send_signal(signal.SIGINT)
    async with asyncio.timeout(SECONDS):
        assert await chaos.wait() == 130
    assert left_by(chaos.pid) == []


def test_unknown_scenarios_are_refused() -> None:
    command = [sys.executable, "-m", "scripts.chaos_scenarios", "no-such"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "unknown scenario: no-such" in done.stderr


def test_what_a_dead_run_left_is_removed_by_the_next_one() -> None:
    command = [sys.executable, "-m", "scripts.chaos_scenarios", "leader-killed"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as chaos:
        assert chaos.stdout is not None
        assert chaos.stdout.readline()
        chaos.kill()
        # Its output is held open by the part inside, which ends by itself.
        chaos.stdout.read()
    assert left_by(chaos.pid)
    assert any(f"-{chaos.pid}-" in name for name in sweep())
    assert not list(NETNS.glob(f"orch-chaos-{chaos.pid}-*"))
