"""Finds the external tools that tests run. `scripts/install NAME` puts them into the cache."""

import pytest

from scripts.installer.programs import TOOLS, how_to_get


def program(name: str) -> str:
    """Returns the path of an external tool, or skips the running test if it is not installed."""
    path = TOOLS / name
    if not path.exists():
        pytest.skip(f"{name} is missing ({how_to_get(name)})")
    return str(path)
