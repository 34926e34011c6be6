"""Finds the external tools that tests run. `scripts/install NAME` puts them into the cache."""

from scripts.installer.programs import TOOLS
from tests.needs import require


def program(name: str) -> str:
    """Returns the path of an external tool, or skips the running test if it is not installed."""
    require(name)
    return str(TOOLS / name)
