"""Applies access control to each gRPC call and each HTTP request of a master.

`PortGuard` wraps the methods of a gRPC server, and `web_context.py` presents an HTTP request as a call. Both
use `run_guarded`, which authenticates the caller, applies per-user rate limits and API Priority and Fairness,
authorizes the request, runs the handler and writes the audit record.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, cast

from orchestra.aio.rpc.contract import Aborted, Context, LocalAccess, Method, Tls
from orchestra.aio.rpc.metadata import WARNING
from orchestra.aio.rpc.status import abort, code_of
from orchestra.aio.rpc.web import CannotUpgrade
from orchestra.base.errors import ApiError, TooManyRequests, Unauthorized, UsageError
from orchestra.base.log import get_logger
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.authn.impersonation import Impersonation
from orchestra.security.access.calls import (
    CALLER,
    CALLER_ADDRESS,
    AbortCall,
    AccessRule,
    Caller,
    Denied,
    any_user,
    no_credentials,
)
from orchestra.security.access.filters.gate import AuthenticatedCaller, Gate
from orchestra.security.auth.flows.flow_schemas import FlowClass
from orchestra.security.auth.model import (
    AUTHENTICATED,
    EVERYTHING,
    UNAUTHENTICATED,
    Attributes,
    User,
    denial_message,
)
from orchestra.security.auth.node_authorizer import CONNECT_AGENT
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("access")

# The rules for the services that every RpcServer adds, by the prefix of the method's path.
_BUILT_IN_RULES: Final = {"/grpc.health.": no_credentials, "/grpc.reflection.": any_user}
# A stream's handler may `require` further rights while it runs. They are all remembered for `recheck`, so
# their number is limited.
_RIGHTS_MAX: Final = 16384
# How long a watch outlasts its OpenID Connect token. kube-apiserver ends a watch after an hour by default.
_WATCH_GRACE_SECONDS: Final = 3600
_WARNING_CHARS_MAX: Final = 4096
# Limits on the annotations of one audit record.
_ANNOTATIONS_MAX: Final = 256
_ANNOTATION_CHARS_MAX: Final = 32 << 10

# Returns a request's FlowSchema and priority level, given its user and the first right that it needs.
Classify = Callable[[User, Attributes], FlowClass]


class PortGuard:
    """Authenticates and authorizes the callers of a gRPC server, and supplies its TLS settings.

    `rules` has the access rule of each method by its path, except for health checks and reflection.
    """

    def __init__(self, gate: Gate, rules: Mapping[str, AccessRule], refuse: AbortCall = abort) -> None:
        self._gate = gate
        self._rules = rules
        self._refuse = refuse
        # The functions that `on_renewal` has subscribed to the master's keys.
        self._listeners: list[Callable[[], None]] = []

    @property
    def tls(self) -> Tls | None:
        """The master's current TLS settings, or None if it serves only plain text."""
        return self._gate.keys.server_tls

    @property
    def is_open(self) -> bool:
        return self._gate.keys.trust.stage == pb.OPEN

    @property
    def local_access(self) -> LocalAccess | None:
        return self._gate.local_access

    def on_renewal(self, renew: Callable[[Tls], None]) -> None:
        """Calls `renew` whenever the master's TLS settings change.

        If `renew` fails, this sets `keys.stage_max`, the highest stage that this master reports, to OPEN.
        `orchestra cluster secure` then cannot advance the cluster.
        """
        keys = self._gate.keys
        current = self.tls

        def changed() -> None:
            nonlocal current
            if keys.server_tls is current:
                return
            current = keys.server_tls
            if current is not None:
                try:
                    renew(current)
                except UsageError as error:
                    log.warning("this master holds up `orchestra cluster secure`", why=error)
                    keys.stage_max = pb.OPEN

        keys.subscribe(changed)
        self._listeners.append(changed)

    def close(self) -> None:
        """Ends the calls of `on_renewal`, for a server that stops while the master keeps running."""
        while self._listeners:
            self._gate.keys.unsubscribe(self._listeners.pop())

    def protect(self, method: Method) -> Method:
        """Wraps a method so that its calls pass the Gate first. Raises: KeyError if it has no rule."""
        gate = self._gate
        path = method.path
        inner = method.handler
        access_rule = (
            next((rule for start, rule in _BUILT_IN_RULES.items() if path.startswith(start)), None)
            or self._rules[path]
        )
        if access_rule is no_credentials:
            return replace(method, handler=partial(_run_unauthenticated, method))
        is_stream = method.streams_requests or method.streams_responses
        classify = gate.flows.classify
        guarded_handler = partial(
            run_guarded, gate, self._refuse, path, access_rule, classify, inner, is_stream
        )
        return replace(method, handler=guarded_handler)


async def run_guarded(
    gate: Gate,
    refuse: AbortCall,
    path: str,
    access_rule: AccessRule,
    classify: Classify | None,
    handler: Callable[[Any, Context], Awaitable[Any]],
    is_stream: bool,
    request: Any,
    context: Context,
    url_rule: AccessRule | None = None,
) -> Any:
    """Runs `handler` if the call passes all checks, and otherwise ends the call with `refuse`.

    `path` names the call in the audit log. A stream lasts only as long as its caller keeps its rights.
    Flow control does not apply if `classify` is None, or to a stream other than a watch.

    A constrained impersonation must cover the right that `url_rule` finds in a REST request, as in
    Kubernetes. Without `url_rule`, or if `access_rule` leaves the checks to the handler, it must cover all
    rights that the call uses.
    """
    call = None
    code = "CANCELLED"
    try:
        caller = gate.cached_caller(context) or await gate.identify(context)
        call = _GuardedCall(gate, caller, context, path, is_stream)
        CALLER.set(call)
        if caller.is_exempt:
            for attributes in access_rule(request):
                call.audit_allowed(attributes)
            # Flow control gives a client more of the event loop's time while no other client is active.
            # `note_exempt` makes this call, which bypasses flow control, count as another active client.
            gate.flows.pacing.note_exempt(time.monotonic())
            if classify is not None:
                # Called for a side effect: in the REST API, it sets the response headers that name the
                # FlowSchema and the priority level.
                classify(caller.user, EVERYTHING)
            response = await (call.stream(handler, request) if is_stream else handler(request, context))
        else:
            response = await call.admit(access_rule, url_rule, classify, handler, request)
        code = "OK"
        return response
    except Aborted as ended:
        code = ended.args[0].name
        raise
    except ApiError as error:
        code = code_of(error).name
        if isinstance(error, Unauthorized):
            gate.log_refusal(path, context.peer(), error)
        elif isinstance(error, TooManyRequests) and call is not None and not call.is_served:
            # Keeps a client that retries immediately from occupying the event loop with rejections.
            await gate.delay_rejection(call.actor)
        await refuse(context, error)
    except Exception as error:
        code = _audited_code(error)
        raise
    finally:
        if call is not None and call.audited is not None:
            call.record(call.audited, code)


def _audited_code(error: Exception) -> str:
    """Returns the name of the gRPC status code to audit for an exception that is not an ApiError."""
    if isinstance(error, StoreUnavailable):
        return "UNAVAILABLE"
    if isinstance(error, TimeoutError):
        return "DEADLINE_EXCEEDED"
    if isinstance(error, (CannotUpgrade, RecursionError)):
        return "INVALID_ARGUMENT"
    # A ConnectionError means that the client has gone.
    return "CANCELLED" if isinstance(error, ConnectionError) else "INTERNAL"


async def _run_unauthenticated(method: Method, request: Any, context: Context) -> Any:
    CALLER_ADDRESS.set(context.peer())
    return await method.handler(request, context)


class _GuardedCall(Caller):
    """The access control state of one call. The handler sees it as `CALLER`."""

    __slots__ = (
        "_actor_rights", "_audit_fields", "_caller", "_constraint", "_context", "_ended_by", "_gate",
        "_is_constrained", "_is_watch", "_path", "_stream_rights", "_user", "_verb", "audited", "is_served",
    )  # fmt: skip

    def __init__(
        self, gate: Gate, caller: AuthenticatedCaller, context: Context, path: str, is_stream: bool
    ) -> None:
        self._gate = gate
        self._caller = caller
        self._context = context
        self._path = path
        self._user = caller.user
        # The rights with which the actor impersonates, and which it must keep during a stream.
        self._actor_rights: tuple[Attributes, ...] = ()
        self._is_constrained = False
        # Set if a constrained impersonation must also cover each right that the handler uses.
        self._constraint: Impersonation | None = None
        # The rights that a stream has used, and that its caller must keep. None for a unary call.
        self._stream_rights: set[Attributes] | None = set() if is_stream else None
        # Whether the stream has required a right with the verb "watch".
        self._is_watch = False
        # The error of a failed recheck, with which the stream ends.
        self._ended_by: ApiError | None = None
        # The fields that the handler has added to the audit record.
        self._audit_fields: dict[str, Any] = {}
        # The verb of the first right that the request needs, or "" if it needs none.
        self._verb = ""
        # The right that the audit record names when a unary call ends. With None, no record is written then.
        self.audited: Attributes | None = None
        # Whether the call has got past the per-user rate limit and flow control. If not, a TooManyRequests
        # error comes from one of those two, and `run_guarded` may delay the response.
        self.is_served = caller.is_exempt

    @property
    def user(self) -> User:
        return self._user

    @property
    def actor(self) -> User:
        return self._caller.identity.user

    @property
    def is_constrained(self) -> bool:
        return self._is_constrained

    @property
    def credential(self) -> str:
        return "" if self._caller.impersonations else self._caller.identity.credential

    @property
    def id_token_expiry(self) -> int:
        identity = self._caller.identity
        return identity.expires_seconds if identity.issuer and not self._caller.impersonations else 0

    @property
    def verb(self) -> str:
        return self._verb

    async def admit(
        self,
        access_rule: AccessRule,
        url_rule: AccessRule | None,
        classify: Classify | None,
        handler: Callable[[Any, Context], Awaitable[Any]],
        request: Any,
    ) -> Any:
        """Checks the caller's limits and its impersonation, and serves the request under flow control.

        Raises: ApiError.
        """
        self._gate.count_request(self._caller)
        allowed = None
        if self._caller.impersonations:
            # A method that needs no right still acts as the user, so a constraint must name its path.
            requested = (url_rule or access_rule)(request) or (Attributes("post", path=self._path),)
            allowed = await self._impersonate(requested)
            self._is_constrained = bool(allowed.mode) and not self.actor.is_superuser
        rights = access_rule(request)
        if self._is_constrained and (url_rule is None or not rights):
            self._constraint = allowed
        attributes = rights[0] if rights else Attributes("post", path=self._path)
        serve = partial(self._serve, rights, handler, request)
        if classify is None or (self._stream_rights is not None and attributes.verb != "watch"):
            return await serve()
        return await self._gate.flows.run(classify(self.user, attributes), self.user, attributes, serve)

    async def _serve(
        self, rights: Sequence[Attributes], handler: Callable[[Any, Context], Awaitable[Any]], request: Any
    ) -> Any:
        """Checks each right that the request needs, and runs its handler."""
        self.is_served = True
        self._verb = rights[0].verb if rights else ""
        if not rights and AUTHENTICATED not in self.user.groups:
            # Only a join token gives a user that is neither in system:authenticated nor in
            # system:unauthenticated.
            if UNAUTHENTICATED in self.user.groups:
                raise Denied(f'forbidden: User "{self.user.name}" is not authenticated')
            raise Denied("a join token lets a machine join, and nothing else")
        for attributes in rights:
            await self.require(attributes)
        return await (
            handler(request, self._context) if self._stream_rights is None else self.stream(handler, request)
        )

    async def _impersonate(self, requested: Sequence[Attributes]) -> Impersonation:
        """Makes the call act as the impersonated user. Raises: Denied."""
        gate = self._gate
        chosen = await gate.allowed_impersonation(self._caller, requested)
        if chosen is None:
            # Report what a constraint lacks if the actor has one, and otherwise the lack of `impersonate`.
            chosen = await gate.allowed_impersonation(self._caller, requested=())
        if chosen is None:
            chosen = next(each for each in self._caller.impersonations if not each.mode)
        self._actor_rights = (*chosen.rights, *chosen.rights_for(requested))
        await self._check_actor(self._actor_rights)
        self._user = chosen.user
        if chosen.mode:
            constraint = f"impersonate:{chosen.mode}"
            self.add_audit_field("authenticationMetadata", {"impersonationConstraint": constraint})
        return chosen

    async def _check_actor(self, rights: Sequence[Attributes]) -> None:
        for right in rights:
            await self._check(self.actor, right)

    async def _check_user(self, user: User, attributes: Attributes) -> None:
        if self._constraint is not None:
            await self._check_actor(self._constraint.rights_for((attributes,)))
        await self._check(user, attributes)

    async def _check(self, user: User, attributes: Attributes) -> None:
        if not await self._gate.allows(user, attributes):
            # Audit the denial instead of the call. `gate.denials` is a per-user rate limiter. Above its rate
            # it raises, which skips the record, so that a flood of denials cannot crowd out other records.
            self.audited = None
            with contextlib.suppress(TooManyRequests):
                self._gate.denials.count_request(User(self._caller.identity.user.name), time.monotonic())
                self.record(attributes, "PERMISSION_DENIED")
            raise Denied(denial_message(user, attributes), kind=attributes.resource, name=attributes.name)

    async def may(self, attributes: Attributes) -> bool:
        if self._constraint is not None:
            for right in self._constraint.rights_for((attributes,)):
                if not await self._gate.allows(self.actor, right):
                    return False
        return await self._gate.allows(self.user, attributes)

    async def require(self, attributes: Attributes) -> None:
        if self._stream_rights is not None:
            # A client could open a stream while its token is valid, and send the request much later.
            self._gate.check_id_token(self._caller)
            self._is_watch |= attributes.verb == "watch"
        await self._check_user(self.user, attributes)
        if self._stream_rights is not None and not self.user.is_superuser:
            if len(self._stream_rights) >= _RIGHTS_MAX:
                raise TooManyRequests(
                    f"this stream has made {_RIGHTS_MAX} different requests: open a new one"
                )
            self._stream_rights.add(attributes)
        self.audit_allowed(attributes)

    def audit_allowed(self, attributes: Attributes) -> None:
        """Audits an allowed request: a unary call at its end, and a stream now, as it may last for months."""
        if not self._gate.audit.wants(attributes):
            return
        if self._stream_rights is not None:
            # The status code is empty because the stream has not ended yet.
            self.record(attributes, code="")
        elif self.audited is None:
            self.audited = attributes

    def record(self, attributes: Attributes, code: str) -> None:
        caller = self._caller
        self._gate.audit.record(
            self._path, caller.source, caller.identity.user, self._user, attributes, code, self._audit_fields
        )

    async def stream(self, handler: Callable[[Any, Context], Awaitable[Any]], request: Any) -> Any:
        """Serves a stream. The Gate cancels it if the caller loses a right. Raises: ApiError."""
        gate = self._gate
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        release = self.count_stream()
        # If the epoch has changed since the caller was authenticated, the Gate checks the stream again.
        gate.track_stream(task, self, self._caller.epoch)
        try:
            return await handler(request, self._context)
        except asyncio.CancelledError:
            if self._ended_by is None:
                raise
            task.uncancel()
            raise self._ended_by from None
        finally:
            del gate.streams[task]
            release()
            # Both keep an exception whose traceback has this frame, which would be a reference cycle.
            del task
            self._ended_by = None

    @property
    def depends_on_objects(self) -> bool:
        """Whether a change to a role or a pod, or the passing of time, can end this stream.

        A role may have granted one of its rights. Its token may be bound to a pod, and may expire.
        """
        # None of that can end an agent's session. It needs only the right CONNECT_AGENT, which every node has
        # without a role. The agent may call directly, or through another master, which is a superuser and
        # impersonates the node.
        is_agent_connection = (
            self.user.node
            and (not self._caller.impersonations or self.actor.is_superuser)
            and all(each.verb == CONNECT_AGENT.verb for each in self._stream_rights or ())
        )
        return not (self._caller.is_exempt or is_agent_connection)

    async def recheck(self) -> bool:
        """Authenticates and authorizes the stream's caller again, and returns whether it still passes."""
        try:
            if self._is_watch:
                self._gate.check_id_token(self._caller, _WATCH_GRACE_SECONDS)
            caller = await self._gate.identify_again(self._caller, self._context)
            await self._check_actor(self._actor_rights)
            user = self._user if caller.impersonations else caller.user
            for attributes in tuple(self._stream_rights or ()):
                await self._check_user(user, attributes)
        except ApiError as error:
            self._ended_by = error
        return self._ended_by is None

    def count_stream(self) -> Callable[[], None]:
        if self._caller.is_exempt:
            return lambda: None
        usage = self._gate.usage
        user = self._caller.identity.user
        if user.node and self.depends_on_objects:
            # The agent opens a stream for each `kubectl logs` or `kubectl exec`, so `usage` gives a node a
            # higher limit. Here the stream needs other rights than CONNECT_AGENT, as a watch does. It is
            # counted under a made-up user name, which gets the ordinary limit.
            user = User(f"{user.name} (watches)")
        usage.open_stream(user)
        return lambda: usage.close_stream(user)

    def seconds_left(self) -> float | None:
        return self._context.time_remaining()

    def warn(self, text: str) -> None:
        warning = (WARNING, text[:_WARNING_CHARS_MAX].encode())
        before = self._context.trailing_metadata()
        if warning not in before:
            self._context.set_trailing_metadata((*before, warning))

    def add_audit_field(self, key: str, value: Any) -> None:
        self._audit_fields[key] = value

    def add_audit_annotation(self, key: str, value: str) -> None:
        annotations = self._audit_fields.setdefault("annotations", {})
        if key in annotations or len(annotations) < _ANNOTATIONS_MAX:
            annotations[key] = value[:_ANNOTATION_CHARS_MAX]

    def set_audited_name(self, name: str) -> None:
        if self.audited is not None:
            self.audited = self.audited._replace(name=name)
