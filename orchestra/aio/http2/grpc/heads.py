"""What begins and ends a call: the fields of its request and response, and the trailers with its status."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.aio.http2.errors import ErrorCode, StreamFailure
from orchestra.aio.http2.grpc.metadata import Metadata, from_fields, to_fields
from orchestra.aio.http2.grpc.status import BY_HTTP_STATUS, Code, decode_message, encode_message
from orchestra.aio.http2.grpc.timeouts import decode_timeout, encode_timeout
from orchestra.aio.http2.hpack import Fields, encode
from orchestra.aio.http2.semantics import Field, Request, check_request, response_fields, trailer_fields

_CONTENT: Final = (b"content-type", b"application/grpc")
_ENCODINGS: Final = (b"gzip", b"deflate")
_ACCEPTED: Final = (b"grpc-accept-encoding", b"identity,deflate,gzip")


class Refusal(NamedTuple):
    """The answer to a request that is no gRPC call. block: its header block."""

    block: bytes
    body: bytes


def _refusal(status: bytes, *fields: Field) -> Refusal:
    body = b"This server speaks gRPC: it takes POST requests of type application/grpc.\n"
    length = b"%d" % len(body)
    fields = (*fields, (b"content-type", b"text/plain"), (b"content-length", length))
    return Refusal(encode(((b":status", status), *fields)), body)


# Source: RFC 9110 §15.5.6, §15.5.16, and gRPC over HTTP/2 for the content type.
_NO_POST: Final = _refusal(b"405", (b"allow", b"POST"))
_NO_GRPC: Final = _refusal(b"415")

RESPONSE: Final = encode(((b":status", b"200"), _CONTENT))
OK: Final = encode(((b"grpc-status", b"0"),))


class RequestHead:
    """What a caller sends first.

    path: /package.Service/Method. timeout_seconds: None without a deadline. refusal: None for a gRPC call.
    """

    __slots__ = (
        "_fields", "_headers", "_metadata", "_pseudo", "accepts_gzip", "encoding", "is_readable", "path",
        "refusal", "timeout_seconds",
    )  # fmt: skip

    def __init__(self, request: Request) -> None:
        """Parses the headers of a request. Raises: StreamFailure for a malformed deadline."""
        pseudo, self._fields, _ = request
        self._pseudo = pseudo
        self._metadata: Metadata | None = None
        self._headers: Sequence[tuple[str, str]] | None = None
        self.path = pseudo.get(b":path", b"").decode("latin-1")
        self.timeout_seconds: float | None = None
        self.encoding = b"identity"
        self.accepts_gzip = False
        self.refusal: Refusal | None = _NO_GRPC
        for name, value in self._fields:
            if name == b"content-type":
                if value.startswith(b"application/grpc") and value[16:17] in (b"", b"+", b";"):
                    self.refusal = None
            elif name == b"grpc-timeout":
                try:
                    self.timeout_seconds = decode_timeout(value)
                except ValueError as error:
                    raise StreamFailure(ErrorCode.PROTOCOL_ERROR, str(error)) from None
            elif name == b"grpc-encoding":
                self.encoding = value
            elif name == b"grpc-accept-encoding":
                self.accepts_gzip = b"gzip" in value
        # Whether this end knows the encoding of the messages.
        self.is_readable = self.encoding == b"identity" or self.encoding in _ENCODINGS
        if pseudo[b":method"] != b"POST":
            self.refusal = _NO_POST if pseudo[b":method"] != b"HEAD" else _NO_POST._replace(body=b"")

    @property
    def metadata(self) -> Metadata:
        """What the caller sent with the call."""
        if self._metadata is None:
            self._metadata = from_fields(self._fields)
        return self._metadata

    @property
    def method(self) -> str:
        """The HTTP method, for a request that is no gRPC call."""
        return self._pseudo[b":method"].decode("latin-1")

    @property
    def headers(self) -> Sequence[tuple[str, str]]:
        """The fields as text, with the authority as `host`, for a request that is no gRPC call."""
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
        """Whether messages may be compressed."""
        return self.encoding in _ENCODINGS


def request_head(block: Fields) -> RequestHead:
    """The head that a block means. Raises: StreamFailure."""
    head = block.meaning
    if type(head) is not RequestHead:
        head = block.meaning = RequestHead(block.request or check_request(block.fields))
    return head


def request_block(path: str, authority: str, scheme: bytes, user_agent: str) -> bytes:
    """The part of a request's block that is the same for every call of a method."""
    return encode(
        (
            (b":method", b"POST"),
            (b":scheme", scheme),
            (b":path", path.encode()),
            (b":authority", authority.encode()),
            (b"te", b"trailers"),
            _CONTENT,
            (b"user-agent", user_agent.encode()),
            _ACCEPTED,
        )
    )


def request_block_rest(timeout_seconds: float | None, metadata: Metadata) -> bytes:
    """The part that is a call's own. Raises: ValueError for metadata that HTTP cannot carry."""
    fields = to_fields(metadata)
    if timeout_seconds is not None:
        fields.insert(0, (b"grpc-timeout", encode_timeout(timeout_seconds)))
    return encode(fields)


def response_block(metadata: Metadata) -> bytes:
    """The fields before the first message."""
    return RESPONSE + encode(to_fields(metadata)) if metadata else RESPONSE


def trailers_block(code: Code, details: str, metadata: Metadata) -> bytes:
    """The fields after the last message."""
    if code is Code.OK and not details and not metadata:
        return OK
    try:
        others = to_fields(metadata)
    except ValueError as error:
        # The call has to end all the same.
        code = Code.INTERNAL
        details = f"metadata that HTTP cannot carry: {error}"
        others = []
    fields = [(b"grpc-status", b"%d" % code.value)]
    if details:
        fields.append((b"grpc-message", encode_message(details)))
    return encode((*fields, *others))


class ResponseHead:
    """What a server sends first. code: the status that stands for an HTTP error; None for a gRPC response."""

    __slots__ = ("code", "details", "encoding", "metadata", "others")

    def __init__(self, fields: Sequence[Field]) -> None:
        """Parses the headers of a response. Raises: StreamFailure if they are malformed."""
        status, self.others = response_fields(fields)
        self.metadata = from_fields(self.others)
        self.encoding = next((value for name, value in self.others if name == b"grpc-encoding"), b"identity")
        self.code: Code | None = None
        self.details = ""
        content = next((value for name, value in self.others if name == b"content-type"), b"")
        if status != b"200":
            self.code = BY_HTTP_STATUS.get(status, Code.UNKNOWN)
            self.details = f"the server answered with HTTP status {status.decode('latin-1')}"
        elif not content.startswith(b"application/grpc"):
            self.code = Code.UNKNOWN
            self.details = f"the server does not speak gRPC: it sent {content.decode('latin-1') or 'no type'}"


def response_head(block: Fields) -> ResponseHead:
    """The head that a block means. Raises: StreamFailure."""
    head = block.meaning
    if type(head) is not ResponseHead:
        head = block.meaning = ResponseHead(block.fields)
    return head


class Trailers:
    """How a call ended. has_status: they say so themselves, and no HTTP status is asked."""

    __slots__ = ("code", "details", "has_status", "metadata")

    def __init__(self, fields: Sequence[Field], *, first: bool = False) -> None:
        """Parses trailers. `first` says that no headers came before them. Raises: StreamFailure."""
        others = response_fields(fields)[1] if first else trailer_fields(fields)
        values = dict(others)
        number = values.get(b"grpc-status", b"")
        self.metadata = from_fields(others)
        self.details = decode_message(values.get(b"grpc-message", b""))
        try:
            self.code = Code(int(number)) if number else Code.UNKNOWN
        except ValueError:
            self.code = Code.UNKNOWN
        self.has_status = bool(number)
        if not number:
            self.details = "the server ended the call without a status"


def trailers(block: Fields) -> Trailers:
    """The status that a block behind the messages means. Raises: StreamFailure."""
    found = block.meaning
    if type(found) is not Trailers:
        found = block.meaning = Trailers(block.fields)
    return found
