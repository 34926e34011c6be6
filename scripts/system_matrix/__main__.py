"""Runs the same story on a matrix of systems: install, a Compose project with HTTPS, reboot, uninstall."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from scripts.harness.tour import Failed, expect
from scripts.installer.programs import ROOT
from scripts.system_matrix.rows import ROWS
from scripts.system_matrix.running import run_row
from scripts.virtual.supplies import build_wheel

_LOGS = ROOT / "build" / "systems"


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./scripts/systems",
        description=__doc__,
        epilog="rows:\n" + "\n".join(f"  {name:16}{row.summary}" for name, row in ROWS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="the rows to run (default: all)")
    parser.add_argument("--hold", action="store_true", help="after a failure, keep the machine until Ctrl-C")
    parser.add_argument("--wheel", type=Path, help="install this wheel, instead of building the checkout's")
    options = parser.parse_args()
    if unknown := [name for name in options.rows if name not in ROWS]:
        parser.error(f"there is no row {unknown[0]}: choose from {', '.join(ROWS)}")
    if options.wheel and not options.wheel.is_file():
        parser.error(f"{options.wheel} is not a file")
    return options


def _passes(name: str, wheel: Path, *, hold: bool) -> bool:
    print(f"== {name}", flush=True)
    logs = _LOGS / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    try:
        return run_row(ROWS[name], wheel, logs, hold=hold)
    except (Failed, subprocess.SubprocessError, OSError) as failure:
        print(f"FAILED: {failure}", flush=True)
        return False


def main() -> int:
    """Returns the exit code."""
    options = _parse()
    expect(os.geteuid() == 0, "only root can boot these systems")
    if code := subprocess.call([ROOT / "scripts/install", "systems"]):
        return code
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = []
    with tempfile.TemporaryDirectory(prefix="orchestra-wheel-") as folder:
        wheel = options.wheel or build_wheel(Path(folder))
        for name in options.rows or ROWS:
            start = time.monotonic()
            has_passed = _passes(name, wheel, hold=options.hold)
            results.append((name, has_passed, time.monotonic() - start))
    print()
    for name, has_passed, seconds in results:
        print(f"{name:16}{'passed' if has_passed else 'FAILED':8}{seconds:5.0f}s  {ROWS[name].summary}")
    return 0 if all(has_passed for _, has_passed, _ in results) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as error:
        sys.exit(f"systems: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
