"""The requests and responses of the kubelet's API and of Docker's socket."""

import re
from collections.abc import AsyncGenerator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote

from orchestra.base.errors import BadRequest
from orchestra.objects.query_parameters import Query

if TYPE_CHECKING:
    from orchestra.aio.http1 import RequestHead

PLAIN_TEXT: Final = "text/plain; charset=utf-8"
# The limit on the request line and all headers together.
HEAD_BYTES_MAX: Final = 32 << 10
_TARGET_CHARS_MAX: Final = 8 << 10
_TARGET: Final = re.compile(r"/[!-~]*")


class Request(NamedTuple):
    """A parsed HTTP request."""

    method: str
    # Percent-decoded. Authorization and routing both use exactly this text.
    path: str
    query: Query
    accepts_gzip: bool = False
    # The bearer token, or "".
    token: str = ""
    # Whether it has come through the masters' `nodes/proxy`.
    is_proxied: bool = False
    # The header Accept.
    accept: str = ""


class Response(NamedTuple):
    """An HTTP response. Its sender closes a `body` that is a generator."""

    status: int
    body: bytes | AsyncGenerator[bytes, None]
    content_type: str = PLAIN_TEXT
    is_gzip: bool = False
    # Further headers, by their names.
    headers: Mapping[str, str] = {}

    @property
    def all_headers(self) -> dict[str, str]:
        encoding = {"Content-Encoding": "gzip"} if self.is_gzip else {}
        return {
            "Content-Type": self.content_type,
            "X-Content-Type-Options": "nosniff",
            **self.headers,
            **encoding,
        }


def text_response(status: int, text: str) -> Response:
    """Returns a response with a message, which may quote the request."""
    return Response(status, text.encode(errors="replace"))


def parse_target(target: str) -> tuple[str, Query]:
    """Returns the decoded path and the query of a request target. Raises: BadRequest."""
    if len(target) > _TARGET_CHARS_MAX or not _TARGET.fullmatch(target):
        raise BadRequest(f"the target has to be a path of at most {_TARGET_CHARS_MAX} characters")
    path, _, query = target.partition("?")
    # The name of a log file may have bytes that are not UTF-8.
    return unquote(path, errors="surrogateescape"), Query(query)


def parse_request(head: "RequestHead") -> Request:
    """Extracts what the APIs need from a request's head. Raises: BadRequest."""
    scheme, _, token = head.headers.get("authorization", "").partition(" ")
    return Request(
        head.method,
        *parse_target(head.target),
        accepts_gzip=_accepts_gzip(head.headers.get("accept-encoding", "")),
        token=token if scheme.lower() == "bearer" else "",
        accept=head.headers.get("accept", ""),
    )


def _accepts_gzip(header: str) -> bool:
    for coding in header.lower().replace(" ", "").split(","):
        name, _, weight = coding.partition(";q=")
        if name == "gzip":
            # The weight 0 refuses the coding.
            return not weight or bool(weight.strip("0."))
    return False
