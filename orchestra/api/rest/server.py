"""The request pipeline of Kubernetes' REST API.

`RestApi.answer` finds the handler, has the request authenticated and authorized, runs the handler under a
deadline, and turns an error into a Status response.

A stream is a long-running request, such as a watch or an exec. An open cluster accepts requests without
credentials, and a secure cluster does not. `call.route` exists only once a route has been found, hence the
`hasattr` checks.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.deadlines import SharedTimeout
from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.limits import UNARY_SECONDS_MAX
from orchestra.aio.rpc.web import CLOSE, CannotUpgrade, HttpRequest, HttpResponse
from orchestra.api.requests.rights import object_attributes, selection_attributes
from orchestra.api.rest import formats
from orchestra.api.rest.calls import ANY_VERB, BodyBudget, Handler, RestCall
from orchestra.api.rest.request_info import RequestTarget, parse_target
from orchestra.api.rest.request_metrics import RequestMetrics
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import NotAcceptable, failure_status, no_such_path
from orchestra.apiserver.guarded_store import api_error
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
from orchestra.base.excused_waits import EXCUSED_SECONDS
from orchestra.base.log import get_logger
from orchestra.objects.kinds import Kind
from orchestra.security.access.authn.browser_sessions import BrowserSessions
from orchestra.security.access.calls import AccessRule, any_user
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.web_context import WebContext, is_from_browser
from orchestra.security.auth.flows.flow_schemas import FlowClass
from orchestra.security.auth.model import Attributes, User
from orchestra.security.auth.tokens import token_id
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("rest")

_NO_CREDENTIALS: Final = (
    "the request has no token and no certificate: `orchestra config kubeconfig` writes a file with them"
)
_COLLECTION_VERBS: Final = ("list", "watch", "deletecollection")
# Every request for one of these resources gets a deprecation warning. The keys are (group, plural).
_DEPRECATED: Final = {
    ("", "componentstatuses"): "v1 ComponentStatus is deprecated in v1.19+",
    ("", "endpoints"): "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
}
# The message with which the server cancels the task of a stream, to tell this from other cancellations.
_ENDED_BY_SERVER: Final = "ended by the server"


class RestApi:
    """The REST API of one master.

    If `gate` is None, every request is allowed. `contact_problem` returns why this master has lost contact
    with the other masters, or "" if it has not. Its default is `str`, because `str()` is "".
    """

    def __init__(self, routes: Routes, gate: Gate | None, contact_problem: Callable[[], str] = str) -> None:
        self._routes = routes
        self._gate = gate
        self._contact_problem = contact_problem
        self._body_budget = BodyBudget()
        # The time limit of every request that is not a stream.
        self._deadlines = SharedTimeout(UNARY_SECONDS_MAX)
        # The running streams, by the task that serves each.
        self._streams: dict[asyncio.Task[Any], RestCall] = {}
        self.is_stopping = False
        self._requests = RequestMetrics()
        routes.kinds.follow(self._forget_counts)

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Returns the response to a request, or None if it has been streamed. Errors become a Status."""
        # The gate also guards gRPC calls, so it gets the request in the form of a gRPC call's context.
        context = WebContext(request)
        call = None
        began = time.monotonic()
        excused_before = EXCUSED_SECONDS.get()
        try:
            call = RestCall(
                request,
                parse_target(request.method, request.target),
                self._body_budget,
                lambda: context.warnings,
            )
            reply = await self._dispatch(call, context)
        except Exception as error:  # noqa: BLE001 - every error must become a response
            reply = self._error_response(request, call, error)
        finally:
            if call is not None:
                call.close()
        if call is not None:
            code = 200 if reply is None else reply.status
            self._record_request(call, code, time.monotonic() - began, EXCUSED_SECONDS.get() - excused_before)
            # The context stores warnings the gRPC way, as trailing metadata.
            if reply is not None and (call.flow_headers or context.trailing_metadata()):
                return reply._replace(headers=(*reply.headers, *call.extra_headers()))
        return reply

    def end_watches(self) -> None:
        """Ends the watches when the master loses contact with the others, because they would miss changes.

        It also ends the streams of non-resource paths, such as the dashboard's live cluster summary.
        """
        for task, call in self._streams.items():
            if call.target.verb == "watch" or not call.target.plural:
                task.cancel(_ENDED_BY_SERVER)

    def stop(self) -> None:
        """Ends all streams and refuses new ones, because they would delay the master's shutdown."""
        self.is_stopping = True
        self._routes.aggregator.stop()
        for task in self._streams:
            task.cancel(_ENDED_BY_SERVER)

    def add_metrics(self, metrics: Metrics) -> None:
        """Adds the metrics of requests, under kube-apiserver's names."""
        self._requests.add_to(metrics)
        metrics.gauge("apiserver_longrunning_requests", "Open REST watches and streams.", len(self._streams))
        if self._gate is not None:
            self._gate.flows.add_metrics(metrics)
            self._gate.sign_in.add_metrics(metrics)
            lifetimes = self._gate.certificate_lifetimes
            metrics.histogram(
                "apiserver_client_certificate_expiration_seconds",
                "Remaining lifetime of the client certificates that expire, once for each connection.",
                lifetimes.bounds, lifetimes.counts, lifetimes.total,
            )  # fmt: skip

    async def _dispatch(self, call: RestCall, context: WebContext) -> HttpResponse | None:
        """Finds the request's handler, and runs it if the caller is authenticated and authorized."""
        target = call.target
        gate = self._gate
        rights: AccessRule = _required_rights
        # The field `anonymous` of --authentication-config, or None. Without it, only public paths are served
        # without credentials.
        anonymous = gate.sign_in.anonymous if gate is not None and gate.keys.is_secure else None
        if target.plural:
            handler, is_stream = self._find_handler(call)
        else:
            non_resource = self._routes.find_non_resource(target.path)
            is_stream = non_resource is not None and non_resource.is_stream
            served_verb = "post" if non_resource is not None and non_resource.is_posted else "get"
            if non_resource is not None and non_resource.checks_rights and target.verb == served_verb:
                # The gate only authenticates the caller, and the handler does the authorization.
                rights = any_user
            if non_resource is None:
                handler = _not_found
            elif target.verb == served_verb:
                handler = non_resource.handler
            else:
                handler = _not_allowed
            is_public = non_resource is not None and non_resource.is_public
            if is_public and anonymous is not None and not anonymous.allows(target.path):
                rights = any_user
            elif is_public:
                # A public path is served without authentication or a deadline. The `timeout` parameter is
                # parsed only to reject a malformed value, as on all other paths.
                call.query.seconds("timeout")
                if gate is not None:
                    # The user is needed only to select the FlowSchema. With invalid credentials, the request
                    # counts as anonymous.
                    user = await context.public_user(gate)
                    _classify(gate, call, user, _right_from_url(target))
                return await handler(call)
        may_be_anonymous = (
            anonymous is not None and anonymous.allows(target.path) and call.request.origin.has_tls
        )
        if may_be_anonymous and not context.has_credentials:
            context.make_anonymous()
        # In an open cluster, the gate does not verify a token that arrives over plain HTTP. Such a request
        # is therefore checked as if it had no credentials. Otherwise a web page could send a made-up token to
        # bypass `check_unauthenticated`, which rejects requests from browsers.
        elif gate is not None and not (
            context.has_credentials and (gate.keys.is_secure or call.request.origin.has_tls)
        ):
            await check_unauthenticated(gate, call.request, context.token)
        refusal = self._contact_problem()
        if not refusal and is_stream and self.is_stopping:
            refusal = "the master is stopping"
        if refusal:
            return _retry_elsewhere(call, refusal)
        aggregator = self._routes.aggregator
        is_served_locally = handler is not _not_found
        service = None
        if target.plural:
            service = await aggregator.find(target.group, target.version, is_served_locally=is_served_locally)
        if service is not None:
            # An APIService delegates this group and version to an extension API server. A master can also
            # serve metrics.k8s.io itself, so for that group `handler` answers if the server is unreachable.
            call.route = aggregator.route(call, service, handler)
            handler = call.route.handlers[ANY_VERB]
            is_stream = call.route.is_stream
        elif not is_served_locally and target.plural and "." in target.group:
            # The group may be a custom one, whose CustomResourceDefinition another master has just
            # established. So wait until this master's cache of definitions is up to date, and look again.
            definitions = self._routes.crd_cache
            await definitions.catch_up()
            handler, is_stream = self._find_handler(call)

        # `run_guarded` calls this once the gate has let the request pass. It passes the context as a second
        # argument, which is not needed here.
        async def run(call: RestCall, _: object = None) -> HttpResponse | None:
            if warning := _DEPRECATED.get((target.group, target.plural)) or _deprecation_warning(call):
                call.warn(warning)
            if is_stream:
                return await self._run_stream(call, handler)
            with self._deadlines.start():
                seconds = call.query.seconds("timeout")
                if seconds <= 0:
                    return await handler(call)
                async with asyncio.timeout(min(seconds, UNARY_SECONDS_MAX)):
                    return await handler(call)

        if gate is None:
            return await run(call)
        classify = partial(_classify, gate, call)
        return await context.run_guarded(
            gate,
            access_rule=rights,
            handler=run,
            argument=call,
            is_stream=is_stream,
            classify=classify,
            url_rule=lambda _: (_requested_right(call),),
        )

    def _find_handler(self, call: RestCall) -> tuple[Handler, bool]:
        """Sets `call.route` for a resource request. Returns its handler, and whether it is a stream."""
        target = call.target
        route = self._routes.find(target.group, target.version, target.plural, target.subresource)
        if route is None or (target.path_suffix.strip("/") and not route.allows_path_suffix):
            return _not_found, False
        if route.namespaced != bool(target.namespace) and (target.namespace or target.name):
            return _not_found, False
        call.route = route
        handler = route.handlers.get(target.verb) or route.handlers.get(ANY_VERB)
        # Only a list and a watch may span all namespaces.
        lacks_namespace = route.namespaced and not target.namespace and target.verb not in ("list", "watch")
        # The path of a create must not name an object, and that of an update or a patch must.
        invalid_verbs = ("create",) if target.name else ("update", "patch")
        is_invalid_for_path = not target.subresource and target.verb in invalid_verbs
        if handler is None or lacks_namespace or is_invalid_for_path:
            return _not_allowed, False
        return handler, route.is_stream or target.verb == "watch"

    async def _run_stream(self, call: RestCall, handler: Handler) -> HttpResponse | None:
        """Runs the handler of a stream, so that `end_watches` and `stop` can end it."""
        task = asyncio.current_task()
        assert task is not None
        self._streams[task] = call
        try:
            return await handler(call)
        except asyncio.CancelledError as error:
            if error.args != (_ENDED_BY_SERVER,):
                raise
            task.uncancel()
            raise Unavailable("the master has ended this stream: try again", retry_after_ms=100) from None
        finally:
            del self._streams[task]
            # A cancelled task keeps its exception, whose traceback has this frame: a reference cycle.
            del task

    def _error_response(
        self, request: HttpRequest, call: RestCall | None, error: Exception
    ) -> HttpResponse | None:
        """Returns the Status response for an error, or None if the response has already begun."""
        is_disconnected = isinstance(error, ConnectionError) and request.has_begun
        converted = None if is_disconnected else _api_error(request, error)
        if converted is not None and not request.has_begun:
            return error_reply(request, converted, call.target.group if call else "")
        # A watch may end at any point, since its client starts another. Any other response is aborted, so
        # that the client does not take it for complete.
        if call is None or call.target.verb != "watch":
            request.abort()
        return None

    def _forget_counts(self, kind: Kind) -> None:
        """Drops the metrics of a custom kind's versions that the API has stopped serving."""
        for version in self._requests.versions_of(kind.group, kind.plural):
            if self._routes.kinds.find(kind.group, version, kind.plural) is None:
                self._requests.forget(kind.group, version, kind.plural)

    def _record_request(self, call: RestCall, code: int, seconds: float, excused_seconds: float) -> None:
        target = call.target
        verb = target.verb
        # A watch may end after its CustomResourceDefinition was deleted. It must not recreate the series that
        # `_forget_counts` has dropped.
        is_gone = (
            hasattr(call, "route") and call.route.is_custom and call.resource.stored not in self._routes.kinds
        )
        # A route for ANY_VERB may accept any method and any path, which must not become labels.
        has_route = (
            hasattr(call, "route") and verb != ANY_VERB and verb in call.route.handlers and not is_gone
        )
        if verb == "patch" and call.request.header("content-type").startswith("application/apply-patch"):
            verb = "apply"
        if target.subresource == "proxy" and not target.group and hasattr(call, "route"):
            # A proxy accepts any method. One name for all of them bounds the number of series.
            verb = "other"
            has_route = True
        self._requests.record(verb, target if has_route else None, code, seconds, excused_seconds)


def _deprecation_warning(call: RestCall) -> str:
    """Returns the deprecation warning of the requested version of a custom kind, or ""."""
    return call.resource.warning if hasattr(call, "route") and call.route.resource else ""


async def check_unauthenticated(gate: Gate, request: HttpRequest, token: str) -> None:
    """Rejects a request without credentials, unless the cluster is open.

    That includes requests from the master's own machine. If those were trusted as the administrator's, anyone
    who can make a local program fetch a URL would have full access (server-side request forgery).

    An open cluster accepts a browser's request only with the token of a dashboard session.
    """
    if gate.keys.is_secure:
        error = Unauthorized(_NO_CREDENTIALS)
        gate.log_refusal(f"{request.method} {request.target:.500}", request.peer(), error)
        raise error
    if is_from_browser(request) and not await BrowserSessions(gate.credential_cache).is_open(token):
        if token_id(token):
            raise Unauthorized("the token is not that of an open session: run `orchestra dashboard`")
        raise Forbidden("an open cluster takes no requests from web browsers: any web page could send them")


def _required_rights(call: RestCall) -> Sequence[Attributes]:
    """Returns the rights that a request needs. They follow from its path, even if nothing exists there."""
    route = getattr(call, "route", None)
    right = _requested_right(call)
    return (right,) if route is None or route.required_rights is None else route.required_rights(call, right)


def _requested_right(call: RestCall) -> Attributes:
    """Returns the right that the request's method, path and field selector name."""
    route = getattr(call, "route", None)
    if route is None or route.resource is None:
        return _right_from_url(call.target)
    return _right_for_stored_objects(call)


def _classify(gate: Gate, call: RestCall, user: User, right: Attributes) -> FlowClass:
    """Finds a request's FlowSchema and priority level, and records the response headers that name them."""
    # A request such as a SelfSubjectAccessReview needs no authorization, so the gate passes a placeholder
    # `right` that has only a `path`. FlowSchemas must still match its resource, so take that from the URL.
    flow_class = gate.flows.classify(user, _right_from_url(call.target) if right.path else right)
    call.flow_headers = flow_class.headers
    return flow_class


def _right_from_url(target: RequestTarget) -> Attributes:
    """Returns the right that the request's verb and URL path name."""
    if not target.plural:
        return Attributes(target.verb, path=target.path)
    return Attributes(
        target.verb, target.group, target.plural, target.namespace, target.name, target.subresource
    )


def _right_for_stored_objects(call: RestCall) -> Attributes:
    """Returns the right for a request about stored objects.

    For a collection, the right is narrowed to the object name or the node that the field selector requires.
    """
    target = call.target
    resource = call.resource
    if target.verb in _COLLECTION_VERBS and not target.name:
        right = selection_attributes(
            target.verb, resource.stored, target.namespace, call.query.text("fieldSelector")
        )
    else:
        right = object_attributes(
            target.verb, resource.stored, target.namespace, target.name, target.subresource
        )
    # A view may be stored under another API group than the one in the URL, as the Events of events.k8s.io are
    # stored as core Events. RBAC rules apply to the group in the URL.
    return right._replace(group=resource.group) if resource.is_view else right


async def _not_found(call: RestCall) -> HttpResponse:
    raise no_such_path()


async def _not_allowed(call: RestCall) -> HttpResponse:
    raise NotSupported("the server does not allow this method on the requested resource")


def _retry_elsewhere(call: RestCall, reason: str) -> HttpResponse:
    """Returns a 503 that closes the connection, so that the client's retry may reach another master."""
    error = Unavailable(f"nothing was done: {reason}", retry_after_ms=1000, not_done=True)
    reply = error_reply(call.request, error)
    return reply._replace(headers=(*reply.headers, CLOSE))


def _api_error(request: HttpRequest, error: Exception) -> ApiError:
    """Converts any exception to the error that the client gets. An unexpected exception is logged."""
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
    """Returns the response with an error as a Status, in the format that the client prefers."""
    status = failure_status(error, group)
    try:
        response_format = formats.negotiate(request.header("accept"))
    except NotAcceptable:
        response_format = formats.ResponseFormat()
    response_format = response_format._replace(
        pretty=request.header("user-agent").startswith(formats.PRETTY_USER_AGENTS)
    )
    headers = [("content-type", response_format.media_type)]
    if seconds := status.details.retryAfterSeconds:
        headers.append(("retry-after", str(seconds)))
    return HttpResponse(
        status.code,
        headers,
        formats.encode_object(response_format, formats.STATUS, status.SerializeToString()),
    )
