"""Runs fault scenarios on real masters and agents: `./scripts/chaos [SCENARIO...]`.

This process creates the network namespaces and removes them in any case. The scenarios run in a child process
(chaos_scenarios/run.py).
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from scripts.chaos_scenarios.catalogue import SCENARIOS
from scripts.chaos_scenarios.network import CENTRE, Network, sweep
from scripts.chaos_scenarios.run import MACHINES

ROOT = Path(__file__).resolve().parents[2]
SECONDS = 6.0
END_SECONDS = 120.0
TOOLS = ("ip", "nft", "nsenter", "unshare")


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
    missing = [tool for tool in TOOLS if shutil.which(tool) is None]
    if os.geteuid() != 0 or missing:
        why = f"{', '.join(missing)} is not on PATH" if missing else "run it as root"
        print(f"chaos: cannot create network namespaces: {why}", file=sys.stderr)
        return 2
    left = sweep()
    if left:
        print(f"chaos: removed the namespaces of a dead run: {', '.join(left)}", file=sys.stderr)
    return run(options)


def run(options: argparse.Namespace) -> int:
    """Runs the scenarios in a network of their own."""
    network = Network(os.getpid(), MACHINES)
    folder = Path(tempfile.mkdtemp(prefix=f"orchestra-chaos-{os.getpid()}-"))
    stopping: list[int] = []
    signal.signal(signal.SIGINT, lambda number, _: stopping.append(number))
    signal.signal(signal.SIGTERM, lambda number, _: stopping.append(number))
    code = 130
    try:
        network.make()
        if not stopping:
            code = _inside(network, folder, options, stopping)
    finally:
        network.remove()
        if code == 1:
            print(f"chaos: violations found; logs and data are in {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    return code


def _inside(network: Network, folder: Path, options: argparse.Namespace, stopping: list[int]) -> int:
    names = options.scenarios or list(SCENARIOS)
    command = ["nsenter", f"--net={network.namespace(CENTRE)}"]
    command += ["unshare", "--mount", "--propagation", "private"]
    command += [sys.executable, "-m", "scripts.chaos_scenarios.run", "--run", str(os.getpid())]
    command += ["--folder", str(folder), "--seconds", str(options.seconds), "--seed", str(options.seed)]
    command += ["--json"] * options.json + names
    inside = subprocess.Popen(command, cwd=ROOT, start_new_session=True)
    while True:
        try:
            return inside.wait(0.2)
        except subprocess.TimeoutExpired:
            if stopping:
                break
    inside.terminate()
    try:
        inside.wait(END_SECONDS)
    except subprocess.TimeoutExpired:
        inside.kill()
        inside.wait()
    return 130


if __name__ == "__main__":
    sys.exit(main())
