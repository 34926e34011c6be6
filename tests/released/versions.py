"""The released versions: the data that each has left, and its code for tests that run it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from scripts.harness.released_code import code_of
from scripts.installer.programs import ROOT

RELEASED = ROOT / "tests" / "testdata" / "released"
# The commit of each release, oldest first.
COMMITS = {"0.3.0": "cc5876a1", "0.4.0": "59b1a1ee", "0.5.0": "559652d3", "0.6.0": "66dc0d2b"}
VERSIONS = list(COMMITS)


def is_at_least(version: str, oldest: str) -> bool:
    """Whether a release is `oldest` or a later one."""
    return VERSIONS.index(version) >= VERSIONS.index(oldest)


def live_versions(oldest: str = VERSIONS[0]) -> Iterator[object]:
    """Yields the parameters of a test that runs a cluster. All releases but the newest are `exhaustive`."""
    for version in VERSIONS[VERSIONS.index(oldest) : -1]:
        yield pytest.param(version, marks=pytest.mark.exhaustive)
    yield VERSIONS[-1]


def old_code(version: str) -> Path:
    """Returns a folder with a release's source, ready to run in this virtual environment."""
    return code_of(COMMITS[version])
