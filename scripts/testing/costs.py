"""The recorded cost of each file of tests, `tests/costs.txt`, and how a run compares with it.

The runner starts the slowest files first and reports what has grown (`tests/runner/cost_report.py`), and
`./scripts/test --changed` estimates from it how long a selection takes.
"""

import statistics
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

COSTS_FILE = "tests/costs.txt"
# The most CPU time that the files in COSTS_FILE may add up to. Two cores have 2,400 s in the 20 minutes of
# `./scripts/test`. About 300 s go to the set-up, the checks, the collection of the tests, and work that is counted
# for no file. The rest is the margin for a slower machine.
BUDGET_CPU_SECONDS = 1850
_FIRST_TIER = ("tests/unit/", "tests/simulation/", "tests/contract/")
# A file has grown if it needs this many times its recorded CPU time, and at least this many seconds more.
_GROWN_FACTOR = 1.5
_GROWN_SECONDS = 3.0
# Cheaper files say too little about the speed of the machine, and so do fewer files.
_SAMPLE_MIN_SECONDS = 1.0
_SAMPLE_MIN_FILES = 10
_HEADER = """\
# The cost of each file of tests in `./scripts/test`: CPU seconds including child processes, and elapsed seconds.
# `./scripts/test --save-costs [FILE...]` writes this file.
"""


class Cost(NamedTuple):
    """What a test or a file of tests takes."""

    cpu_seconds: float
    elapsed_seconds: float


Costs = Mapping[str, Cost]


def in_first_tier(file: str) -> bool:
    return file.startswith(_FIRST_TIER)


def load(root: Path) -> dict[str, Cost]:
    """Reads the recorded costs of a checkout, by the path of each file."""
    path = root / COSTS_FILE
    if not path.exists():
        return {}
    rows = [line.split(maxsplit=2) for line in path.read_text().splitlines() if not line.startswith("#")]
    return {file: Cost(float(cpu), float(elapsed)) for cpu, elapsed, file in rows}


def save(root: Path, costs: Costs) -> None:
    rows = [f"{cpu:6.1f} {elapsed:6.1f} {file}\n" for file, (cpu, elapsed) in sorted(costs.items())]
    (root / COSTS_FILE).write_text(_HEADER + "".join(rows))


def total_cpu_seconds(costs: Costs) -> float:
    return sum(cost.cpu_seconds for cost in costs.values())


def slowdown(measured: Costs, recorded: Costs) -> float:
    """Returns how many times slower this machine is than the one on which the costs were recorded.

    Only the first tier counts. A slower start of the product makes the whole second tier cost more, which is growth.
    """
    ratios = [
        cost.cpu_seconds / recorded[file].cpu_seconds
        for file, cost in measured.items()
        if in_first_tier(file) and file in recorded and recorded[file].cpu_seconds >= _SAMPLE_MIN_SECONDS
    ]
    return statistics.median(ratios) if len(ratios) >= _SAMPLE_MIN_FILES else 1.0


def grown(measured: Costs, recorded: Costs) -> list[str]:
    """Returns the files that cost much more than recorded, allowing for the machine's speed. New files count too."""
    factor = slowdown(measured, recorded)
    files = []
    for file, cost in measured.items():
        expected = recorded[file].cpu_seconds * factor if file in recorded else 0.0
        if cost.cpu_seconds >= max(expected * _GROWN_FACTOR, expected + _GROWN_SECONDS):
            files.append(file)
    return sorted(files)
