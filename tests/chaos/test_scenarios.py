"""A few scenarios of chaos, shortly; all of them for long: ./scripts/chaos."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from scripts.chaos_scenarios.absent_agents import SCENARIOS as ABSENT_AGENTS
from tests.needs import needs, needs_pod_network
from tests.variants import exhaustive_except
from tests.waiting import until_blocking

ROOT = Path(__file__).resolve().parents[2]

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


def processes_of(pid: int) -> list[int]:
    """The masters, agents and machines of a run, which have their cluster's folder in their environment."""
    folder = os.fsencode(f"={os.environ['TMPDIR']}/orchestra-chaos-{pid}-")
    found = []
    for path in Path("/proc").glob("[0-9]*/environ"):
        # The process may have ended.
        with contextlib.suppress(OSError):
            if folder in path.read_bytes():
                found.append(int(path.parent.name))
    return found


def left_by(pid: int) -> list[int | Path]:
    """Processes and folders of a run."""
    return [*processes_of(pid), *Path(os.environ["TMPDIR"]).glob(f"orchestra-chaos-{pid}-*")]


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
    ("scenario", "faults"),
    [
        ("agent-killed-often", 10),
        ("rules-interrupted", 4),
        ("services-cut-off", 1),
        ("spawner-stopped", 3),
        ("writer-partitioned", 2),
        ("node-disk-dead", 1),
        ("volume-disk-dead", 1),
        ("node-disk-frozen", 2),
        ("volume-disk-frozen", 2),
        pytest.param("proxy-frozen", 4, marks=needs("haproxy")),
    ],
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


@needs("haproxy", "newuidmap", "slirp4netns")
@pytest.mark.parametrize(
    "scenario", exhaustive_except(["agents-absent-1"], [each.name for each in ABSENT_AGENTS])
)
def test_no_request_fails_while_agents_are_killed_frozen_and_upgraded(scenario: str) -> None:
    """With 340 requests here, and with 10,000: ./scripts/chaos agents-absent-3."""
    command = [sys.executable, "-m", "scripts.chaos_scenarios", scenario, "--seconds", "0.2", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as chaos:
        said, _ = chaos.communicate(timeout=SECONDS)
    (row,) = json.loads(said)
    assert row["violations"] == []
    assert row["faults"] >= 3
    assert row["ok"] >= 340
    assert left_by(chaos.pid) == []


def test_interrupted_it_leaves_nothing() -> None:
    with subprocess.Popen([sys.executable, "-m", "scripts.chaos_scenarios", "leader-killed"]) as chaos:
        until_blocking(lambda: processes_of(chaos.pid))
        chaos.send_signal(signal.SIGINT)
        assert chaos.wait(SECONDS) == 130
    assert left_by(chaos.pid) == []


def test_unknown_scenarios_are_refused() -> None:
    command = [sys.executable, "-m", "scripts.chaos_scenarios", "no-such"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "unknown scenario: no-such" in done.stderr


def test_killed_it_leaves_no_process() -> None:
    with subprocess.Popen([sys.executable, "-m", "scripts.chaos_scenarios", "leader-killed"]) as chaos:
        until_blocking(lambda: processes_of(chaos.pid))
        chaos.kill()
    until_blocking(lambda: not processes_of(chaos.pid))
