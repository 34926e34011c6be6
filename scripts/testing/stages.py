"""The stages of `./scripts/test --all`: their commands, and how the output of each is summarized.

`full_run.py` runs them. A long stage is split into steps of a few minutes, because a step is the unit that is
saved, and so the most that an interruption can lose.
"""

import re
import shlex
import subprocess
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from scripts.installer.programs import DEBIAN, FOR_TESTS, ROOT

_SEEDS = {"group": 1000, "cluster": 200, "attachments": 100, "outages": 100, "mirrors": 5000}
_SEEDS_PER_STEP = {"group": 200, "cluster": 25, "attachments": 25, "outages": 25, "mirrors": 2500}
# CI plays each scripted scenario of tests/simulation with seed 1.
_SCENARIO_SEEDS = "2..3"
_FUZZ_SECONDS = 60
_FUZZ_TARGETS_PER_STEP = 8
_COST_FUZZ_SECONDS = 600
# The areas of the conformance suite that get a step of their own. One more step has all other specs.
_CONFORMANCE_AREAS = ("sig-api-machinery", "sig-apps", "sig-node", "sig-storage")
# pytest's last line, such as "3 passed, 1 skipped in 2.50s".
_PYTEST_TOTALS = re.compile(r"^(?:=+ )?(\d+ \w+(?:, \d+ \w+)*) in [\d.]+s", re.MULTILINE)


class Step(NamedTuple):
    """One shell command with its own log file and its own saved result. `name` is unique in its stage."""

    name: str
    command: str


@dataclass(frozen=True)
class Stage:
    """One row of the final table. It has passed when all its steps have."""

    name: str
    steps: Sequence[Step]
    # Turns the output of the finished steps into a few words, or into "" if it has nothing to count.
    summarize: Callable[[str], str] = lambda output: ""
    needs_root: bool = False
    # Reads the output of a step that exited with 0. Returns "" if it tested something, and otherwise why not.
    why_nothing_ran: Callable[[str], str] = lambda output: ""
    # The groups of Debian packages that its commands ask `./scripts/install` for.
    debian_groups: Sequence[str] = ()


def all_stages() -> list[Stage]:
    """Returns the stages in the order in which they run."""
    # These import most of the product, which the module's other users do not need.
    from scripts.chaos_scenarios.catalogue import SCENARIOS
    from scripts.system_matrix.rows import ROWS

    for_tests = [name for name in FOR_TESTS if name in DEBIAN]
    device_plugins = "tests/integration/agents/devices/real_plugins.py"
    chaos = [Step(name, f"./scripts/chaos {name}") for name in SCENARIOS]
    systems = [Step(name, f"./scripts/systems {name}") for name in ROWS]

    def pytest_stage(name: str, command: str, *, needs_root: bool = False) -> Stage:
        steps = [Step("all", command)]
        return Stage(name, steps, summarize_pytest, needs_root, why_pytest_ran_nothing, for_tests)

    def official_stage(name: str, steps: Sequence[Step]) -> Stage:
        groups = ("network", "images", "edge", "mesh", "conformance-images")
        return Stage(name, steps, summarize_specs, needs_root=True, debian_groups=groups)

    def vm_stage(name: str, command: str, debian_group: str = "vm") -> Stage:
        return Stage(
            name, [Step("all", command)], summarize_vm, needs_root=True, debian_groups=[debian_group]
        )

    return [
        pytest_stage("tests", "./scripts/test --full"),
        pytest_stage("exhaustive", "./scripts/test tests --exhaustive -m exhaustive"),
        pytest_stage("scenarios", f"ORCHESTRA_TEST_SEEDS={_SCENARIO_SEEDS} ./scripts/test tests/simulation"),
        *(Stage(f"simulate-{world}", _simulation_steps(world), summarize_seeds) for world in _SEEDS),
        pytest_stage(
            "device-plugins",
            f"./scripts/install device-plugins && ./scripts/test {device_plugins}",
            needs_root=True,
        ),
        Stage("chaos", chaos, needs_root=True, debian_groups=["network"]),
        Stage("fuzz", _fuzz_steps(), summarize_fuzzing),
        Stage("fuzz-costs", [Step("all", f"./scripts/fuzz-costs --known --seconds {_COST_FUZZ_SECONDS}")]),
        official_stage("conformance", split_specs("--masters 1", _CONFORMANCE_AREAS)),
        official_stage("conformance-3-masters", split_specs("--masters 3", _CONFORMANCE_AREAS)),
        official_stage("beyond-conformance", [Step("all", "./scripts/conformance --beyond")]),
        official_stage("network-policies", split_specs("--network-policies --procs 3", ["egress"])),
        official_stage("conformance-sites", [Step("all", "./scripts/conformance --sites")]),
        official_stage(
            "network-policies-sites", split_specs("--sites --network-policies --procs 3", ["egress"])
        ),
        official_stage("gateway", [Step("all", "./scripts/conformance --gateway")]),
        Stage("systems", systems, summarize_vm, needs_root=True, debian_groups=["systems"]),
        vm_stage("vm", "./scripts/vm"),
        vm_stage("vm-install", "./scripts/vm install"),
        vm_stage("vm-mesh", "./scripts/vm mesh"),
        vm_stage("vm-mirror", "./scripts/vm mirror-faults"),
        vm_stage("vm-mirror-model", "./scripts/vm mirror-model"),
        vm_stage("vm-mirror-operations", "./scripts/vm mirror-operations"),
        vm_stage("vm-mirror-recovery", "./scripts/vm mirror-recovery"),
        Stage(
            "conformance-mirrored",
            [Step("all", "./scripts/conformance --mirrored")],
            needs_root=True,
            debian_groups=("network", "images", "conformance-images", "vm"),
        ),
        vm_stage("vm-arm64", "./scripts/vm --arch arm64", "vm-arm64"),
    ]


def _fuzz_steps() -> list[Step]:
    targets = subprocess.check_output([ROOT / "scripts/fuzz", "--list"], text=True).split()
    size = _FUZZ_TARGETS_PER_STEP
    groups = [targets[first : first + size] for first in range(0, len(targets), size)]
    return [Step(group[0], f"./scripts/fuzz {_FUZZ_SECONDS} {' '.join(group)}") for group in groups]


def _simulation_steps(world: str) -> list[Step]:
    size = _SEEDS_PER_STEP[world]
    ranges = [f"{first}..{first + size - 1}" for first in range(1, _SEEDS[world], size)]
    return [Step(seeds, f"./scripts/simulate --world {world} --seeds {seeds}") for seeds in ranges]


def split_specs(options: str, words: Sequence[str]) -> list[Step]:
    """Splits an official suite into a step for each word in the specs' names, and one for all other specs.

    Each step skips the words of the steps before it, so every spec runs exactly once.
    """
    steps = []
    for number, word in enumerate([*words, None]):
        filters = ["--focus", word] if word else []
        if earlier_words := words[:number]:
            filters += ["--skip", "|".join(earlier_words)]
        steps.append(Step(word or "others", f"./scripts/conformance {options} {shlex.join(filters)}"))
    return steps


def _pytest_counts(output: str) -> Counter[str]:
    """Adds up the outcomes of all pytest runs in the output."""
    counts: Counter[str] = Counter()
    for totals in _PYTEST_TOTALS.findall(output):
        for count, outcome in re.findall(r"(\d+) (\w+)", totals):
            counts[outcome] += int(count)
    return counts


def summarize_pytest(output: str) -> str:
    """Returns the number of tests with each outcome."""
    counts = _pytest_counts(output)
    del counts["deselected"]
    counts["flaky"] = len(re.findall(r"^FLAKY ", output, re.MULTILINE))
    return ", ".join(f"{count} {outcome}" for outcome, count in counts.items() if count)


def why_pytest_ran_nothing(output: str) -> str:
    """Returns the first reason of a run that skipped all its tests, which pytest counts as a success."""
    counts = _pytest_counts(output)
    if counts["passed"] or not counts["skipped"]:
        return ""
    reason = re.search(r"= left out =+\n(.*):\n", output)
    return reason[1] if reason else "all tests were skipped"


def summarize_specs(output: str) -> str:
    """Adds up the totals that `./scripts/conformance` prints for Kubernetes' suite or the Gateway API's."""
    totals = re.findall(r"^(?:all +)?(\d+) of (\d+)(?: have passed)?$", output, re.MULTILINE)
    if not totals:
        return ""
    return f"{sum(int(passed) for passed, _ in totals)} of {sum(int(run) for _, run in totals)} specs passed"


def summarize_seeds(output: str) -> str:
    """Adds up the totals that `./scripts/simulate` prints."""
    totals = re.findall(r"^(\d+) seeds held", output, re.MULTILINE)
    return f"{sum(map(int, totals))} seeds passed" if totals else ""


def summarize_fuzzing(output: str) -> str:
    """Adds up the inputs that libFuzzer has tried."""
    totals = re.findall(r"^Done (\d+) runs", output, re.MULTILINE)
    return f"{sum(map(int, totals)):,} inputs" if totals else ""


def summarize_vm(output: str) -> str:
    """Counts the successful checks that `./scripts/vm` and `./scripts/systems` print."""
    count = len(re.findall(r"^ *\d+s  ok  ", output, re.MULTILINE))
    return f"{count} checks passed" if count else ""
