"""Splits the variants of a test between `./scripts/test` and `./scripts/test --all`."""

from collections.abc import Container, Iterable

import pytest


def exhaustive_except(default: Container[object], values: Iterable[object]) -> list[object]:
    """Returns `values` for `parametrize` with one argument. Those not in `default` are marked exhaustive."""
    return [
        value if value in default else pytest.param(value, marks=pytest.mark.exhaustive) for value in values
    ]
