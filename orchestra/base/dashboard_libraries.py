"""Tells whether the build could fetch the dashboard's JavaScript libraries. Everything else works without."""

from pathlib import Path
from typing import Final

import orchestra

# The build writes this file after all others. The path is relative to the package's parent.
CONTENTS_FILE: Final = "orchestra/api/rest/dashboard/page/vendor/contents.txt"
REMEDY: Final = (
    "Its build could not fetch the dashboard's libraries from npm's registry. When that registry, or a "
    "mirror named in npm_config_registry, can be reached, run ./scripts/setup in a checkout, or install "
    "again (pip: with --force-reinstall --no-cache-dir). Or install a wheel that was built elsewhere."
)


def dashboard_problem() -> str:
    """Returns why this master cannot serve the dashboard, with the remedy, or ""."""
    if (Path(orchestra.__file__).parents[1] / CONTENTS_FILE).exists():
        return ""
    return f"The master's Orchestra has no dashboard. {REMEDY}"
