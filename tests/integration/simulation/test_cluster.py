"""A seed plays the same cluster in every process."""

import os
import subprocess
import sys

from tests.simulation.worlds import CLUSTER


def test_the_same_seed_is_the_same_cluster_whatever_the_process() -> None:
    """Also with other hash seeds and memory addresses."""
    words = [sys.executable, "-m", "tests.simulation.run", "--hash", "--world", CLUSTER, "--jobs", "1"]
    words += ["--seeds", "150..151", "--seconds", "4"]
    told = [
        subprocess.run(
            words, env=os.environ | {"PYTHONHASHSEED": hash_seed}, capture_output=True, text=True, check=True
        ).stdout.splitlines()[:2]
        for hash_seed in ("1", "77")
    ]
    assert told[0] == told[1]
    assert [line.split()[0] for line in told[0]] == ["150", "151"]
