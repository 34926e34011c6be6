"""The reviews: requests that ask who a caller is and what a user may do. Nothing of them is stored."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.reviews import caller_rules, reviewed_user
from orchestra.api.rest.calls import Call, Handler, Route
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.writing import is_dry_run
from orchestra.base.errors import BadRequest, Forbidden, Unauthorized, Violation, invalid
from orchestra.pb import authentication, authorization
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import AUTHENTICATED, Attributes, User

_AUDIENCES_MAX: Final = 256


def add_reviews(routes: Routes, gate: Gate) -> None:
    """Adds the resources of authentication.k8s.io and authorization.k8s.io."""
    reviews = _Reviews(gate)
    served: tuple[tuple[Any, str, Handler], ...] = (
        (authentication, "TokenReview", reviews.token),
        (authentication, "SelfSubjectReview", reviews.own_user),
        (authorization, "SubjectAccessReview", reviews.access),
        (authorization, "LocalSubjectAccessReview", reviews.access),
        (authorization, "SelfSubjectAccessReview", reviews.access),
        (authorization, "SelfSubjectRulesReview", reviews.own_rules),
    )
    for module, kind, handler in served:
        routes.add(
            Route(
                f"{module.__name__.rpartition('.')[2]}.k8s.io/v1",
                f"{kind.lower()}s",
                kind,
                partial(getattr, module, kind),
                kind.startswith("Local"),
                {"create": handler},
                rights=_about_itself if kind.startswith("Self") else None,
            )
        )


def _about_itself(call: Call, asked: Attributes) -> Sequence[Attributes]:
    """Every user may ask about itself, as over gRPC. Such questions would crowd the audit log's changes."""
    return () if AUTHENTICATED in CALLER.get().user.groups else (asked,)


async def _question(call: Call) -> Any:
    """Reads a review, without any answer that the client has put into it. Raises: ApiError."""
    is_dry_run(call.query.all("dryRun"), "CreateOptions")
    review = await call.read_object()
    call.place(review)
    review.ClearField("status")
    return review


class _Reviews:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def token(self, call: Call) -> HttpResponse:
        """Says whose a token is. A wrong token is an answer, and no failure."""
        review: authentication.TokenReview = await _question(call)
        spec = review.spec
        status = review.status
        if not spec.token:
            raise BadRequest("token is required for TokenReview in authentication")
        if len(spec.audiences) > _AUDIENCES_MAX:
            raise BadRequest(f"a review names at most {_AUDIENCES_MAX} audiences")
        try:
            identity = await self._gate.review_token(spec.token, spec.audiences)
        except Unauthorized as error:
            status.error = f"[invalid bearer token, {error.message}]"
        else:
            status.authenticated = True
            status.audiences[:] = identity.audiences
            _describe(status.user, identity.user)
        return call.reply(review, 201)

    async def own_user(self, call: Call) -> HttpResponse:
        """Says who the caller is."""
        review: authentication.SelfSubjectReview = await _question(call)
        review.metadata.Clear()
        review.metadata.creationTimestamp.seconds = self._gate.credential_cache.now_seconds()
        _describe(review.status.userInfo, CALLER.get().user)
        return call.reply(review, 201)

    async def access(self, call: Call) -> HttpResponse:
        """Says whether the named user, or the caller, may do something."""
        review = await _question(call)
        kind = call.route.kind
        if wrong := list(_mistakes(review, kind)):
            raise invalid(f"{kind}.{call.target.group}", "", wrong)
        spec = review.spec
        status = review.status
        user = CALLER.get().user if kind.startswith("Self") else reviewed_user(spec.user, spec.groups)
        asked = _attributes(spec)
        try:
            status.allowed = await self._gate.allows(user, asked)
            if status.allowed and (reason := self._gate.authorizer.reason(user, asked)):
                status.reason = reason
        except Forbidden as error:
            status.allowed = False
            status.evaluationError = error.message
        return call.reply(review, 201)

    async def own_rules(self, call: Call) -> HttpResponse:
        """Lists what the caller's roles allow in a namespace."""
        review: authorization.SelfSubjectRulesReview = await _question(call)
        if not review.spec.namespace:
            raise BadRequest("no namespace on request")
        status = review.status
        # What a node may do follows from its pods, and from no rule.
        status.incomplete = bool(CALLER.get().user.node)
        for rule in await caller_rules(self._gate, review.spec.namespace):
            if rule.resources:
                status.resourceRules.add(
                    verbs=rule.verbs,
                    apiGroups=rule.apiGroups,
                    resources=rule.resources,
                    resourceNames=rule.resourceNames,
                )
            if rule.nonResourceURLs:
                status.nonResourceRules.add(verbs=rule.verbs, nonResourceURLs=rule.nonResourceURLs)
        return call.reply(review, 201)


def _describe(info: authentication.UserInfo, user: User) -> None:
    info.username = user.name
    info.groups[:] = user.groups
    if user.uid:
        info.uid = user.uid
    for key, value in user.extra:
        info.extra[key].items.append(value)


def _attributes(
    spec: authorization.SubjectAccessReviewSpec | authorization.SelfSubjectAccessReviewSpec,
) -> Attributes:
    if spec.HasField("nonResourceAttributes"):
        # An empty path would be taken for a resource.
        return Attributes(spec.nonResourceAttributes.verb, path=spec.nonResourceAttributes.path or "/")
    each = spec.resourceAttributes
    nodes = [
        wanted.values[0]
        for wanted in each.fieldSelector.requirements
        if (wanted.key, wanted.operator, len(wanted.values)) == ("spec.nodeName", "In", 1)
    ]
    return Attributes(
        each.verb, each.group, each.resource, each.namespace, each.name, each.subresource, "".join(nodes[:1])
    )


def _mistakes(review: Any, kind: str) -> Iterator[Violation]:
    """Finds what is wrong with an access review, in Kubernetes' words."""
    spec = review.spec
    metadata = review.metadata
    is_local = kind.startswith("Local")
    has_resource = spec.HasField("resourceAttributes")
    has_path = spec.HasField("nonResourceAttributes")

    def wrong(path: str, value: str, why: str) -> Violation:
        return Violation(path, f"Invalid value: {value}: {why}", "FieldValueInvalid")

    if has_resource and has_path:
        yield wrong(
            "spec.nonResourceAttributes", "{…}", "cannot be specified in combination with resourceAttributes"
        )
    if not has_resource and not has_path:
        why = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        yield wrong("spec.resourceAttributes", "null", why)
    if not kind.startswith("Self") and not spec.user and not spec.groups:
        yield wrong("spec.user", '""', "at least one of user or group must be specified")
    for field in filter(spec.resourceAttributes.HasField, ("fieldSelector", "labelSelector")):
        selector = getattr(spec.resourceAttributes, field)
        path = f"spec.resourceAttributes.{field}"
        if selector.rawSelector and selector.requirements:
            why = "may not specified at the same time as requirements"
            yield wrong(f"{path}.rawSelector", f'"{selector.rawSelector:.100}"', why)
        elif not selector.rawSelector and not selector.requirements:
            why = f"Required value: when {path} is specified, requirements or rawSelector is required"
            yield Violation(f"{path}.requirements", why, "FieldValueRequired")
    if metadata.name or metadata.generateName or metadata.labels or metadata.annotations:
        yield wrong("metadata", "{…}", "must be empty" + " except for namespace" * is_local)
    if is_local and has_resource and (named := spec.resourceAttributes.namespace) != metadata.namespace:
        yield wrong("spec.resourceAttributes.namespace", f'"{named:.100}"', "must match metadata.namespace")
    if is_local and has_path:
        yield wrong("spec.nonResourceAttributes", "{…}", "disallowed on this kind of request")
