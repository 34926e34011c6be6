"""Tells whether the build could fetch the dashboard's JavaScript libraries. Everything else works without."""

from collections.abc import Collection
from pathlib import Path
from typing import Final

import orchestra

# Relative to the package's parent.
_PAGE: Final = "orchestra/features/dashboard/page"
REMEDY: Final = (
    "Its build could not fetch the dashboard's libraries from npm's registry. When that registry, or a "
    "mirror named in npm_config_registry, can be reached, run ./scripts/setup in a checkout, or install "
    "again (pip: with --force-reinstall --no-cache-dir). Or install a wheel that was built elsewhere."
)


def lacks_libraries(file_names: Collection[str]) -> bool:
    """Whether a wheel of any release with these files has the dashboard's page, but not its libraries."""
    # Releases differ in the package that has the dashboard.
    has_page = any(name.endswith("/dashboard/page/index.html") for name in file_names)
    return has_page and not any("/dashboard/page/vendor/" in name for name in file_names)


def dashboard_problem() -> str:
    """Returns why this master cannot serve the dashboard, with the remedy, or ""."""
    # The build writes this file after all others.
    if (Path(orchestra.__file__).parents[1] / _PAGE / "vendor/contents.txt").exists():
        return ""
    return f"The master's Orchestra has no dashboard. {REMEDY}"
