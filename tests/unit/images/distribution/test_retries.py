"""How long a client waits for a registry that throttles."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.images.distribution.retries import Retries, retry_after_seconds

_DATE = "Thu, 01 Jan 1970 00:01:40 GMT"


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({"Retry-After": " 3 "}, 3),
        ({"Retry-After": "0.5"}, 0.5),
        ({"Retry-After": _DATE}, 10),
        ({"Retry-After": _DATE, "Date": "Thu, 01 Jan 1970 00:01:38 GMT"}, 2),
        ({"Retry-After": "Thu, 01 Jan 1970 00:00:05 GMT"}, 0),
        *(
            ({"Retry-After": each}, None)
            for each in ("", "-1", "soon", "nan", "1e9", "1 Jan 99999999999 0:0")
        ),
    ],
)
def test_retry_after_is_a_number_or_a_date(headers, expected):
    assert retry_after_seconds(headers, now_s=90) == expected


@given(st.lists(st.tuples(st.sampled_from([429, 503, 0]), st.none() | st.floats(0, 100)), min_size=5))
def test_the_pauses_of_a_request_are_few_and_end_in_about_a_minute(answers):
    retries = Retries(is_last=True)
    pauses = [each for answer in answers if (each := retries.pause_s(*answer))]
    assert 1 <= len(pauses) <= 4
    assert sum(pauses) < 68
