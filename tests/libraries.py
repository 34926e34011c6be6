"""For tests of machines on which RE2 has no wheel."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from orchestra.objects.cel import patterns


@contextmanager
def without_re2() -> Iterator[None]:
    """Makes this process one on Alpine or 32-bit Arm, which cannot import RE2."""
    caches = (patterns._has_re2, patterns._compile_usual, patterns._compile_large)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "re2", None)
        for each in caches:
            each.cache_clear()
        try:
            yield
        finally:
            for each in caches:
                each.cache_clear()
