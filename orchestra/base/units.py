"""Conversion factors for units of time.

They are not in `clock.py`, which imports `time`. Modules that must stay free of I/O and clocks need them too,
and import-linter forbids those modules to import `time` (see pyproject.toml).
"""

NS_PER_SECOND = 1_000_000_000
NS_PER_MS = 1_000_000
