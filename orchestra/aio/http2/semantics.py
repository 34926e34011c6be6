"""Which fields a request, a response and trailers may have. Source: RFC 9113 §8."""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ErrorCode, StreamFailure

Field = tuple[bytes, bytes]

_REQUEST: Final = frozenset((b":method", b":scheme", b":authority", b":path"))
_RESPONSE: Final = frozenset((b":status",))
# Source: RFC 9113 §8.2.2.
_OF_ONE_CONNECTION: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade")
)
# Source: RFC 9113 §8.2.1, RFC 9110 §5.6.2.
_NAME: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+").fullmatch
_BAD_VALUE: Final = re.compile(rb"[\0\r\n]").search
# No body has more bytes than such a number.
_LENGTH_DIGITS_MAX: Final = 18


class Request(NamedTuple):
    """A request's pseudo-fields, its others, and the size of its body where it says so."""

    pseudo: dict[bytes, bytes]
    others: Sequence[Field]
    content_length: int | None


def check_request(fields: Sequence[Field]) -> Request:
    """The parts of a request. Raises: StreamFailure when it is malformed."""
    pseudo, others = _split(fields, _REQUEST)
    if pseudo.get(b":method") == b"CONNECT":
        # Source: RFC 9113 §8.5.
        if pseudo.keys() != {b":method", b":authority"}:
            raise _malformed("a CONNECT request with scheme or path")
    elif not (pseudo.get(b":method") and pseudo.get(b":scheme") and pseudo.get(b":path")):
        # Source: RFC 9113 §8.3.1.
        raise _malformed("a request without method, scheme or path")
    lengths = {value for name, value in others if name == b"content-length"}
    if not lengths:
        return Request(pseudo, others, None)
    length = lengths.pop()
    if lengths or not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX:
        raise _malformed("a content-length that is no number")
    return Request(pseudo, others, int(length))


def response_fields(fields: Sequence[Field]) -> tuple[bytes, Sequence[Field]]:
    """A response's status and its other fields. Raises: StreamFailure."""
    pseudo, others = _split(fields, _RESPONSE)
    if b":status" not in pseudo:
        raise _malformed("a response without a status")
    return pseudo[b":status"], others


def is_interim(fields: Sequence[Field]) -> bool:
    """Whether the response itself is still to come. Source: RFC 9113 §8.1, RFC 9110 §15.2."""
    return bool(fields) and fields[0][0] == b":status" and fields[0][1][:1] == b"1"


def trailer_fields(fields: Sequence[Field]) -> Sequence[Field]:
    """The fields behind a message's body. Raises: StreamFailure."""
    return _split(fields, frozenset())[1]


def check_trailers(fields: Sequence[Field], ended: bool) -> None:
    """Fields behind a request's body end it. Source: RFC 9113 §8.1. Raises: StreamFailure."""
    if not ended:
        raise _malformed("header fields in the middle of a request")
    trailer_fields(fields)


def _split(fields: Sequence[Field], known: frozenset[bytes]) -> tuple[dict[bytes, bytes], Sequence[Field]]:
    """Pseudo-fields come first, and each of them once. Source: RFC 9113 §8.3."""
    pseudo: dict[bytes, bytes] = {}
    for at, (name, value) in enumerate(fields):
        if not name.startswith(b":"):
            others = fields[at:]
            for each in others:
                _check(*each)
            return pseudo, others
        if name not in known or name in pseudo or _BAD_VALUE(value):
            raise _malformed(f"pseudo-field {name!r}")
        pseudo[name] = value
    return pseudo, ()


def _check(name: bytes, value: bytes) -> None:
    """Space at either end of a value passes: gRPC's programs send it in messages and metadata."""
    if not _NAME(name) or _BAD_VALUE(value):
        raise _malformed(f"field {name!r}")
    if name in _OF_ONE_CONNECTION or (name == b"te" and value != b"trailers"):
        raise _malformed(f"field {name!r}, which belongs to HTTP/1")


def _malformed(reason: str) -> StreamFailure:
    return StreamFailure(ErrorCode.PROTOCOL_ERROR, reason)
