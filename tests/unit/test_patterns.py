"""A lazy pattern behaves like the result of `re.compile`, but is compiled at its first use."""

import re

import pytest

from orchestra.base.lazy_patterns import lazy_pattern


def test_it_matches_with_its_flags() -> None:
    word = lazy_pattern("[a-z]+", re.IGNORECASE)
    assert word.findall("One, TWO") == ["One", "TWO"]
    assert word.findall("three") == ["three"]
    assert word.fullmatch("4") is None
    assert lazy_pattern(rb"\d").sub(b"#", b"a1") == b"a#"


def test_it_is_compiled_only_when_it_is_used() -> None:
    broken = lazy_pattern("(")
    assert broken.pattern == "("
    with pytest.raises(re.error):
        broken.match("")
