"""Decides which files of tests run in one process, and in which order these batches start.

A process for each file is the rule. There are two exceptions, in which the process would cost more than the tests:

- Unit tests share a process with the others of their folder. A fork of the runner, with the pages that it copies
  and the caches that it fills, takes about a tenth of a second.
- Files that have the same `pytest.mark.batch` share a process, and with it their fixtures of the scope "session",
  such as a cluster.
"""

from collections.abc import Mapping
from pathlib import PurePosixPath

_FIRST_TIER = ("tests/unit/", "tests/simulation/", "tests/contract/")
# The files at these paths take minutes each. They start first, so that the run does not end by waiting for one.
_SLOW_PATHS = (
    "tests/integration/kernel/",
    "tests/integration/year/",
    "tests/integration/fleet/",
    "tests/released/",
    "tests/chaos/",
    "tests/integration/features/backups/",
    "tests/integration/features/compose/",
    "tests/integration/features/dashboard/",
    "tests/integration/kubernetes/",
    "tests/integration/features/mesh/",
)

# The paths of files that run one after another in the same process.
Batch = list[str]


def in_first_tier(file: str) -> bool:
    return file.startswith(_FIRST_TIER)


def batches_of(files: list[str], marks: Mapping[str, str]) -> list[Batch]:
    """Groups files into batches. `marks` has the argument of `pytest.mark.batch` for the files that have it."""
    batches: dict[tuple[str, str], Batch] = {}
    for file in files:
        if file in marks:
            key = "mark", marks[file]
        elif file.startswith("tests/unit/"):
            key = "folder", str(PurePosixPath(file).parent)
        else:
            key = "file", file
        batches.setdefault(key, []).append(file)
    return list(batches.values())


def queue_order(batches: list[Batch]) -> list[Batch]:
    """Puts the slow files at the front of the queue, and the first tier at the back. `pacing.py` takes from both ends."""

    def rank(batch: Batch) -> tuple[bool, int]:
        ranks = (number for number, path in enumerate(_SLOW_PATHS) if batch[0].startswith(path))
        return in_first_tier(batch[0]), next(ranks, len(_SLOW_PATHS))

    return sorted(batches, key=rank)
