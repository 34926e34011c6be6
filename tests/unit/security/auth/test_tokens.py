import pytest

from orchestra.base.errors import UsageError
from orchestra.security.auth.tokens import JoinString, is_join_string, new_token, parse_join_string

JOIN = JoinString(new_token(bytes(range(25))), bytes(33), ("10.0.0.1:7070", "[fd00::1]:7070"))


@pytest.mark.parametrize("form", ["{}", " {}\r\n", '\ufeff"{}"'])
def test_a_pasted_join_string_is_read(form):
    assert parse_join_string(form.format(JOIN.text())) == JOIN


@pytest.mark.parametrize("length", [20, 60, 101, 108])
def test_a_cut_join_string_is_refused_without_its_secret(length):
    with pytest.raises(UsageError, match="copy the whole line") as refused:
        parse_join_string(JOIN.text()[:length])
    assert JOIN.token[9:15] not in f"{refused.value}{JOIN!r}"


def test_a_host_may_be_named_like_a_join_string():
    assert not is_join_string("orc1.example.com:7070")
