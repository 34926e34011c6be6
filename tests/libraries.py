"""For tests with and without the Python libraries that have no wheel for some Pythons or machines."""

import platform
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec

import pytest

from orchestra.objects.cel import patterns
from orchestra.objects.cel.compiler import parser

needs_cel = pytest.mark.skipif(
    find_spec("cel_expr_python") is None,
    reason=f"cel-expr-python, the library for CEL, has no wheel for Python {platform.python_version()} on this machine",
)


@contextmanager
def without_cel_libraries() -> Iterator[None]:
    """Makes this process one on Alpine or 32-bit Arm, which can import neither library."""
    caches = (parser._library, patterns._has_re2, patterns._compile_usual, patterns._compile_large)
    with pytest.MonkeyPatch.context() as patch:
        for name in ("cel_expr_python", "re2"):
            patch.setitem(sys.modules, name, None)
        for each in caches:
            each.cache_clear()
        try:
            yield
        finally:
            for each in caches:
                each.cache_clear()
