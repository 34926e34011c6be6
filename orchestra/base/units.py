"""Conversion factors for units of time.

They are not in `clock`, because the import contracts forbid deterministic packages to import that module.
"""

NS_PER_SECOND = 1_000_000_000
NS_PER_MS = 1_000_000
