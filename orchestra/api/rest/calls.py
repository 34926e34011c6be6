"""The types with which the handlers of Kubernetes' REST API work: a route, and one request.

A `RestCall` reads and decodes the request's body, and builds or streams the response. `BodyBudget` limits the
memory that the bodies of all requests take together.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar, cast

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread, compute_in_thread_if
from orchestra.aio.rpc.web import Headers, HttpRequest, HttpResponse
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.rest import formats
from orchestra.api.rest.decoding import cannot_be_handled, decode_object, parse_media_type
from orchestra.api.rest.formats import BodyType, ResponseFormat
from orchestra.api.rest.request_info import RequestTarget
from orchestra.api.rest.status import invalid_options
from orchestra.base.errors import BadRequest, TooLarge, TooManyRequests
from orchestra.base.offloading import estimate_work_bytes
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import Strategy, strategy_of
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomVersion

_T = TypeVar("_T")
FieldValidation = Literal["Strict", "Warn", "Ignore"]

# The same limit on a request's body as in Kubernetes.
BODY_BYTES_MAX: Final = 3 << 20
# A body up to this size does not count against the BodyBudget. A body is decoded in a thread if its
# `estimate_work_bytes` is above this size.
SMALL_BODY_BYTES: Final = 16 << 10
# The limits of the BodyBudget: for the bodies of one user, and for those of all users.
_USER_BYTES_MAX: Final = 48 << 20
_ALL_BYTES_MAX: Final = 4 * _USER_BYTES_MAX

# Returns the response, or None if it has streamed the response itself.
Handler = Callable[["RestCall"], Awaitable[HttpResponse | None]]
# As a key of `RestRoute.handlers`, it stands for every verb that has no handler of its own.
ANY_VERB: Final = "*"
# A client that reads nothing of a response for this long is disconnected.
WRITE_TIMEOUT_SECONDS: Final = 60

# A long response is written in chunks of about this size. A worker thread returns a chunk early once it has
# _CHUNK_PIECES pieces. A piece is the unit that an encoder yields, usually one item of a list.
_CHUNK_BYTES: Final = 256 << 10
_CHUNK_PIECES: Final = 128
# Without a worker thread, the pieces are produced on the event loop, in groups ("steps") of up to this many
# pieces or bytes. Other tasks can run only between two steps.
_STEP_PIECES: Final = 10
_STEP_BYTES: Final = 64 << 10
# A longer YAML body is decoded in a thread.
_SHORT_YAML_BYTES: Final = 4 << 10
# The limits for one Warning header, and for all of them together.
_WARNING_CHARS_MAX: Final = 1024
_WARNINGS_CHARS_MAX: Final = 16 << 10


class BodyBudget:
    """Limits the memory that large request bodies take in this process, for each user and in total."""

    def __init__(self) -> None:
        # By user name. The values add up to `_total_bytes`.
        self._bytes_by_user: Counter[str] = Counter()
        self._total_bytes = 0

    async def read(self, request: HttpRequest, user_name: str) -> bytes:
        """Reads the whole body of a request. It counts against the budget until `release` is called.

        Raises: BadRequest, TooManyRequests.
        """
        length = request.header("content-length")
        # The first test keeps `int` from parsing an absurdly long number.
        if len(length) > 18 or (length.isdecimal() and int(length) > BODY_BYTES_MAX):
            raise _too_large()
        body = bytearray()
        counted_bytes = 0
        try:
            while part := await request.read():
                body += part
                if len(body) > BODY_BYTES_MAX:
                    raise _too_large()
                if len(body) > SMALL_BODY_BYTES:
                    self._count(user_name, len(body) - counted_bytes)
                    counted_bytes = len(body)
                    self._check_limits(user_name)
            # On success the bytes stay counted. The `finally` clause only undoes the count of a failed read.
            counted_bytes = 0
        except ConnectionError as error:
            raise BadRequest(f"the request's body was cut off: {error}") from None
        finally:
            if counted_bytes:
                self._count(user_name, -counted_bytes)
        return bytes(body)

    def release(self, user_name: str, body: bytes) -> None:
        """Stops counting a body whose request has ended."""
        if len(body) > SMALL_BODY_BYTES:
            self._count(user_name, -len(body))

    def _count(self, user_name: str, change_bytes: int) -> None:
        self._total_bytes += change_bytes
        self._bytes_by_user[user_name] += change_bytes
        if not self._bytes_by_user[user_name]:
            del self._bytes_by_user[user_name]

    def _check_limits(self, user_name: str) -> None:
        if self._bytes_by_user[user_name] > _USER_BYTES_MAX or self._total_bytes > _ALL_BYTES_MAX:
            raise TooManyRequests(
                "this master holds too many large requests at once: try again",
                retry_after_ms=1000,
                not_done=True,
            )


def _too_large() -> TooLarge:
    return TooLarge(f"Request entity too large: limit is {BODY_BYTES_MAX}")


@dataclass(frozen=True, slots=True)
class RestRoute:
    """A resource or a subresource in one version of an API group. Discovery and OpenAPI list the routes."""

    # The version in the path, such as `v1` or `apps/v1`.
    api_version: str
    # `pods`, or `pods/log` for a subresource.
    name: str
    # The kind of requests and responses. It may be of another group, as a Scale is.
    kind: str
    # Returns the protobuf class of that kind, which is loaded lazily. None if no object is sent, as for
    # `exec`.
    message: Callable[[], type[Message]] | None
    namespaced: bool
    # By Kubernetes verb (get, list, create, ...) or ANY_VERB. A request's method and path determine its verb.
    handlers: Mapping[str, Handler]
    # The apiVersion of the kind, if it is not that of the path.
    kind_api_version: str = ""
    # The resource whose stored objects the route reads and writes. None if nothing is stored, as for a
    # TokenReview, and for a subresource such as `pods/log`, which does not return the Pod.
    resource: Resource | None = None
    short_names: tuple[str, ...] = ()
    # Whether requests are long-running: they have no deadline, and last until the client disconnects or loses
    # its permission. A watch is always long-running, whatever this says.
    is_stream: bool = False
    # Whether the path may continue after the subresource, as in `pods/NAME/proxy/index.html`.
    allows_path_suffix: bool = False
    # A function that returns all the actions for which the caller must be authorized. Its argument is the
    # action given by the request's verb and path. Without such a function, the caller needs only that action.
    required_rights: Callable[["RestCall", Attributes], Sequence[Attributes]] | None = None

    @property
    def is_custom(self) -> bool:
        return self.resource is not None and not self.resource.stored.is_built_in

    @property
    def type(self) -> BodyType:
        """The type of the objects in requests and responses."""
        assert self.message is not None
        custom_list_kind = self.resource.list_kind if self.resource and self.has_custom_objects else ""
        return BodyType(
            self.kind_api_version or self.api_version, self.kind, self.message(), custom_list_kind
        )

    @property
    def has_custom_objects(self) -> bool:
        """Whether requests and responses carry custom objects."""
        # The `scale` subresource of a custom kind carries a built-in Scale, and so has a `kind_api_version`.
        return (
            self.resource is not None and not self.resource.stored.is_built_in and not self.kind_api_version
        )


class RestCall:
    """One HTTP request to the REST API, as its handler sees it."""

    __slots__ = (
        "_body",
        "_body_budget",
        "_user_name",
        "_warnings",
        "flow_headers",
        "query",
        "request",
        "route",
        "target",
    )

    # The server sets it once it has found the route. The attribute does not exist before that, nor for a
    # non-resource path such as /version.
    route: RestRoute

    def __init__(
        self,
        request: HttpRequest,
        target: RequestTarget,
        body_budget: BodyBudget,
        warnings: Callable[[], list[str]],
    ) -> None:
        self.request = request
        self.target = target
        self.query = target.query
        self._body_budget = body_budget
        # None until the body has been read.
        self._body: bytes | None = None
        # The user against whose budget the body counts.
        self._user_name = ""
        # Returns the warnings that have been recorded for the client so far.
        self._warnings = warnings
        # The response headers that name the request's FlowSchema and priority level (API Priority and
        # Fairness).
        self.flow_headers: Headers = ()

    @property
    def resource(self) -> Resource:
        """The route's resource. Only valid if the route has one."""
        assert self.route.resource is not None
        return self.route.resource

    @property
    def media_type(self) -> str:
        return parse_media_type(self.request.header("content-type"))

    def warn(self, text: str) -> None:
        """Sends a warning with the response."""
        CALLER.get().warn(text)

    def extra_headers(self) -> Headers:
        """Returns the headers to add to any response: `flow_headers` and the warnings (RFC 7234 §5.5)."""
        headers = list(self.flow_headers)
        size = 0
        for text in self._warnings():
            quoted = text[:_WARNING_CHARS_MAX].replace("\\", "\\\\").replace('"', '\\"')
            # 64 is an allowance for the header's name and framing.
            size += len(quoted) + 64
            if size > _WARNINGS_CHARS_MAX:
                break
            headers.append(("warning", f'299 - "{quoted}"'))
        return headers

    def has_cached_etag(self, etag: str) -> bool:
        """Whether If-None-Match shows that the client already has the response with this ETag."""
        return any(each.removeprefix("W/") in (etag, "*") for each in self.request.values("if-none-match"))

    def negotiate_format(self, *conversions: str) -> ResponseFormat:
        """Returns the response format that the client prefers. Raises: NotAcceptable.

        `conversions` are the kinds to which the handler can convert its result, such as Table.
        """
        is_custom = hasattr(self, "route") and self.route.has_custom_objects
        accept = self.request.header("accept")
        if self.request.header("upgrade"):
            # A browser cannot set the headers of a WebSocket, so it may pass Accept as a query parameter.
            accept = self.query.text("accept") or accept
        response_format = formats.negotiate(accept, conversions, is_custom=is_custom)
        if "pretty" in self.query:
            return response_format._replace(pretty=self.query.flag("pretty"))
        # These are programs whose output people read, such as curl.
        if self.request.header("user-agent").startswith(formats.PRETTY_USER_AGENTS):
            return response_format._replace(pretty=True)
        return response_format

    async def read_body(self) -> bytes:
        """Reads the whole body, or returns it again. Raises: BadRequest, TooManyRequests."""
        if self._body is None:
            self._user_name = CALLER.get().user.name
            self._body = await self._body_budget.read(self.request, self._user_name)
        return self._body

    async def decode_body(self, decode: Callable[..., _T]) -> _T:
        """Reads the body, and returns `decode(media_type, body, values_max=...)`.

        `values_max` is the kind's limit on the number of JSON values in an object. Large bodies are decoded
        in a thread, one at a time in this process. Raises: ApiError.
        """
        body = await self.read_body()
        resource = self.route.resource
        # The base class has the default limit.
        limit = (Strategy if resource is None else strategy_of(resource.stored)).values_max
        run_decode = partial(decode, self.media_type, body, values_max=limit)
        # YAML is slow to parse, and an alias (`*name`) can expand a few bytes into many values.
        is_slow_yaml = "yaml" in self.media_type and (b"*" in body or len(body) > _SHORT_YAML_BYTES)
        is_slow = is_slow_yaml or (resource is not None and resource.is_slow_to_load)
        return await compute_in_thread_if(
            is_slow or estimate_work_bytes(body) > SMALL_BODY_BYTES, run_decode, queue_name="decoding"
        )

    async def read_object(self, options_kind: str = "CreateOptions") -> Any:
        """Decodes the body as the route's kind, and treats unknown fields as `fieldValidation` specifies.

        `options_kind` is Kubernetes' name for the request's query parameters, and appears in errors.
        Raises: ApiError.
        """
        type_ = self.route.type
        validation = self.field_validation(options_kind)
        # `custom_list_kind` is empty unless the body is a custom object.
        custom_version = cast("CustomVersion", self.resource) if type_.custom_list_kind else None
        decode = partial(decode_object, type_=type_, custom_version=custom_version)
        obj, field_warnings = await self.decode_body(decode)
        if field_warnings and validation == "Strict":
            raise cannot_be_handled(type_, f"strict decoding error: {', '.join(field_warnings)}")
        if validation == "Warn":
            for warning in field_warnings:
                self.warn(warning)
        return obj

    def field_validation(self, options_kind: str) -> FieldValidation:
        """Returns the query parameter `fieldValidation`, which defaults to Warn. Raises: Invalid."""
        validation = self.query.text("fieldValidation") or "Warn"
        if validation not in ("Strict", "Warn", "Ignore"):
            why = f'Unsupported value: "{validation[:32]}": supported values: "", "Ignore", "Strict", "Warn"'
            raise invalid_options(options_kind, "fieldValidation", why, "FieldValueNotSupported")
        return cast("FieldValidation", validation)

    def apply_url_to(self, obj: ApiObject) -> None:
        """Sets the namespace of the body's object from the URL path.

        Raises: BadRequest if the object has another namespace or name than the path.
        """
        metadata = obj.metadata
        target = self.target
        if not self.route.namespaced:
            metadata.ClearField("namespace")
        elif metadata.namespace and metadata.namespace != target.namespace:
            raise BadRequest(
                "the namespace of the provided object does not match the namespace sent on the request"
            )
        else:
            metadata.namespace = target.namespace
        if target.name and metadata.name != target.name:
            raise BadRequest(
                f"the name of the object ({metadata.name[:253]}) does not match the name on the URL "
                f"({target.name})"
            )

    def object_response(
        self,
        message: Message,
        status: int = 200,
        type_: BodyType | None = None,
        response_format: ResponseFormat | None = None,
    ) -> HttpResponse:
        """Returns the response with an object, by default of the route's kind. Raises: NotAcceptable."""
        response_format = response_format or self.negotiate_format()
        body = formats.encode_object(response_format, type_ or self.route.type, message.SerializeToString())
        return HttpResponse(status, (("content-type", response_format.media_type),), body)

    def document_response(self, value: Any, response_format: ResponseFormat | None = None) -> HttpResponse:
        """Returns the response with a JSON value, encoded as JSON or YAML. Raises: NotAcceptable."""
        response_format = response_format or self.negotiate_format()
        media_type = formats.YAML if response_format.media_type == formats.YAML else formats.JSON
        return HttpResponse(
            200, (("content-type", media_type),), formats.encode_document(response_format, value)
        )

    async def send_body(
        self, media_type: str, pieces: Iterable[bytes], more_headers: Headers = (), *, is_slow: bool = False
    ) -> HttpResponse | None:
        """Sends a body of any size, and lets other tasks run between its chunks.

        Returns the response if the body fits into one chunk, and None if it has been streamed. Set `is_slow`
        if producing a single piece may take long: a thread then iterates over `pieces`.
        """
        headers = (("content-type", media_type), *more_headers)
        chunks = _chunks_from_thread(pieces) if is_slow else _chunks(pieces)
        # Each chunk is held back until the next one exists, so that a single chunk needs no streaming.
        previous = None
        async for chunk in chunks:
            if previous:
                if not self.request.has_begun:
                    await self.request.begin(200, (*headers, *self.extra_headers()))
                await self.request.write(previous, WRITE_TIMEOUT_SECONDS)
            previous = chunk
        if not self.request.has_begun:
            return HttpResponse(200, headers, previous or b"")
        await self.request.write(previous or b"", WRITE_TIMEOUT_SECONDS)
        return None

    def close(self) -> None:
        """Returns the body's bytes to the budget, once the request has ended."""
        if self._body is not None:
            self._body_budget.release(self._user_name, self._body)


async def _chunks(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Joins pieces into chunks, and lets other tasks run between steps. The last chunk may be empty."""
    steps: list[bytes] = []
    size = 0
    for number, step in enumerate(formats.in_chunks(pieces, _STEP_BYTES, _STEP_PIECES)):
        steps.append(step)
        size += len(step)
        if size >= _CHUNK_BYTES:
            yield b"".join(steps)
            steps = []
            size = 0
        # Never pause after the first step, so that a short response is not delayed. Later steps pause if all
        # long responses together have spent their time budget for the current event loop iteration.
        if number:
            await yield_if_due(for_response=True)
    yield b"".join(steps)


async def _chunks_from_thread(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Produces the pieces and joins them into chunks in a worker thread."""
    next_chunk = partial(next, formats.in_chunks(pieces, _CHUNK_BYTES, _CHUNK_PIECES), None)
    while (chunk := await compute_in_thread(next_chunk, queue_name="encoding")) is not None:
        yield chunk
