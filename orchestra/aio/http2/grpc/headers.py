"""Encodes and parses the HTTP/2 header blocks of a gRPC call: request headers, response headers and trailers.

A "block" is an HPACK-encoded list of fields. `encode` never uses HPACK's dynamic table, so encoded blocks can
be cached and concatenated. A received `HeaderBlock` caches its parsed form.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ErrorCode, StreamFailure
from orchestra.aio.http2.grpc.metadata import Metadata, from_fields, to_fields
from orchestra.aio.http2.grpc.status import BY_HTTP_STATUS, Code, decode_message, encode_message
from orchestra.aio.http2.hpack import HeaderBlock, encode
from orchestra.aio.http2.semantics import Field, RequestFields, check_request, response_fields, trailer_fields
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND

_CONTENT_TYPE: Final = (b"content-type", b"application/grpc")
_ENCODINGS: Final = (b"gzip", b"deflate")
_ACCEPT_ENCODING: Final = (b"grpc-accept-encoding", b"identity,deflate,gzip")
_UNITS_NS: Final = {
    b"n": 1,
    b"u": 1_000,
    b"m": NS_PER_MS,
    b"S": NS_PER_SECOND,
    b"M": 60 * NS_PER_SECOND,
    b"H": 3600 * NS_PER_SECOND,
}
_DIGITS_MAX: Final = 8


class HttpRejection(NamedTuple):
    """The HTTP error for a request that is not a gRPC call: its encoded header block and its body."""

    block: bytes
    body: bytes


def _build_rejection(status: bytes, *fields: Field) -> HttpRejection:
    body = b"This server speaks gRPC: it takes POST requests of type application/grpc.\n"
    length = b"%d" % len(body)
    fields = (*fields, (b"content-type", b"text/plain"), (b"content-length", length))
    return HttpRejection(encode(((b":status", status), *fields)), body)


# The statuses come from RFC 9110 §15.5.6 and §15.5.16, and from gRPC's protocol specification.
_METHOD_NOT_ALLOWED: Final = _build_rejection(b"405", (b"allow", b"POST"))
_UNSUPPORTED_MEDIA_TYPE: Final = _build_rejection(b"415")

DEFAULT_RESPONSE_BLOCK: Final = encode(((b":status", b"200"), _CONTENT_TYPE))
OK_TRAILERS_BLOCK: Final = encode(((b"grpc-status", b"0"),))


class RequestHeaders:
    """The parsed headers of a request, which is a gRPC call unless `rejection` is set."""

    __slots__ = (
        "_fields", "_headers", "_metadata", "_pseudo", "accepts_gzip", "encoding", "has_supported_encoding",
        "path", "rejection", "timeout_seconds",
    )  # fmt: skip

    def __init__(self, request: RequestFields) -> None:
        """Parses the headers of a request. Raises: StreamFailure for a malformed deadline."""
        # The pseudo-header fields by name, the regular fields, and the content-length.
        pseudo, self._fields, _ = request
        self._pseudo = pseudo
        self._metadata: Metadata | None = None
        self._headers: Sequence[tuple[str, str]] | None = None
        # For a gRPC call, "/package.Service/Method".
        self.path = pseudo.get(b":path", b"").decode("latin-1")
        # None if the caller has set no deadline.
        self.timeout_seconds: float | None = None
        # The compression of the request messages.
        self.encoding = b"identity"
        self.accepts_gzip = False
        # None for a gRPC call. For any other request, the error to send if the server serves only gRPC.
        self.rejection: HttpRejection | None = _UNSUPPORTED_MEDIA_TYPE
        for name, value in self._fields:
            if name == b"content-type":
                # Variants such as "application/grpc+proto" count, but "application/grpc-web" does not.
                if value.startswith(b"application/grpc") and value[16:17] in (b"", b"+", b";"):
                    self.rejection = None
            elif name == b"grpc-timeout":
                try:
                    self.timeout_seconds = decode_timeout(value)
                except ValueError as error:
                    raise StreamFailure(ErrorCode.PROTOCOL_ERROR, str(error)) from None
            elif name == b"grpc-encoding":
                self.encoding = value
            elif name == b"grpc-accept-encoding":
                self.accepts_gzip = b"gzip" in value
        self.has_supported_encoding = self.encoding == b"identity" or self.encoding in _ENCODINGS
        if pseudo[b":method"] != b"POST":
            self.rejection = (
                _METHOD_NOT_ALLOWED
                if pseudo[b":method"] != b"HEAD"
                else _METHOD_NOT_ALLOWED._replace(body=b"")
            )

    @property
    def metadata(self) -> Metadata:
        """The gRPC metadata that the caller sent with the call."""
        if self._metadata is None:
            self._metadata = from_fields(self._fields)
        return self._metadata

    @property
    def method(self) -> str:
        """The HTTP method, for a request that is not a gRPC call."""
        return self._pseudo[b":method"].decode("latin-1")

    @property
    def headers(self) -> Sequence[tuple[str, str]]:
        """The fields as text, with `:authority` renamed to `host`, for a request that is not a gRPC call."""
        if self._headers is None:
            fields = self._fields
            if b":authority" in self._pseudo:
                fields = (
                    *(each for each in fields if each[0] != b"host"),
                    (b"host", self._pseudo[b":authority"]),
                )
            self._headers = [(name.decode(), value.decode(errors="replace")) for name, value in fields]
        return self._headers

    @property
    def is_compressible(self) -> bool:
        """Whether the request messages may be compressed: `grpc-encoding` is gzip or deflate."""
        return self.encoding in _ENCODINGS


def parse_request_headers(block: HeaderBlock) -> RequestHeaders:
    """Parses a block as request headers, or returns its cached result. Raises: StreamFailure."""
    headers = block.parsed
    if type(headers) is not RequestHeaders:
        # The connection may have stored the result of `check_request` in `block.request` already.
        headers = block.parsed = RequestHeaders(block.request or check_request(block.fields))
    return headers


def fixed_request_block(path: str, authority: str, scheme: bytes, user_agent: str) -> bytes:
    """Encodes the request headers that are the same for every call of a method."""
    return encode(
        (
            (b":method", b"POST"),
            (b":scheme", scheme),
            (b":path", path.encode()),
            (b":authority", authority.encode()),
            (b"te", b"trailers"),
            _CONTENT_TYPE,
            (b"user-agent", user_agent.encode()),
            _ACCEPT_ENCODING,
        )
    )


def per_call_request_block(timeout_seconds: float | None, metadata: Metadata) -> bytes:
    """Encodes the request headers that differ between calls. Raises: ValueError for invalid metadata."""
    fields = to_fields(metadata)
    if timeout_seconds is not None:
        fields.insert(0, (b"grpc-timeout", encode_timeout(timeout_seconds)))
    return encode(fields)


def response_block(metadata: Metadata) -> bytes:
    """Encodes the response headers, which precede the first message."""
    return DEFAULT_RESPONSE_BLOCK + encode(to_fields(metadata)) if metadata else DEFAULT_RESPONSE_BLOCK


def trailers_block(code: Code, details: str, metadata: Metadata) -> bytes:
    """Encodes the trailers, which follow the last message and carry the status."""
    if code is Code.OK and not details and not metadata:
        return OK_TRAILERS_BLOCK
    try:
        metadata_fields = to_fields(metadata)
    except ValueError as error:
        # The call must end with some status, so report the invalid metadata as an error.
        code = Code.INTERNAL
        details = f"metadata that HTTP cannot carry: {error}"
        metadata_fields = []
    fields = [(b"grpc-status", b"%d" % code.value)]
    if details:
        # gRPC requires the text to be percent-encoded.
        fields.append((b"grpc-message", encode_message(details)))
    return encode((*fields, *metadata_fields))


class ResponseHeaders:
    """The parsed headers of a response."""

    __slots__ = ("code", "details", "encoding", "metadata", "others")

    def __init__(self, fields: Sequence[Field]) -> None:
        """Parses the headers of a response. Raises: StreamFailure if they are malformed."""
        # `others` are all fields except `:status`.
        status, self.others = response_fields(fields)
        self.metadata = from_fields(self.others)
        self.encoding = next((value for name, value in self.others if name == b"grpc-encoding"), b"identity")
        # None for a gRPC response. For any other response, the gRPC status and the message to report for it.
        self.code: Code | None = None
        self.details = ""
        content = next((value for name, value in self.others if name == b"content-type"), b"")
        if status != b"200":
            self.code = BY_HTTP_STATUS.get(status, Code.UNKNOWN)
            self.details = f"the server answered with HTTP status {status.decode('latin-1')}"
        elif not content.startswith(b"application/grpc"):
            self.code = Code.UNKNOWN
            self.details = f"the server does not speak gRPC: it sent {content.decode('latin-1') or 'no type'}"


def parse_response_headers(block: HeaderBlock) -> ResponseHeaders:
    """Parses a block as response headers, or returns its cached result. Raises: StreamFailure."""
    headers = block.parsed
    if type(headers) is not ResponseHeaders:
        headers = block.parsed = ResponseHeaders(block.fields)
    return headers


class Trailers:
    """The parsed trailers of a response, which carry the call's status."""

    __slots__ = ("code", "details", "has_status", "metadata")

    def __init__(self, fields: Sequence[Field], *, first: bool = False) -> None:
        """Parses trailers.

        Set `first` if the trailers are the response's only block (gRPC's Trailers-Only), and have `:status`.
        Raises: StreamFailure.
        """
        if first:
            _http_status, regular_fields = response_fields(fields)
        else:
            regular_fields = trailer_fields(fields)
        values = dict(regular_fields)
        number = values.get(b"grpc-status", b"")
        self.metadata = from_fields(regular_fields)
        self.details = decode_message(values.get(b"grpc-message", b""))
        try:
            self.code = Code(int(number)) if number else Code.UNKNOWN
        except ValueError:
            self.code = Code.UNKNOWN
        # Whether the server has sent `grpc-status`.
        self.has_status = bool(number)
        if not number:
            self.details = "the server ended the call without a status"


def parse_trailers(block: HeaderBlock) -> Trailers:
    """Parses a block as trailers, or returns its cached result. Raises: StreamFailure."""
    found = block.parsed
    if type(found) is not Trailers:
        found = block.parsed = Trailers(block.fields)
    return found


def encode_timeout(seconds: float) -> bytes:
    """Encodes a timeout, rounded up, in the first of milliseconds, seconds and hours that fits."""
    # `-(-a // b)` divides and rounds up.
    ms = max(1, -int(-seconds * 1000 // 1))
    if ms < 10**_DIGITS_MAX:
        return b"%dm" % ms
    whole_seconds = -(-ms // 1000)
    if whole_seconds < 10**_DIGITS_MAX:
        return b"%dS" % whole_seconds
    hours = -(-whole_seconds // 3600)
    return b"%dH" % min(hours, 10**_DIGITS_MAX - 1)


def decode_timeout(value: bytes) -> float:
    """Returns the timeout in seconds. Raises: ValueError."""
    digits = value[:-1]
    unit = value[-1:]
    if not digits.isdigit() or len(digits) > _DIGITS_MAX or unit not in _UNITS_NS:
        raise ValueError(f"{value!r} is not a timeout")
    return int(digits) * _UNITS_NS[unit] / NS_PER_SECOND
