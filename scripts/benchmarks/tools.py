"""Other projects' programs that benchmarks run."""

import subprocess
from pathlib import Path

from scripts.harness.own_network import machine_network


def install(name: str) -> None:
    """Runs `./scripts/install NAME`. Blocks. Raises: CalledProcessError."""
    with machine_network():
        subprocess.run([Path(__file__).parents[1] / "install", name], check=True)
