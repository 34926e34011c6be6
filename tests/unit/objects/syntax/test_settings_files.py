"""Files of settings, as people save them."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.objects.syntax.settings import read_settings
from orchestra.objects.syntax.tree import Unreadable


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_words_stay_as_they_are_written(encoding):
    text = "---\t\r\na: [012345, 1.10, no, 2024-01-01, 'x\u00a0y', süß]\r\nb:\r\n"
    words = ["012345", "1.10", "no", "2024-01-01", "x\u00a0y", "süß"]
    assert read_settings(text.encode(encoding)) == {"a": words, "b": None}


@pytest.mark.parametrize(
    "line", ["key:\u00a0hunter2", "key: hunter2\u00a0", "\u00a0\u00a0key: hunter2", "key: \u00a0hunter2"]
)
@pytest.mark.parametrize("rest", ["", "\nlast: 1"])
def test_a_no_break_space_is_named_with_its_line_and_without_the_text(line, rest):
    with pytest.raises(Unreadable) as caught:
        read_settings(f"first: 1\n{line}{rest}".encode())
    assert (caught.value.line, "no-break space" in caught.value.message) == (2, True)
    assert "hunter2" not in caught.value.message


@given(st.lists(st.sampled_from([*"a1:- \n\t[]{}&*!?|'\"#<=\u00a0", "!!set ", "!!binary ", "<<: ", "---"])))
def test_any_text_is_read_or_refused(pieces):
    with contextlib.suppress(Unreadable):
        read_settings("".join(pieces).encode())
