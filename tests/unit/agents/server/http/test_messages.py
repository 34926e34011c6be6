"""The parser of the requests at the kubelet's port."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.http1 import RequestHead
from orchestra.base.errors import BadRequest
from orchestra_agent.server.http.access import required_rights
from orchestra_agent.server.http.messages import parse_request


@pytest.mark.parametrize(
    "target", ["metrics", "https://other/metrics", "*", "/\xe4", "/" + "a" * 9000], ids=len
)
def test_a_target_must_be_a_path(target):
    with pytest.raises(BadRequest):
        parse_request(RequestHead("GET", target, {}))


@pytest.mark.parametrize(
    ("codings", "expected"),
    [("gzip", True), ("zstd, GZIP;q=0.5", True), ("gzip; q=0.0", False), ("identity", False)],
)
def test_gzip_is_used_only_if_it_is_accepted(codings, expected):
    assert parse_request(RequestHead("GET", "/", {"accept-encoding": codings})).accepts_gzip == expected


@given(st.text("/%.?&=0aef2metrics", max_size=20), st.text(max_size=20))
def test_any_request_is_parsed_or_refused(target, junk):
    try:
        request = parse_request(RequestHead("GET", f"/{target}", {"accept-encoding": junk}))
    except BadRequest:
        return
    assert required_rights(request.method, request.path)[1]
