"""Decides which files of tests run in one process, and in which order these batches start.

A process for each file is the rule. There are two exceptions, in which the process would cost more than the tests:

- Quick files of the first tier share a process with the others of their folder. A fork of the runner, with the
  pages that it copies and the caches that it fills, takes about a tenth of a second.
- Files that have the same `pytest.mark.batch` share a process, and with it their fixtures of the scope "session",
  such as a cluster.
"""

from collections.abc import Mapping
from pathlib import PurePosixPath

from scripts.testing.costs import Costs, in_first_tier

# A file of the first tier that needs less CPU time is quick.
_QUICK_SECONDS = 1.0
# A file whose cost is not recorded may be slow, so it starts early.
_UNKNOWN_SECONDS = 30.0

# The paths of files that run one after another in the same process.
Batch = list[str]


def batches_of(files: list[str], marks: Mapping[str, str], recorded: Costs) -> list[Batch]:
    """Groups files into batches. Each batch stands where its first file stood.

    `marks` has the argument of `pytest.mark.batch` for the files that have this mark.
    """
    batches: dict[tuple[str, str], Batch] = {}
    for file in files:
        if file in marks:
            key = "mark", marks[file]
        elif in_first_tier(file) and file in recorded and recorded[file].cpu_seconds < _QUICK_SECONDS:
            key = "folder", str(PurePosixPath(file).parent)
        else:
            key = "file", file
        batches.setdefault(key, []).append(file)
    return list(batches.values())


def queue_order(batches: list[Batch], recorded: Costs) -> list[Batch]:
    """Orders batches so that the slowest are at both ends of the queue. The run then ends with quick ones.

    The second tier is at the front, and the first tier at the back. `pacing.py` takes from both ends.
    """

    def seconds(batch: Batch) -> float:
        return sum(recorded[file].elapsed_seconds if file in recorded else _UNKNOWN_SECONDS for file in batch)

    first_tier = [batch for batch in batches if in_first_tier(batch[0])]
    second_tier = [batch for batch in batches if not in_first_tier(batch[0])]
    return sorted(second_tier, key=seconds, reverse=True) + sorted(first_tier, key=seconds)
