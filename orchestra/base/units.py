"""Conversion factors for units of time.

Do not move them to `clock.py`. It imports `time`, which the import rules in pyproject.toml forbid for some
users of these constants.
"""

NS_PER_SECOND = 1_000_000_000
NS_PER_MS = 1_000_000
