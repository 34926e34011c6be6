"""The seeds of tests that are repeated with different random choices.

CI has few. `ORCHESTRA_TEST_SEEDS=2..9` tries others instead, as `./scripts/test --all` does.
"""

import os


def seeds(first: int = 1, last: int | None = None) -> range:
    """Returns the seeds from `first` to `last`, by default only `first`, unless the variable names others."""
    if named := os.environ.get("ORCHESTRA_TEST_SEEDS"):
        start, _, end = named.partition("..")
        return range(int(start), int(end or start) + 1)
    return range(first, (first if last is None else last) + 1)
