"""A seed plays the same cluster in every process."""

import os
import subprocess
import sys

import pytest

from tests.simulation.worlds import CLUSTER


@pytest.mark.parametrize(
    "seeds", [["150"], pytest.param(["150", "151"], marks=pytest.mark.exhaustive)], ids="..".join
)
def test_the_same_seed_is_the_same_cluster_whatever_the_process(seeds: list[str]) -> None:
    """Also with other hash seeds and memory addresses."""
    words = [sys.executable, "-m", "tests.simulation.run", "--hash", "--world", CLUSTER, "--jobs", "1"]
    words += ["--seeds", f"{seeds[0]}..{seeds[-1]}", "--seconds", "4"]
    told = [
        subprocess.run(
            words, env=os.environ | {"PYTHONHASHSEED": hash_seed}, capture_output=True, text=True, check=True
        ).stdout.splitlines()[: len(seeds)]
        for hash_seed in ("1", "77")
    ]
    assert told[0] == told[1]
    assert [line.split()[0] for line in told[0]] == seeds
