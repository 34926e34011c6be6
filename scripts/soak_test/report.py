"""Plots the samples of `./scripts/soak`, and checks them and the logs of masters and agents."""

import json
from collections import Counter, defaultdict
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from scripts.soak_test import levelling
from scripts.soak_test.journal import Journal, command, require
from scripts.soak_test.machines import MASTERS, NODES, STEADY_MASTER, STEADY_NODE
from scripts.soak_test.sampling import RESOURCES

SAMPLES = "samples.jsonl"
# Events are kept for an hour, so the second half of a much shorter run than two hours cannot be level.
_VERDICT_SECONDS_MIN = 110 * 60
# A restart does not reset these, so they are checked on every machine.
_PERSISTENT = ("disk", "files")

# For each machine: the seconds since the start of the run, and the value.
_Series = Mapping[str, list[tuple[float, float]]]


def write(output: Path, journal: Journal) -> None:
    """Draws a plot of each resource into OUTPUT/plots, and records the verdicts."""
    journal.step("no master or agent has logged a traceback", partial(_check_logs, output / "logs"))
    if not (output / SAMPLES).exists():
        return
    samples = [json.loads(line) for line in (output / SAMPLES).read_text().splitlines()]
    duration = max((each["seconds"] for each in samples), default=0)
    (output / "plots").mkdir(exist_ok=True)
    for name, resource in RESOURCES.items():
        series = defaultdict(list)
        for each in samples:
            if name in each:
                series[each["machine"]].append((each["seconds"], each[name]))
        journal.step(f"plot {name}", partial(_plot, output / "plots", name, series), only_failure=True)
        if resource.limit is not None:
            journal.step(f"{name} stays within its limit", partial(_check_limit, series, resource.limit))
        if resource.tolerance is not None and duration >= _VERDICT_SECONDS_MIN:
            journal.step(f"{name} levels off", partial(_check_level, name, series, duration))
    if duration < _VERDICT_SECONDS_MIN:
        print("soak: the run was too short to tell whether resources level off")


def _check_limit(series: _Series, limit: float) -> None:
    peak = max(value for samples in series.values() for _, value in samples)
    require(peak <= limit, f"it has reached {peak}, and its limit is {limit}")


def _check_level(name: str, series: _Series, duration: float) -> str:
    machines = [each for each in series if name in _PERSISTENT or each in (STEADY_MASTER, STEADY_NODE)]
    require(machines, "it has no samples")
    levels = {machine: levelling.levels(series[machine], duration) for machine in machines}
    growing = [each for each in machines if levelling.keeps_growing(levels[each], RESOURCES[name].tolerance)]
    require(not growing, f"it keeps growing on {', '.join(growing)}: {levels}")
    return str(levels)


def _check_logs(logs: Path) -> None:
    errors = Counter[str]()
    for name in (*MASTERS, *NODES):
        text = (logs / f"{name}.log").read_text(errors="replace")
        errors[name] = text.count("Traceback (most recent call last)")
    require(not errors.total(), f"the logs have so many: {dict(+errors)}")


def _plot(folder: Path, name: str, series: _Series) -> None:
    lines = [
        "set terminal pngcairo size 900,400 noenhanced",
        f"set output {json.dumps(str(folder / f'{name}.png'), ensure_ascii=False)}",
        f'set title "{RESOURCES[name].title}"',
        'set xlabel "Minutes"; set yrange [0:*]; set key outside; set grid',
    ]
    curves = []
    for color, machine in enumerate((*MASTERS, *NODES), 1):
        if machine in series:
            points = (f"{seconds / 60:.2f} {value}" for seconds, value in series[machine])
            lines += [f"${machine} << END", *points, "END"]
            width = 3 if machine in (STEADY_MASTER, STEADY_NODE) else 1
            curves.append(f'${machine} with lines linecolor {color} linewidth {width} title "{machine}"')
    script = folder / f"{name}.gnuplot"
    script.write_text("\n".join([*lines, f"plot {', '.join(curves)}", ""]))
    command("gnuplot", script)
