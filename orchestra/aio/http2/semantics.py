"""Validates the decoded header fields of HTTP/2 requests, responses and trailers. Source: RFC 9113 §8."""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ErrorCode, StreamFailure

# A name and a value.
Field = tuple[bytes, bytes]

_REQUEST_PSEUDO_HEADERS: Final = frozenset((b":method", b":scheme", b":authority", b":path"))
_RESPONSE_PSEUDO_HEADERS: Final = frozenset((b":status",))
# Source: RFC 9113 §8.2.2.
_CONNECTION_SPECIFIC_HEADERS: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade")
)
# Source: RFC 9113 §8.2.1, RFC 9110 §5.6.2.
_is_valid_name: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+").fullmatch
_has_forbidden_character: Final = re.compile(rb"[\0\r\n]").search
# A content-length with more digits is larger than any real body.
_LENGTH_DIGITS_MAX: Final = 18


class RequestFields(NamedTuple):
    """A request's pseudo-header fields, its regular fields, and its content-length if it has one."""

    pseudo: dict[bytes, bytes]
    others: Sequence[Field]
    content_length: int | None


def check_request(fields: Sequence[Field]) -> RequestFields:
    """Validates a request's fields, and splits them up. Raises: StreamFailure if they are malformed."""
    pseudo, others = _split(fields, _REQUEST_PSEUDO_HEADERS)
    if pseudo.get(b":method") == b"CONNECT":
        # Source: RFC 9113 §8.5.
        if pseudo.keys() != {b":method", b":authority"}:
            raise _malformed("a CONNECT request with scheme or path")
    elif not (pseudo.get(b":method") and pseudo.get(b":scheme") and pseudo.get(b":path")):
        # Source: RFC 9113 §8.3.1.
        raise _malformed("a request without method, scheme or path")
    lengths = {value for name, value in others if name == b"content-length"}
    if not lengths:
        return RequestFields(pseudo, others, None)
    length = lengths.pop()
    if lengths or not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX:
        raise _malformed("invalid content-length")
    return RequestFields(pseudo, others, int(length))


def response_fields(fields: Sequence[Field]) -> tuple[bytes, Sequence[Field]]:
    """Validates a response's fields, and returns its status and its regular fields. Raises: StreamFailure."""
    pseudo, others = _split(fields, _RESPONSE_PSEUDO_HEADERS)
    if b":status" not in pseudo:
        raise _malformed("a response without a status")
    return pseudo[b":status"], others


def is_interim(fields: Sequence[Field]) -> bool:
    """Whether the fields are an interim (1xx) response. Source: RFC 9113 §8.1, RFC 9110 §15.2."""
    return bool(fields) and fields[0][0] == b":status" and fields[0][1][:1] == b"1"


def trailer_fields(fields: Sequence[Field]) -> Sequence[Field]:
    """Validates trailers, in which pseudo-headers are forbidden, and returns them. Raises: StreamFailure."""
    return _split(fields, frozenset())[1]


def check_trailers(fields: Sequence[Field], ended: bool) -> None:
    """Validates a request's trailers, which must end the stream (RFC 9113 §8.1).

    `ended` is whether their HEADERS frame has the flag END_STREAM. Raises: StreamFailure.
    """
    if not ended:
        raise _malformed("header fields in the middle of a request")
    trailer_fields(fields)


def _split(fields: Sequence[Field], known: frozenset[bytes]) -> tuple[dict[bytes, bytes], Sequence[Field]]:
    """Returns the pseudo-header fields and the regular fields, after validating both.

    Pseudo-header fields must be in `known`, come first, and not repeat. Source: RFC 9113 §8.3.
    """
    pseudo: dict[bytes, bytes] = {}
    for at, (name, value) in enumerate(fields):
        if not name.startswith(b":"):
            others = fields[at:]
            for each in others:
                _check_regular_field(*each)
            return pseudo, others
        if name not in known or name in pseudo or _has_forbidden_character(value):
            raise _malformed(f"invalid pseudo-header field {name!r}")
        pseudo[name] = value
    return pseudo, ()


def _check_regular_field(name: bytes, value: bytes) -> None:
    """Validates a regular field.

    Leading and trailing spaces in the value are allowed, because gRPC libraries send them.
    """
    if not _is_valid_name(name) or _has_forbidden_character(value):
        raise _malformed(f"invalid header field {name!r}")
    if name in _CONNECTION_SPECIFIC_HEADERS or (name == b"te" and value != b"trailers"):
        raise _malformed(f"the header field {name!r} is allowed only in HTTP/1")


def _malformed(reason: str) -> StreamFailure:
    return StreamFailure(ErrorCode.PROTOCOL_ERROR, reason)
