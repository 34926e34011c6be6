"""What begins and ends a call, as fields. Source: gRPC's PROTOCOL-HTTP2."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra.aio.http2.errors import StreamFailure
from orchestra.aio.http2.grpc import headers
from orchestra.aio.http2.grpc.headers import decode_timeout, encode_timeout
from orchestra.aio.http2.grpc.metadata import from_fields, to_fields
from orchestra.aio.http2.grpc.status import Code, decode_message, encode_message
from orchestra.aio.http2.hpack import HeaderBlock, HpackDecoder
from tests.unit.aio.http2.wire import POST

GRPC = (b"content-type", b"application/grpc")


def block(*encoded: bytes) -> HeaderBlock:
    return HpackDecoder(1 << 20, 1 << 10).decode(b"".join(encoded))


def request(*fields: tuple[bytes, bytes], method: bytes = b"POST") -> headers.RequestHeaders:
    return headers.parse_request_headers(HeaderBlock(((b":method", method), *POST[1:], *fields), 0, False))


def test_a_request_says_what_its_caller_has_set() -> None:
    metadata = (("a", "text"), ("b-bin", b"\0\xff"), ("a", "again"))
    head = headers.parse_request_headers(
        block(
            headers.fixed_request_block("/a.B/C", "h:1", b"http", "me"),
            headers.per_call_request_block(2.5, metadata),
        )
    )
    assert (head.path, head.timeout_seconds, head.rejection, head.accepts_gzip) == ("/a.B/C", 2.5, None, True)
    assert head.metadata == (("user-agent", "me"), *metadata)


@pytest.mark.parametrize(
    ("method", "content", "status"),
    [
        (b"POST", b"application/grpc", None),
        (b"POST", b"application/grpc+proto", None),
        (b"POST", b"application/grpc;x=y", None),
        (b"POST", b"application/grpc-web", b"415"),
        (b"POST", b"text/html", b"415"),
        (b"GET", b"application/grpc", b"405"),
    ],
)
def test_only_grpc_calls_are_taken(method: bytes, content: bytes, status: bytes | None) -> None:
    refusal = request((b"content-type", content), method=method).rejection
    assert (refusal and block(refusal.block).fields[0][1]) == status


@pytest.mark.parametrize("timeout", [b"", b"S", b"5", b"5s", b"123456789S", b"-1S", b"1.5S"])
def test_a_deadline_that_is_none_is_an_error(timeout: bytes) -> None:
    with pytest.raises(StreamFailure):
        request(GRPC, (b"grpc-timeout", timeout))


@given(st.floats(0, 1e12))
def test_a_deadline_is_never_sent_shorter(seconds: float) -> None:
    value = encode_timeout(seconds)
    assert len(value) <= 9
    if seconds < 3e11:
        assert (
            seconds <= decode_timeout(value) <= seconds + max(0.0011, seconds / 1000 + 3600 * (seconds > 1e8))
        )


def test_every_unit_of_a_deadline() -> None:
    values = b"1n", b"1u", b"1m", b"1S", b"1M", b"1H", b"99999999H"
    assert [decode_timeout(value) for value in values] == [1e-9, 1e-6, 1e-3, 1, 60, 3600, 99999999 * 3600]


@given(st.text())
def test_a_statuss_message_arrives_and_is_a_legal_value(text: str) -> None:
    value = encode_message(text)
    assert value == value.strip()
    assert all(0x20 <= byte < 0x7F for byte in value)
    assert decode_message(value) == text.encode("utf-8", "replace").decode()


@pytest.mark.parametrize(
    ("value", "text"), [(b"50%", "50%"), (b"%zz%41", "%zzA"), (b"\xff", "�"), (b" a ", " a ")]
)
def test_a_message_that_is_badly_encoded_is_kept(value: bytes, text: str) -> None:
    assert headers.Trailers(((b"grpc-status", b"2"), (b"grpc-message", value))).details == text


texts = st.text(st.characters(min_codepoint=0x20, max_codepoint=0x7E)).map(str.strip)
metadata = st.lists(st.tuples(st.just("a.b_c-1"), texts) | st.tuples(st.just("x-bin"), st.binary())).map(
    tuple
)


@given(metadata)
def test_metadata_arrives(metadata: Any) -> None:
    assert from_fields(to_fields(metadata)) == metadata


@pytest.mark.parametrize(
    "pair", [("A", "x"), ("", "x"), (":a", "x"), ("a b", "x"), ("ä", "x"), ("a", "ä"), ("a", "x\n")]
)
def test_metadata_that_http_cannot_carry_is_refused(pair: tuple[str, str]) -> None:
    with pytest.raises(ValueError):
        to_fields((pair,))
    ended = headers.parse_trailers(block(headers.trailers_block(Code.OK, "", (pair,))))
    assert ended.code is Code.INTERNAL


def test_binary_metadata_with_padding_in_several_values() -> None:
    fields = (
        (b"a-bin", b"YQ==,YWI , YWJj"),
        (b"a-bin", b"!"),
        (b"te", b"trailers"),
        (b"grpc-timeout", b"1S"),
    )
    assert from_fields(fields) == (("a-bin", b"a"), ("a-bin", b"ab"), ("a-bin", b"abc"), ("a-bin", b""))


@pytest.mark.parametrize("code", Code)
def test_every_status_arrives(code: Code) -> None:
    ended = headers.parse_trailers(block(headers.trailers_block(code, "why: 5 %", (("k", "v"),))))
    assert (ended.code, ended.details, ended.metadata, ended.has_status) == (
        code,
        "why: 5 %",
        (("k", "v"),),
        True,
    )


@pytest.mark.parametrize("number", [b"99", b"x", b"", b"9" * 5000])
def test_an_unknown_status_is_unknown(number: bytes) -> None:
    assert headers.Trailers(((b"grpc-status", number),)).code is Code.UNKNOWN


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (b"400", Code.INTERNAL),
        (b"401", Code.UNAUTHENTICATED),
        (b"403", Code.PERMISSION_DENIED),
        (b"404", Code.UNIMPLEMENTED),
        (b"429", Code.UNAVAILABLE),
        (b"502", Code.UNAVAILABLE),
        (b"503", Code.UNAVAILABLE),
        (b"504", Code.UNAVAILABLE),
        (b"500", Code.UNKNOWN),
        (b"302", Code.UNKNOWN),
    ],
)
def test_an_http_status_stands_for_one_of_grpc(status: bytes, code: Code) -> None:
    assert headers.ResponseHeaders(((b":status", status),)).code is code


def test_a_response_of_another_type_is_no_grpc() -> None:
    assert headers.ResponseHeaders(((b":status", b"200"), GRPC)).code is None
    assert (
        headers.ResponseHeaders(((b":status", b"200"), (b"content-type", b"text/html"))).code is Code.UNKNOWN
    )
