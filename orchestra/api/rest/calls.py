"""A route of the REST API, and one request as the route's handler sees it.

`Call` reads and decodes the request's body, and sends the response. `Bodies` bounds the memory that the
bodies of all requests take together.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread, compute_in_thread_if
from orchestra.aio.rpc.web import Headers, HttpRequest, HttpResponse
from orchestra.aio.time_slicing import yield_if_due
from orchestra.api.rest import formats
from orchestra.api.rest.decoding import decode_object, media_type, unhandled
from orchestra.api.rest.formats import Format, Type
from orchestra.api.rest.request_info import Target
from orchestra.api.rest.status import invalid_options
from orchestra.base.errors import BadRequest, TooLarge, TooManyRequests
from orchestra.base.offloading import estimate_work_bytes
from orchestra.base.records import dataclass
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import Strategy, strategy_of
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

# As in Kubernetes: twice the largest object, since JSON is longer than what is stored.
BODY_BYTES_MAX: Final = 3 << 20
# A body up to this size is not counted, and one up to this `estimate_work_bytes` is decoded within a few
# milliseconds.
SMALL_BYTES: Final = 16 << 10
_CALLER_BYTES_MAX: Final = 48 << 20
_ALL_BYTES_MAX: Final = 4 * _CALLER_BYTES_MAX

Handler = Callable[["Call"], Awaitable[HttpResponse | None]]
# As a key of `Route.handlers`, it stands for every verb that has no handler of its own.
ANY_VERB: Final = "*"
# A client that takes no piece of a response for this long is disconnected.
SILENCE_SECONDS: Final = 60

_CHUNK_BYTES: Final = 256 << 10
_CHUNK_PIECES: Final = 128
# So much of a body is made without a pause, so that a short one never waits.
_STEP_PIECES: Final = 10
_STEP_BYTES: Final = 64 << 10
_SHORT_YAML_BYTES: Final = 4 << 10
_WARNING_CHARS_MAX: Final = 1024
_WARNINGS_CHARS_MAX: Final = 16 << 10


class Bodies:
    """The large bodies that a master holds. Bound: _CALLER_BYTES_MAX for a caller, _ALL_BYTES_MAX in all."""

    def __init__(self) -> None:
        self._held: Counter[str] = Counter()
        self._total = 0

    async def read(self, request: HttpRequest, caller: str) -> bytes:
        """Reads a whole body, which counts until `release`. Raises: BadRequest, TooManyRequests."""
        length = request.header("content-length")
        if len(length) > 18 or (length.isdecimal() and int(length) > BODY_BYTES_MAX):
            raise _too_large()
        body = bytearray()
        counted = 0
        try:
            while part := await request.read():
                body += part
                if len(body) > BODY_BYTES_MAX:
                    raise _too_large()
                if len(body) > SMALL_BYTES:
                    self._count(caller, len(body) - counted)
                    counted = len(body)
                    self._check_room(caller)
            counted = 0
        except ConnectionError as error:
            raise BadRequest(f"the request's body broke off: {error}") from None
        finally:
            if counted:
                self._count(caller, -counted)
        return bytes(body)

    def release(self, caller: str, body: bytes) -> None:
        """Stops counting a body whose request has ended."""
        if len(body) > SMALL_BYTES:
            self._count(caller, -len(body))

    def _count(self, caller: str, change: int) -> None:
        self._total += change
        self._held[caller] += change
        if not self._held[caller]:
            del self._held[caller]

    def _check_room(self, caller: str) -> None:
        if self._held[caller] > _CALLER_BYTES_MAX or self._total > _ALL_BYTES_MAX:
            raise TooManyRequests(
                "this master holds too many large requests at once: try again",
                retry_after_ms=1000,
                not_done=True,
            )


def _too_large() -> TooLarge:
    return TooLarge(f"Request entity too large: limit is {BODY_BYTES_MAX}")


@dataclass(frozen=True, slots=True)
class Route:
    """A resource or a subresource in one version of an API group. Discovery and OpenAPI list the routes."""

    # The version in the path, such as `v1` or `apps/v1`.
    api_version: str
    # `pods`, or `pods/log` for a subresource.
    name: str
    # The kind that requests and responses have. It may be of another group, as a Scale is.
    kind: str
    # Returns the class of that kind. It is None where no object is sent, as for `exec`.
    message: Callable[[], type[Message]] | None
    namespaced: bool
    # By Kubernetes' verb. The request's method and path decide which one it has.
    handlers: Mapping[str, Handler]
    # The apiVersion of the kind, if it is not that of the path.
    kind_version: str = ""
    # The served form of the stored kind that the path names, if it names one.
    resource: Resource | None = None
    short_names: tuple[str, ...] = ()
    # Requests last as long as their client wants and keeps its rights, as a watch always does.
    is_stream: bool = False
    # The path may go on after the subresource, as that of a proxy does.
    takes_rest: bool = False
    # Returns the rights that a request needs, given the one that its verb and path name.
    rights: Callable[["Call", Attributes], Sequence[Attributes]] | None = None

    @property
    def is_custom(self) -> bool:
        """Whether the route is one of a custom kind."""
        return self.resource is not None and not self.resource.stored.is_built_in

    @property
    def type(self) -> Type:
        """The type of the objects that requests and responses have."""
        assert self.message is not None
        custom_list = self.resource.list_kind if self.resource and self.has_custom_objects else ""
        return Type(self.kind_version or self.api_version, self.kind, self.message(), custom_list)

    @property
    def has_custom_objects(self) -> bool:
        """Whether requests and responses have custom objects. The Scale of one is none."""
        return self.resource is not None and not self.resource.stored.is_built_in and not self.kind_version


class Call:
    """One request that has a handler. `route` is set unless the request is about a path alone."""

    __slots__ = (
        "_bodies",
        "_body",
        "_reader",
        "_warnings",
        "flow_headers",
        "query",
        "request",
        "route",
        "target",
    )

    route: Route

    def __init__(
        self, request: HttpRequest, target: Target, bodies: Bodies, warnings: Callable[[], list[str]]
    ) -> None:
        self.request = request
        self.target = target
        self.query = target.query
        self._bodies = bodies
        self._body: bytes | None = None
        self._reader = ""
        self._warnings = warnings
        # They name the request's FlowSchema and priority level.
        self.flow_headers: Headers = ()

    @property
    def resource(self) -> Resource:
        """The served form of the stored kind that the request is about."""
        assert self.route.resource is not None
        return self.route.resource

    @property
    def media_type(self) -> str:
        """The type of the request's body."""
        return media_type(self.request.header("content-type"))

    def warn(self, text: str) -> None:
        """Sends a warning with the response."""
        CALLER.get().warn(text)

    def own_headers(self) -> Headers:
        """Returns the headers of flow control, and the warnings so far. Source: RFC 7234 §5.5."""
        headers = list(self.flow_headers)
        size = 0
        for text in self._warnings():
            quoted = text[:_WARNING_CHARS_MAX].replace("\\", "\\\\").replace('"', '\\"')
            if (size := size + len(quoted) + 64) > _WARNINGS_CHARS_MAX:
                break
            headers.append(("warning", f'299 - "{quoted}"'))
        return headers

    def has_tag(self, tag: str) -> bool:
        """Whether the client says that it has the response with this ETag already."""
        return any(each.removeprefix("W/") in (tag, "*") for each in self.request.values("if-none-match"))

    def format(self, *conversions: str) -> Format:
        """Returns the form of response that the client prefers. Raises: NotAcceptable."""
        is_custom = hasattr(self, "route") and self.route.has_custom_objects
        # A browser cannot set the headers of a WebSocket.
        accept = (self.request.header("upgrade") and self.query.text("accept")) or self.request.header(
            "accept"
        )
        form = formats.negotiate(accept, conversions, is_custom=is_custom)
        if "pretty" in self.query:
            return form._replace(pretty=self.query.flag("pretty"))
        if self.request.header("user-agent").startswith(formats.PRETTY_AGENTS):
            return form._replace(pretty=True)
        return form

    async def body(self) -> bytes:
        """Reads the whole body. Raises: BadRequest, TooManyRequests."""
        if self._body is None:
            self._reader = CALLER.get().user.name
            self._body = await self._bodies.read(self.request, self._reader)
        return self._body

    async def decoded(self, decode: Callable[..., Any]) -> Any:
        """Reads the body, and returns what `decode` makes of its type, its bytes and `values_max`.

        A large body is decoded in a thread, and only one at a time. Raises: ApiError.
        """
        body = await self.body()
        resource = self.route.resource
        limit = (Strategy if resource is None else strategy_of(resource.stored)).values_max
        step = partial(decode, self.media_type, body, values_max=limit)
        # YAML is slow to parse, and its aliases make many values of a few bytes.
        is_slow_yaml = "yaml" in self.media_type and (b"*" in body or len(body) > _SHORT_YAML_BYTES)
        is_long = is_slow_yaml or (resource is not None and resource.is_slow_to_load)
        return await compute_in_thread_if(
            is_long or estimate_work_bytes(body) > SMALL_BYTES, step, "decoding"
        )

    async def read_object(self, options: str = "CreateOptions") -> Any:
        """Decodes the body as the route's kind, and treats unknown fields as `fieldValidation` says.

        `options` is Kubernetes' name for the request's parameters. Raises: ApiError.
        """
        type_ = self.route.type
        validation = self.field_validation(options)
        form = self.resource if type_.custom_list else None
        obj, remarks = await self.decoded(partial(decode_object, type_=type_, form=form))
        if remarks and validation == "Strict":
            raise unhandled(type_, f"strict decoding error: {', '.join(remarks)}")
        for remark in remarks if validation == "Warn" else ():
            self.warn(remark)
        return obj

    def field_validation(self, options: str) -> str:
        """Returns Strict, Warn or Ignore. Raises: Invalid."""
        validation = self.query.text("fieldValidation") or "Warn"
        if validation not in ("Strict", "Warn", "Ignore"):
            why = f'Unsupported value: "{validation[:32]}": supported values: "", "Ignore", "Strict", "Warn"'
            raise invalid_options(options, "fieldValidation", why, "FieldValueNotSupported")
        return validation

    def place(self, obj: ApiObject) -> None:
        """Gives an object of the body the path's namespace. Raises: BadRequest if it names another object."""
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

    def reply(
        self, message: Message, status: int = 200, type_: Type | None = None, form: Format | None = None
    ) -> HttpResponse:
        """Returns the response with an object, by default of the route's kind. Raises: NotAcceptable."""
        form = form or self.format()
        body = formats.one(form, type_ or self.route.type, message.SerializeToString())
        return HttpResponse(status, (("content-type", form.media),), body)

    def document(self, value: Any, form: Format | None = None) -> HttpResponse:
        """Returns the response with a JSON value, as JSON or YAML. Raises: NotAcceptable."""
        form = form or self.format()
        media = formats.YAML if form.media == formats.YAML else formats.JSON
        return HttpResponse(200, (("content-type", media),), formats.document(form, value))

    async def send(
        self, media: str, pieces: Iterable[bytes], more: Headers = (), *, is_long: bool = False
    ) -> HttpResponse | None:
        """Answers with a body of any size, and lets other tasks run between its chunks.

        is_long: a single piece may take long, so a thread makes them.
        """
        headers = (("content-type", media), *more)
        held = None
        async for chunk in _chunks_aside(pieces) if is_long else _chunks(pieces):
            if held:
                if not self.request.has_begun:
                    await self.request.begin(200, (*headers, *self.own_headers()))
                await self.request.write(held, SILENCE_SECONDS)
            held = chunk
        if not self.request.has_begun:
            return HttpResponse(200, headers, held or b"")
        await self.request.write(held or b"", SILENCE_SECONDS)
        return None

    def close(self) -> None:
        """Lets go of the request's body."""
        if self._body is not None:
            self._bodies.release(self._reader, self._body)


async def _chunks(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Joins pieces to chunks, and gives way after every few. The last chunk may be empty."""
    taken: list[bytes] = []
    size = 0
    for number, step in enumerate(formats.in_chunks(pieces, _STEP_BYTES, _STEP_PIECES)):
        taken.append(step)
        if (size := size + len(step)) >= _CHUNK_BYTES:
            yield b"".join(taken)
            taken = []
            size = 0
        if number:
            await yield_if_due(for_response=True)
    yield b"".join(taken)


async def _chunks_aside(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Has a thread make the pieces and join them to chunks."""
    take = partial(next, formats.in_chunks(pieces, _CHUNK_BYTES, _CHUNK_PIECES), None)
    while (chunk := await compute_in_thread(take, "encoding")) is not None:
        yield chunk
