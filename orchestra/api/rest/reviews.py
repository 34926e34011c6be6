"""The review resources of Kubernetes' REST API, such as TokenReview and SubjectAccessReview.

The answers come from the gate, and nothing is stored.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from types import ModuleType
from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.reviews import caller_rules, reviewed_user
from orchestra.api.rest.calls import Handler, RestCall, RestRoute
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
    served: tuple[tuple[ModuleType, str, Handler], ...] = (
        (authentication, "TokenReview", reviews.token),
        (authentication, "SelfSubjectReview", reviews.self_subject),
        (authorization, "SubjectAccessReview", reviews.access),
        (authorization, "LocalSubjectAccessReview", reviews.access),
        (authorization, "SelfSubjectAccessReview", reviews.access),
        (authorization, "SelfSubjectRulesReview", reviews.self_rules),
    )
    for module, kind, handler in served:
        routes.add(
            RestRoute(
                f"{module.__name__.rpartition('.')[2]}.k8s.io/v1",
                f"{kind.lower()}s",
                kind,
                partial(getattr, module, kind),
                namespaced=kind.startswith("Local"),
                handlers={"create": handler},
                # With None, the caller needs the usual permission to create the resource.
                required_rights=_self_review_rights if kind.startswith("Self") else None,
            )
        )


def _self_review_rights(call: RestCall, attributes: Attributes) -> Sequence[Attributes]:
    """Returns the permissions that a Self* review needs: none for an authenticated user.

    An anonymous caller needs `attributes`, the permission to create the review.
    """
    return () if AUTHENTICATED in CALLER.get().user.groups else (attributes,)


async def _read_review(call: RestCall) -> Any:
    """Decodes the body as the route's kind of review, and drops any status in it. Raises: ApiError."""
    # This only validates the parameter dryRun: a review changes nothing anyway.
    is_dry_run(call.query.all("dryRun"), options_kind="CreateOptions")
    review = await call.read_object()
    call.apply_url_to(review)
    review.ClearField("status")
    return review


class _Reviews:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def token(self, call: RestCall) -> HttpResponse:
        """Answers a TokenReview. An invalid token is reported in the status, not as an error."""
        review: authentication.TokenReview = await _read_review(call)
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
            _fill_user_info(status.user, identity.user)
        return call.object_response(review, 201)

    async def self_subject(self, call: RestCall) -> HttpResponse:
        """Answers a SelfSubjectReview with the caller's identity."""
        review: authentication.SelfSubjectReview = await _read_review(call)
        review.metadata.Clear()
        # The credential cache serves only as a clock here.
        review.metadata.creationTimestamp.seconds = self._gate.credential_cache.now_seconds()
        _fill_user_info(review.status.userInfo, CALLER.get().user)
        return call.object_response(review, 201)

    async def access(self, call: RestCall) -> HttpResponse:
        """Answers an access review: whether the named user, or the caller, may perform an action."""
        review = await _read_review(call)
        kind = call.route.kind
        if violations := list(_access_review_violations(review, kind)):
            api_group = call.target.group  # From the request's URL.
            raise invalid(f"{kind}.{api_group}", name="", violations=violations)
        spec = review.spec
        status = review.status
        # The reviewed user has exactly the groups in `spec.groups`. Not even system:authenticated is added.
        user = CALLER.get().user if kind.startswith("Self") else reviewed_user(spec.user, spec.groups)
        attributes = _attributes(spec)
        try:
            status.allowed = await self._gate.allows(user, attributes)
            if status.allowed:
                reason = self._gate.authorizer.reason(user, attributes)
                if reason:
                    status.reason = reason
        except Forbidden as error:
            # To bound the time of a decision, the authorizer gives up on a user with too many RBAC rules.
            status.allowed = False
            status.evaluationError = error.message
        return call.object_response(review, 201)

    async def self_rules(self, call: RestCall) -> HttpResponse:
        """Answers a SelfSubjectRulesReview with what the caller's roles allow in a namespace."""
        review: authorization.SelfSubjectRulesReview = await _read_review(call)
        if not review.spec.namespace:
            raise BadRequest("no namespace on request")
        status = review.status
        # A node's permissions follow from the pods that run on it, so RBAC rules cannot list them.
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
        return call.object_response(review, 201)


def _fill_user_info(info: authentication.UserInfo, user: User) -> None:
    info.username = user.name
    info.groups[:] = user.groups
    if user.uid:
        info.uid = user.uid
    for key, value in user.extra:
        info.extra[key].items.append(value)


def _attributes(
    spec: authorization.SubjectAccessReviewSpec | authorization.SelfSubjectAccessReviewSpec,
) -> Attributes:
    """Converts the spec of an access review to the authorizer's description of an action."""
    if spec.HasField("nonResourceAttributes"):
        # Attributes with an empty path would describe a resource request.
        return Attributes(spec.nonResourceAttributes.verb, path=spec.nonResourceAttributes.path or "/")
    action = spec.resourceAttributes
    # A node may list only the pods that run on it. So the authorizer needs to know if the field selector
    # restricts the request to one spec.nodeName.
    nodes = [
        requirement.values[0]
        for requirement in action.fieldSelector.requirements
        if requirement.key == "spec.nodeName"
        and requirement.operator == "In"
        and len(requirement.values) == 1
    ]
    node = nodes[0] if nodes else ""
    return Attributes(
        action.verb, action.group, action.resource, action.namespace, action.name, action.subresource, node
    )


def _access_review_violations(review: Any, kind: str) -> Iterator[Violation]:
    """Validates an access review of any of the three kinds, with Kubernetes' messages."""
    spec = review.spec
    metadata = review.metadata
    is_local = kind.startswith("Local")
    has_resource = spec.HasField("resourceAttributes")
    has_path = spec.HasField("nonResourceAttributes")

    def invalid_value(path: str, value: str, why: str) -> Violation:
        return Violation(path, f"Invalid value: {value}: {why}", "FieldValueInvalid")

    if has_resource and has_path:
        yield invalid_value(
            "spec.nonResourceAttributes", "{…}", "cannot be specified in combination with resourceAttributes"
        )
    if not has_resource and not has_path:
        why = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        yield invalid_value("spec.resourceAttributes", "null", why)
    if not kind.startswith("Self") and not spec.user and not spec.groups:
        yield invalid_value("spec.user", '""', "at least one of user or group must be specified")
    for field in filter(spec.resourceAttributes.HasField, ("fieldSelector", "labelSelector")):
        selector = getattr(spec.resourceAttributes, field)
        path = f"spec.resourceAttributes.{field}"
        if selector.rawSelector and selector.requirements:
            why = "may not specified at the same time as requirements"
            yield invalid_value(f"{path}.rawSelector", f'"{selector.rawSelector:.100}"', why)
        elif not selector.rawSelector and not selector.requirements:
            why = f"Required value: when {path} is specified, requirements or rawSelector is required"
            yield Violation(f"{path}.requirements", why, "FieldValueRequired")
    if metadata.name or metadata.generateName or metadata.labels or metadata.annotations:
        yield invalid_value(
            "metadata", "{…}", "must be empty except for namespace" if is_local else "must be empty"
        )
    namespace = spec.resourceAttributes.namespace
    if is_local and has_resource and namespace != metadata.namespace:
        yield invalid_value(
            "spec.resourceAttributes.namespace", f'"{namespace:.100}"', "must match metadata.namespace"
        )
    if is_local and has_path:
        yield invalid_value("spec.nonResourceAttributes", "{…}", "disallowed on this kind of request")
