"""These tests belong to the first tier, whose rule is in tests/first_tier.py."""

from tests.first_tier import guarded_file, guarded_test  # noqa: F401 - pytest finds fixtures by their names
