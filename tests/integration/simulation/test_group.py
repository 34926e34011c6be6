"""Groups of members, played by the runner of `./scripts/simulate` in processes of its own."""

import os
import subprocess
import sys

import pytest

from tests.waiting import DEADLINE_SECONDS

FROM = 1_000_000


def simulated(*words: str, hash_seed: str = "0") -> str:
    """What the runner says. Fails with what it said when a world did not hold."""
    command = [sys.executable, "-m", "tests.simulation.run", "--world", "group", *words]
    environment = os.environ | {"PYTHONHASHSEED": hash_seed}
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=500, check=False)
    assert ran.returncode == 0, ran.stdout[-2000:] + ran.stderr[-20_000:]
    return ran.stdout


def version() -> int:
    """A number that is this tree of files' own, whatever commit it comes in: a run can be repeated."""
    command = ["git", "rev-parse", "HEAD^{tree}"]
    said = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
    return int(said.stdout[:8] or "0", 16) if said.returncode == 0 else 0


@pytest.mark.parametrize("count", [2, pytest.param(40, marks=pytest.mark.exhaustive)])
def test_groups_hold_in_worlds_of_this_versions_own(count: int) -> None:
    first = FROM + version() % 100_000_000
    assert f"{count} seeds held" in simulated("--seeds", f"{first}..{first + count - 1}")


@pytest.mark.exhaustive
def test_the_same_seed_is_the_same_world_whatever_the_process() -> None:
    """Also with other hash seeds, memory addresses and order. CI checks this for clusters."""
    told = simulated("--seeds", "301..304", "--hash", "--jobs", "1", hash_seed="1").splitlines()[:4]
    again = simulated("--seeds", "301..304", "--hash", "--jobs", "2", hash_seed="77").splitlines()[:4]
    assert len(set(told)) == 4
    assert sorted(told) == sorted(again)
