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


def test_aliases_and_merge_keys_are_expanded_and_the_last_duplicate_counts():
    text = b"a: &a {user: x, password: 01}\nb: {<<: *a, user: y, user: z}\n"
    assert read_settings(text)["b"] == {"user": "z", "password": "01"}


@pytest.mark.parametrize(
    "value", ["*hunter2", "!hunter2", "!!hunter2", "@hunter2", "{{hunter2}}", "'a'hunter2"]
)
def test_an_error_quotes_no_password(value):
    with pytest.raises(Unreadable) as caught:
        read_settings(f"user: x\npassword: {value}\n".encode())
    assert caught.value.line == 2
    assert "hunter2" not in caught.value.message


def test_aliases_expand_within_the_limit_of_manifests():
    text = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(20))
    with pytest.raises(Unreadable, match="aliases expand to more than"):
        read_settings(text.encode())


def test_a_null_key_is_refused():
    with pytest.raises(Unreadable, match="a key is missing"):
        read_settings(b"configs:\n  ~: {}\n")
