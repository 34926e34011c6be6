"""`./scripts/test --changed`: runs the tests that a change affects, the closest first, and stops at the first failure.

The change is what differs from the upstream branch. Without one it is what is not committed yet, or else the last
commit. `selection.py` decides what it affects, by the coverage that `./scripts/test --record` has recorded.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

from scripts.testing import checkout, costs
from scripts.testing.costs import Costs
from scripts.testing.coverage_map import CoverageMap
from scripts.testing.selection import Selection, cpu_seconds, select

_DEFAULT_MINUTES = 5.0
# The part of the time that is left for the tests themselves, beside the checks and the collection of the tests.
_USABLE_PART = 0.75


def _arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(
        "./scripts/test --changed",
        description=__doc__,
        epilog="Other options go to pytest.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--since", metavar="COMMIT", help="take the change from this commit to the working tree"
    )
    parser.add_argument(
        "--minutes",
        type=float,
        default=_DEFAULT_MINUTES,
        metavar="N",
        help="if the affected tests take longer, run only the closest; 0 runs them all (default: %(default)g)",
    )
    parser.add_argument("--list", action="store_true", help="print the selected files, and run nothing")
    return parser.parse_known_args()


def _say(text: str) -> None:
    print(f"test: {text}", file=sys.stderr, flush=True)


def _read_code(root: Path) -> dict[str, str]:
    """Returns the text of each Python file and shell script."""
    paths = [root / file for file in checkout.files(root)]
    code = [path for path in paths if path.suffix == ".py" or path.parent == root / "scripts"]
    return {str(path.relative_to(root)): path.read_text(errors="replace") for path in code}


def within_budget(files: list[str], recorded: Costs, budget_cpu_seconds: float) -> list[str]:
    """Returns the files that fit into a budget, preferring those in front. The first one is always taken."""
    taken: list[str] = []
    for file in files:
        if not taken or cpu_seconds(file, recorded) <= budget_cpu_seconds:
            taken.append(file)
            budget_cpu_seconds -= cpu_seconds(file, recorded)
    return taken


def _duration(files: list[str], recorded: Costs, cores: int) -> str:
    minutes = sum(cpu_seconds(file, recorded) for file in files) / cores / _USABLE_PART / 60
    return "under a minute" if minutes < 1 else f"about {minutes:.0f} min"


def _plan(selection: Selection, recorded: Costs, minutes: float) -> tuple[list[str], str]:
    """Returns the files to run, and a message about the affected files that exceed the time limit."""
    cores = len(os.sched_getaffinity(0))
    affected = selection.in_order(recorded)
    _say(f"{len(affected)} files of tests are affected ({_duration(affected, recorded, cores)})")
    if selection.is_everything or minutes <= 0:
        return affected, ""
    files = within_budget(affected, recorded, minutes * 60 * cores * _USABLE_PART)
    rest = sorted(set(affected) - set(files))
    if not rest:
        return files, ""
    return files, (
        f"to stay within {minutes:g} minutes, this run has only the {len(files)} closest files; "
        f"--minutes=0 adds the other {len(rest)} ({_duration(rest, recorded, cores)})"
    )


def main() -> int:
    options, pytest_words = _arguments()
    root = Path.cwd()
    try:
        base, description = (
            (options.since, f"since {options.since}") if options.since else checkout.default_base(root)
        )
        changed = checkout.changed_files(root, base)
        _say(f"{len(changed)} {'file has' if len(changed) == 1 else 'files have'} changed {description}")
        old_texts = {
            path: checkout.text_at(root, base, path) if path.endswith(".py") else "" for path in changed
        }
        selection = select(old_texts, _read_code(root), CoverageMap.load(root))
    except checkout.GitError as error:
        _say(f"cannot tell what has changed: {error}")
        return 2
    except SyntaxError as error:
        _say(f"{error.filename}:{error.lineno}: {error.msg}")
        return 1
    for note in selection.notes:
        _say(note)
    files, left_out = _plan(selection, costs.load(root), options.minutes)
    if left_out:
        _say(left_out)
    if options.list:
        print(*files, sep="\n")
        return 0
    status = subprocess.call(
        [sys.executable, "-m", "pytest", "-q", "-x", "--in-order", *pytest_words, *files]
    )
    if left_out and not status:
        _say(left_out)
    return status


if __name__ == "__main__":
    sys.exit(main())
