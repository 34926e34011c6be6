"""RestApi: finds the handler of each request, takes it through the Gate, and answers errors with a Status."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.deadlines import SharedTimeout
from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.aio.rpc.web import CLOSE, CannotUpgrade, HttpRequest, HttpResponse
from orchestra.api.requests.rights import object_attributes, selection_attributes
from orchestra.api.rest import formats
from orchestra.api.rest.calls import ANY_VERB, Bodies, Call, Handler
from orchestra.api.rest.request_info import Target, parse_target
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import NotAcceptable, failure, no_such_path
from orchestra.base.errors import (
    ApiError,
    BadRequest,
    DeadlineExceeded,
    Forbidden,
    InternalError,
    NotSupported,
    Unauthorized,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.objects.kinds import Kind
from orchestra.security.access.authn.browser_sessions import BrowserSessions
from orchestra.security.access.calls import AccessRule, any_user
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import WebContext, is_from_browser
from orchestra.security.auth.flows.flow_schemas import FlowClass
from orchestra.security.auth.model import Attributes, User
from orchestra.security.auth.tokens import token_id
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.objects.guarded_store import api_error

log = get_logger("rest")

_NO_CREDENTIALS: Final = (
    "the request has no token and no certificate: `orchestra config kubeconfig` writes a file with them"
)
_COLLECTION_VERBS: Final = ("list", "watch", "deletecollection")
# Every request about one of these resources gets its warning.
_DEPRECATED: Final = {
    ("", "componentstatuses"): "v1 ComponentStatus is deprecated in v1.19+",
    ("", "endpoints"): "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
}
# A stream that the server ends is cancelled with this argument.
_ENDED: Final = "ended by the server"


class RestApi:
    """The REST door of one master.

    Without a gate it lets every caller in. `problem` returns why the master is out of touch with the others,
    or "" if it is not.
    """

    def __init__(self, routes: Routes, gate: Gate | None, problem: Callable[[], str] = str) -> None:
        self._routes = routes
        self._gate = gate
        self._problem = problem
        self._bodies = Bodies()
        self._deadlines = SharedTimeout(UNARY_SECONDS_MAX)
        self._streams: dict[asyncio.Task[Any], Call] = {}
        self.is_stopping = False
        # Requests by verb, group, version, resource, subresource and code. Bound: routes times codes.
        self._handled: Counter[tuple[str, str, str, str, str, int]] = Counter()
        routes.kinds.follow(self._forget_counts)

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answers a request, also one that fails."""
        context = WebContext(request)
        call = None
        try:
            call = Call(
                request, parse_target(request.method, request.target), self._bodies, lambda: context.warnings
            )
            reply = await self._admitted(call, context)
        except Exception as error:  # noqa: BLE001 - the outermost frame of a request answers everything
            reply = self._failed(request, call, error)
        finally:
            if call is not None:
                call.close()
        if call is not None:
            self._count(call, 200 if reply is None else reply.status)
            if reply is not None and (call.flow_headers or context.trailing_metadata()):
                return reply._replace(headers=(*reply.headers, *call.own_headers()))
        return reply

    def end_watches(self) -> None:
        """Ends the watches of a master that is out of touch, because they would miss changes."""
        for task, call in self._streams.items():
            if call.target.verb == "watch" or not call.target.plural:
                task.cancel(_ENDED)

    def stop(self) -> None:
        """Ends all streams and refuses new ones, because they would hold up the master's stop."""
        self.is_stopping = True
        self._routes.aggregator.stop()
        for task in self._streams:
            task.cancel(_ENDED)

    def add_metrics(self, metrics: Metrics) -> None:
        """Adds the counts of requests, under kube-apiserver's names."""
        for (verb, group, version, resource, subresource, code), count in sorted(self._handled.items()):
            metrics.counter(
                "apiserver_request_total", "Requests of the REST API that have ended, by outcome.", count,
                verb=verb.upper(), group=group, version=version, resource=resource, subresource=subresource,
                code=str(code),
            )  # fmt: skip
        metrics.gauge(
            "apiserver_longrunning_requests", "Watches and streams of the REST API.", len(self._streams)
        )
        if self._gate is not None:
            self._gate.flows.add_metrics(metrics)

    async def _admitted(self, call: Call, context: WebContext) -> HttpResponse | None:
        """Runs the request's handler, if its caller may."""
        target = call.target
        gate = self._gate
        rights: AccessRule = _rights
        if target.plural:
            handler, is_stream = self._route(call)
        else:
            page = self._routes.page(target.path)
            is_stream = page is not None and page.is_stream
            if page is not None and page.checks_rights and target.verb == "get":
                rights = any_user
            handler = _not_found if page is None else page.handler if target.verb == "get" else _not_allowed
            if page is not None and page.is_public:
                # These pages answer at once, but a malformed timeout is an error on every path.
                call.query.seconds("timeout")
                if gate is not None:
                    _classify(gate, call, await context.public_user(gate), _named_right(target))
                return await handler(call)
        # An open cluster does not look at a token that comes without TLS, so any web page could make one up.
        if gate is not None and not (
            context.has_credentials and (gate.keys.is_secure or call.request.origin.has_tls)
        ):
            await _check_stranger(gate, call.request, context.token)
        if problem := self._problem() or ("the master is stopping" if is_stream and self.is_stopping else ""):
            return _elsewhere(call, problem)
        aggregator = self._routes.aggregator
        is_served = handler is not _not_found
        if target.plural and (
            service := await aggregator.find(target.group, target.version, is_served=is_served)
        ):
            call.route = aggregator.route(call, service, handler)
            handler = call.route.handlers[ANY_VERB]
            is_stream = call.route.is_stream
        elif not is_served and target.plural and "." in target.group:
            # Another master may have established the kind a moment ago.
            await self._routes.defined.catch_up()
            handler, is_stream = self._route(call)

        async def run(call: Call, _: object = None) -> HttpResponse | None:
            if warning := _DEPRECATED.get((target.group, target.plural)) or _warning_of(call):
                call.warn(warning)
            if is_stream:
                return await self._stream(call, handler)
            with self._deadlines.start():
                seconds = call.query.seconds("timeout")
                if seconds <= 0:
                    return await handler(call)
                async with asyncio.timeout(min(seconds, UNARY_SECONDS_MAX)):
                    return await handler(call)

        if gate is None:
            return await run(call)
        classify = partial(_classify, gate, call)
        return await context.run_guarded(gate, rights, run, call, is_stream=is_stream, classify=classify)

    def _route(self, call: Call) -> tuple[Handler, bool]:
        """Finds the handler of a request about a resource, and whether it is a stream."""
        target = call.target
        route = self._routes.find(target.group, target.version, target.plural, target.subresource)
        if route is None or (target.rest.strip("/") and not route.takes_rest):
            return _not_found, False
        if route.namespaced != bool(target.namespace) and (target.namespace or target.name):
            return _not_found, False
        call.route = route
        handler = route.handlers.get(target.verb) or route.handlers.get(ANY_VERB)
        # Only a list and a watch span namespaces. A create names no object, and an update or a patch does.
        lacks_namespace = route.namespaced and not target.namespace and target.verb not in ("list", "watch")
        is_misnamed = not target.subresource and target.verb in (
            ("create",) if target.name else ("update", "patch")
        )
        if handler is None or lacks_namespace or is_misnamed:
            return _not_allowed, False
        return handler, route.is_stream or target.verb == "watch"

    async def _stream(self, call: Call, handler: Handler) -> HttpResponse | None:
        task = asyncio.current_task()
        assert task is not None
        self._streams[task] = call
        try:
            return await handler(call)
        except asyncio.CancelledError as error:
            if error.args != (_ENDED,):
                raise
            task.uncancel()
            raise Unavailable("the master has ended this stream: try again", retry_after_ms=100) from None
        finally:
            del self._streams[task]

    def _failed(self, request: HttpRequest, call: Call | None, error: Exception) -> HttpResponse | None:
        known = (
            None if isinstance(error, ConnectionError) and request.has_begun else _api_error(request, error)
        )
        if known is not None and not request.has_begun:
            return error_reply(request, known, call.target.group if call else "")
        # A watch may end anywhere: its client begins another. Nothing else may pass for a whole response.
        if call is None or call.target.verb != "watch":
            request.abort()
        return None

    def _forget_counts(self, kind: Kind) -> None:
        """Drops the counts of a custom kind's versions that are no longer served."""
        for key in [key for key in self._handled if (key[1], key[3]) == (kind.group, kind.plural)]:
            if self._routes.kinds.find(*key[1:4]) is None:
                del self._handled[key]

    def _count(self, call: Call, code: int) -> None:
        target = call.target
        # A watch outlasts the definition of its kind.
        is_gone = (
            hasattr(call, "route") and call.route.is_custom and call.resource.stored not in self._routes.kinds
        )
        if hasattr(call, "route") and target.verb in call.route.handlers and not is_gone:
            self._handled[
                target.verb, target.group, target.version, target.plural, target.subresource, code
            ] += 1
        else:
            self._handled["other", "", "", "", "", code] += 1


def _warning_of(call: Call) -> str:
    """Returns the warning of a custom kind's deprecated version."""
    return call.resource.warning if hasattr(call, "route") and call.route.resource else ""


async def _check_stranger(gate: Gate, request: HttpRequest, token: str) -> None:
    """Refuses a request without credentials, unless the cluster is open.

    Coming from the master's own machine counts for nothing here: any program that fetches a URL for others
    would hand out the owner's rights.
    """
    if gate.keys.is_secure:
        error = Unauthorized(_NO_CREDENTIALS)
        gate.log_refusal(f"{request.method} {request.target:.500}", request.peer(), error)
        raise error
    if is_from_browser(request) and not await BrowserSessions(gate.credential_cache).is_open(token):
        if token_id(token):
            raise Unauthorized("the token is not that of an open session: run `orchestra dashboard`")
        raise Forbidden("an open cluster takes no requests from web browsers: any web page could send them")


def _rights(call: Call) -> Sequence[Attributes]:
    """Returns the rights that a request needs. They follow from its path, whether or not that exists."""
    target = call.target
    route = getattr(call, "route", None)
    asked = _named_right(target) if route is None or route.resource is None else _stored_right(call)
    return (asked,) if route is None or route.rights is None else route.rights(call, asked)


def _classify(gate: Gate, call: Call, user: User, asked: Attributes) -> FlowClass:
    """Finds the class of a request, and has its response name it."""
    # A request that needs no right, such as a review of one's own rights, is classified by its path.
    found = gate.flows.classify(user, _named_right(call.target) if asked.path else asked)
    call.flow_headers = found.headers
    return found


def _named_right(target: Target) -> Attributes:
    if not target.plural:
        return Attributes(target.verb, path=target.path)
    return Attributes(
        target.verb, target.group, target.plural, target.namespace, target.name, target.subresource
    )


def _stored_right(call: Call) -> Attributes:
    target = call.target
    resource = call.resource
    if target.verb in _COLLECTION_VERBS and not target.name:
        asked = selection_attributes(
            target.verb, resource.stored, target.namespace, call.query.text("fieldSelector")
        )
    else:
        asked = object_attributes(
            target.verb, resource.stored, target.namespace, target.name, target.subresource
        )
    return asked._replace(group=resource.group) if resource.is_view else asked


async def _not_found(call: Call) -> HttpResponse:
    raise no_such_path()


async def _not_allowed(call: Call) -> HttpResponse:
    raise NotSupported("the server does not allow this method on the requested resource")


def _elsewhere(call: Call, problem: str) -> HttpResponse:
    """Refuses a request. Its client tries again on a new connection, which may reach another master."""
    error = Unavailable(f"nothing was done: {problem}", retry_after_ms=1000, not_done=True)
    reply = error_reply(call.request, error)
    return reply._replace(headers=(*reply.headers, CLOSE))


def _api_error(request: HttpRequest, error: Exception) -> ApiError:
    if isinstance(error, ApiError):
        return error
    if isinstance(error, StoreUnavailable):
        return api_error(error)
    if isinstance(error, TimeoutError):
        return DeadlineExceeded(
            "Timeout: the request did not complete in time, and may or may not have taken effect"
        )
    if isinstance(error, CannotUpgrade):
        return BadRequest(str(error))
    if isinstance(error, RecursionError):
        return BadRequest("the request is nested too deeply")
    log.error("internal error in a request", error, request=f"{request.method} {request.target:.500}")
    return InternalError("Internal error occurred: see the master's log")


def error_reply(request: HttpRequest, error: ApiError, group: str = "") -> HttpResponse:
    """Returns the response with an error as a Status, in the form that the client prefers."""
    status = failure(error, group)
    try:
        form = formats.negotiate(request.header("accept"))
    except NotAcceptable:
        form = formats.Format()
    form = form._replace(pretty=request.header("user-agent").startswith(formats.PRETTY_AGENTS))
    headers = [("content-type", form.media)]
    if seconds := status.details.retryAfterSeconds:
        headers.append(("retry-after", str(seconds)))
    return HttpResponse(status.code, headers, formats.one(form, formats.STATUS, status.SerializeToString()))
