"""Marks for tests that need a Python library which has no wheel for some Pythons or machines."""

import platform
from importlib.util import find_spec

import pytest

needs_cel = pytest.mark.skipif(
    find_spec("cel_expr_python") is None,
    reason=f"cel-expr-python, the library for CEL, has no wheel for Python {platform.python_version()} on this machine",
)
