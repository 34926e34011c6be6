"""Compiles the filters and the backends of a rule of an HTTPRoute or a GRPCRoute.

The result is the *action*: a `routes.Rule` that has everything but the match. An action without a redirect or
backends answers 500, and so does a `routes.Backend` without a Service or a redirect.
"""

from typing import Final

from orchestra.features.ingress.control.gateways.plans.backend_refs import resolve_backend_ref
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GRPC_ROUTE,
    RESOLVED,
    Json,
    ParsedResource,
    PlanInputs,
    UnresolvedReference,
)
from orchestra.features.ingress.control.gateways.plans.rule_settings import (
    UnsupportedRule,
    set_affinity,
    set_retry,
    timeout_ms,
)
from orchestra.features.ingress.control.gateways.plans.tls_policies import BackendSecurity
from orchestra.features.ingress.control.route_table import BACKEND_PROTOCOLS
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.pb import routes_v1_pb2 as routes

# How long browsers may cache the result of a preflight request, if the CORS filter does not say.
_CORS_MAX_AGE_SECONDS: Final = 5


class RouteActions:
    """Compiles the actions of one route, and collects the problems that its status has to report."""

    def __init__(self, route: ParsedResource, inputs: PlanInputs, security: BackendSecurity) -> None:
        self._route = route
        self._inputs = inputs
        self._security = security
        # The route's condition ResolvedRefs. The first UnresolvedReference replaces it with a false one.
        self.resolved = RESOLVED
        # The field path and a description of each detail that the proxy does not honor, in a rule that it
        # serves.
        self.remarks: list[str] = []

    def compile(self, index: int, *, only_prefix_matches: bool) -> routes.Rule:
        """Returns the action of the element of spec.rules with this index. Raises: UnsupportedRule."""
        spec = self._route.spec["rules"][index]
        rule = routes.Rule(timeout_ms=timeout_ms(spec.get("timeouts", {})))
        try:
            self._apply_filters(spec, rule, only_prefix_matches)
        except UnresolvedReference as error:
            self._record_unresolved(error)
            return routes.Rule()
        if rule.HasField("redirect"):
            return rule
        remarks = set_retry(spec, rule.retry) if "retry" in spec else []
        if "sessionPersistence" in spec:
            remarks += set_affinity(self._route, index, rule.balancing.affinity)
        self.remarks += (f"spec.rules[{index}]: {each}" for each in remarks)
        for each in spec.get("backendRefs", ()):
            try:
                backend = self._backend(each)
                self._apply_filters(each, backend, only_prefix_matches)
            except UnresolvedReference as error:
                self._record_unresolved(error)
                # The proxy answers 500 to the share of the requests that goes to this empty backend.
                backend = routes.Backend()
            if backend.HasField("redirect"):
                # The proxy answers these requests itself, so the backend needs no Service.
                backend.ClearField("service")
            if backend.HasField("access") and rule.HasField("access"):
                self._record_unresolved(_unsupported_auth("can be used only once for a request"))
                backend = routes.Backend()
            backend.weight = each.get("weight", 1)
            if backend.weight:
                rule.backends.append(backend)
        return rule

    def _record_unresolved(self, error: UnresolvedReference) -> None:
        if self.resolved.is_true:
            self.resolved = error.condition

    def _backend(self, spec: Json, *, is_for_route_traffic: bool = True) -> routes.Backend:
        """Resolves a backendRef. Raises: UnresolvedReference.

        is_for_route_traffic: whether it gets the route's own requests, which in a GRPCRoute need HTTP/2.
        """
        namespace, name, port = resolve_backend_ref(self._route.ref, spec, self._inputs)
        is_grpc = is_for_route_traffic and self._route.ref.kind == GRPC_ROUTE
        default_protocol = routes.Backend.H2C if is_grpc else routes.Backend.HTTP
        protocol = BACKEND_PROTOCOLS.get(port.appProtocol.lower(), default_protocol)
        backend = routes.Backend(namespace=namespace, service=name, port=port.port, protocol=protocol)
        self._security.apply(backend, port.name)
        return backend

    def _apply_filters(
        self, spec: Json, target: routes.Rule | routes.Backend, only_prefix_matches: bool
    ) -> None:
        """Translates the `filters` in the spec of a rule or of a backendRef, and writes them into `target`.

        Raises: UnsupportedRule, or UnresolvedReference for a filter that cannot be used. Such a filter is not
            simply skipped, because it might do authentication, for example.
        """
        filters = target.filters
        for each in spec.get("filters", ()):
            match each["type"]:
                case "RequestHeaderModifier":
                    _change_headers(each["requestHeaderModifier"], filters.request_headers)
                case "ResponseHeaderModifier":
                    _change_headers(each["responseHeaderModifier"], filters.response_headers)
                case "URLRewrite":
                    filters.host = each["urlRewrite"].get("hostname", "")
                    _change_path(each["urlRewrite"], filters.path, only_prefix_matches)
                case "RequestRedirect":
                    _set_redirect(each["requestRedirect"], target.redirect, only_prefix_matches)
                case "CORS":
                    _set_cors(each["cors"], filters.cors)
                case "RequestMirror":
                    self._add_mirror(each["requestMirror"], filters)
                case "ExternalAuth":
                    self._set_external_auth(each["externalAuth"], target)
                case other:
                    named = each.get("extensionRef", {}).get("kind", other)
                    raise UnresolvedReference(
                        "InvalidKind", f"The filter {named} is not supported, so its requests get 500"
                    )

    def _add_mirror(self, spec: Json, filters: routes.Filters) -> None:
        """Adds a mirror. One whose backend is invalid is left out, and the requests are still served."""
        try:
            backend = self._backend(spec["backendRef"])
        except UnresolvedReference as error:
            self._record_unresolved(error)
            return
        fraction = spec.get("fraction", {"numerator": spec.get("percent", 100)})
        numerator = fraction["numerator"]
        denominator = fraction.get("denominator", 100)
        if numerator:
            mirror = filters.mirrors.add(destination=routes.Destination(backend=backend))
            if numerator < denominator:
                mirror.numerator = numerator
                mirror.denominator = denominator

    def _set_external_auth(self, spec: Json, target: routes.Rule | routes.Backend) -> None:
        """Translates an ExternalAuth filter.

        Raises: UnresolvedReference, also for a setting that is not supported. UnsupportedRule would be unsafe
        here. A route whose rules are all unsupported has no effect, so another route might serve the requests
        without authentication.
        """
        problem = ""
        if spec.get("protocol") != "HTTP":
            problem = "supports only the protocol HTTP"
        elif spec.get("forwardBody", {}).get("maxSize"):
            problem = "cannot forward the request's body"
        elif target.HasField("access"):
            problem = "can be used only once for a request"
        if problem:
            raise _unsupported_auth(problem)
        http = spec.get("http", {})
        backend = self._backend(spec["backendRef"], is_for_route_traffic=False)
        target.access.external.CopyFrom(
            routes.ExternalAuth(
                destination=routes.Destination(backend=backend),
                method="${request_method}",
                path=literal_template(http.get("path", "").rstrip("/")) + "${request_uri}",
                request_headers=["authorization", *http.get("allowedHeaders", ())],
                set_headers=[routes.Header(name="host", value="${http_host}", is_template=True)],
                response_headers=http.get("allowedResponseHeaders") or ["*"],
                forwards_refusal=True,
                requires_200=True,
            )
        )


def _unsupported_auth(problem: str) -> UnresolvedReference:
    return UnresolvedReference(
        "UnsupportedProtocol", f"The filter ExternalAuth {problem}, so its requests get 500"
    )


def _change_headers(spec: Json, changes: routes.HeaderChanges) -> None:
    for name, headers in (("set", changes.set), ("add", changes.add)):
        first: dict[str, Json] = {}
        for each in spec.get(name, ()):
            first.setdefault(each["name"].lower(), each)
        headers.extend(routes.Header(name=each["name"], value=each["value"]) for each in first.values())
    changes.remove.extend(spec.get("remove", ()))


def _change_path(spec: Json, change: routes.PathChange, only_prefix_matches: bool) -> None:
    path = spec.get("path", {})
    if path.get("type") == "ReplaceFullPath":
        change.whole = path["replaceFullPath"] or "/"
    elif path and only_prefix_matches:
        change.prefix = path["replacePrefixMatch"]
    elif path:
        raise UnsupportedRule("ReplacePrefixMatch needs a match of the type PathPrefix")


def _set_redirect(spec: Json, redirect: routes.Redirect, only_prefix_matches: bool) -> None:
    redirect.status = spec.get("statusCode", 302)
    redirect.port = spec.get("port", 0)
    redirect.scheme = spec.get("scheme", "")
    redirect.host = spec.get("hostname", "")
    _change_path(spec, redirect.path, only_prefix_matches)


def _set_cors(spec: Json, cors: routes.Cors) -> None:
    cors.origins.extend(spec.get("allowOrigins", ()))
    cors.methods.extend(spec.get("allowMethods", ()))
    cors.headers.extend(spec.get("allowHeaders", ()))
    cors.exposed_headers.extend(spec.get("exposeHeaders", ()))
    cors.allows_credentials = bool(spec.get("allowCredentials"))
    cors.max_age_seconds = spec.get("maxAge", _CORS_MAX_AGE_SECONDS)
