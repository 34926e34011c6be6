"""Runs fault scenarios on real masters and agents: `./scripts/chaos [SCENARIO...]`."""

import argparse
import dataclasses
import json
import os
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

from orchestra.base import log as logging
from scripts.chaos_scenarios.catalogue import SCENARIOS
from scripts.chaos_scenarios.table import Table
from scripts.chaos_scenarios.trial import Row, Scenario, run_trial
from scripts.harness.own_network import may_enter_namespaces, own_network

SECONDS = 6.0


def options_of() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(
        prog="scripts/chaos",
        description="Runs real masters and agents under faults, and checks every acknowledged write, watch, "
        "lease and pod. Exits with 1 if there is a violation.",
    )
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="by default all")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument(
        "--seconds",
        type=float,
        default=SECONDS,
        help="how long faults last in each scenario (default: %(default)g)",
    )
    parser.add_argument("--seed", type=int, default=1, help="of all random choices (default: 1)")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    options = parser.parse_args()
    unknown = [name for name in options.scenarios if name not in SCENARIOS]
    if unknown:
        parser.error(f"unknown scenario: {', '.join(unknown)} (known: {', '.join(SCENARIOS)})")
    return options


def main() -> int:
    """Runs the program. Returns its exit code."""
    options = options_of()
    if options.list:
        width = max(map(len, SCENARIOS))
        for scenario in SCENARIOS.values():
            print(f"{scenario.name:{width}}  {scenario.about}")
        return 0
    if not (may_enter_namespaces() and shutil.which("nft")):
        why = "nft is not on PATH" if may_enter_namespaces() else "run it as root"
        print(f"chaos: cannot create network namespaces: {why}", file=sys.stderr)
        return 2
    logging.configure(0)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix=f"orchestra-chaos-{os.getpid()}-"))
    code = 1
    try:
        with own_network():
            code = 0 if run(options, folder) else 1
    except KeyboardInterrupt:
        print("chaos: interrupted", file=sys.stderr)
        code = 130
    finally:
        if code == 1:
            print(f"chaos: violations found; logs and data are in {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    return code


def run(options: argparse.Namespace, folder: Path) -> bool:
    """Runs the scenarios, and prints their results. Returns whether there was no violation."""
    names = dict.fromkeys(options.scenarios or SCENARIOS)
    table = Table(names)
    rows: list[Row] = []
    if not options.json:
        print(table.head(), flush=True)
    for name in names:
        scenario = SCENARIOS[name]
        run_scenario = partial(run_trial, scenario) if isinstance(scenario, Scenario) else scenario.run
        rows.append(run_scenario(folder / name, options.seconds, options.seed))
        if not options.json:
            print(table.line(rows[-1]), flush=True)
    if options.json:
        print(json.dumps([dataclasses.asdict(row) for row in rows], indent=2))
    return not any(row.violations for row in rows)


if __name__ == "__main__":
    sys.exit(main())
