"""The parser of the requests at the kubelet's port."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import BadRequest
from orchestra_agent.server.http.access import required_rights
from orchestra_agent.server.http.messages import parse_request


def head(*headers: str, line: str = "GET /metrics HTTP/1.1") -> bytes:
    return "\r\n".join((line, *headers, "", "")).encode("latin-1")


@pytest.mark.parametrize(
    "request_head",
    [
        head(line="GET /metrics"),
        head(line="GET metrics HTTP/1.1"),
        head(line="GET https://other/metrics HTTP/1.1"),
        head(line="PRI * HTTP/2.0"),
        head(line="GET /\xe4 HTTP/1.1"),
        head(line=f"GET /{'a' * 9000} HTTP/1.1"),
        head("Content-Length : 5"),
        head("A: b", " folded"),
        head("A: b\nContent-Length: 5"),
        head(*["A: b"] * 101),
    ],
    ids=lambda request_head: repr(request_head[:45]),
)
def test_malformed_requests_are_refused(request_head):
    with pytest.raises(BadRequest):
        parse_request(request_head)


@pytest.mark.parametrize(
    "headers",
    [["Content-Length: 5"], ["Content-Length: 0"] * 2, ["Transfer-Encoding: chunked"], ["Connection: Close"]],
)
def test_a_body_is_never_taken_for_the_next_request(headers):
    assert parse_request(head("Content-Length: 0")).keeps_alive
    assert not parse_request(head(*headers)).keeps_alive


@pytest.mark.parametrize(
    ("codings", "expected"),
    [("gzip", True), ("zstd, GZIP;q=0.5", True), ("gzip; q=0.0", False), ("identity", False)],
)
def test_gzip_is_used_only_if_it_is_accepted(codings, expected):
    assert parse_request(head(f"Accept-Encoding: {codings}")).accepts_gzip == expected


@given(st.text("/%.?&=0aef2metrics", max_size=20), st.binary(max_size=20))
def test_any_request_is_parsed_or_refused(target, junk):
    try:
        request = parse_request(b"GET /%b HTTP/1.1\r\nA:%b\r\n\r\n" % (target.encode(), junk))
    except BadRequest:
        return
    assert required_rights(request.method, request.path)[1]
