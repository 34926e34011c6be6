"""Compiles the action of a routing rule, such as forwarding or redirecting, into a HAProxy backend.

A backend's key is a digest of its content, so all rules with the same action share one backend. "Map entries"
are the lines of HAProxy's routes.map, which lead from a request to a backend's key. HAProxy stores the result
of that look-up in the variable txn.to.

The agent holds the requests for a Service that is scaled to zero until a pod is ready. It then "releases"
them: it sends them to HAProxy again.
"""

import base64
import re
from collections.abc import Iterable
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy import paths
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    changeable_header,
    checked_text,
    escape_word,
    header_value,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.exposure import PRIVATE_MARK
from orchestra_agent.features.ingress.haproxy.policies import (
    access,
    balancing,
    client_certificates,
    cors,
    error_pages,
    fast_cgi,
    limits,
    mirrors,
    rewrites,
    tls,
    transport,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.transport import SPELL_REQUESTS, timeout
from orchestra_agent.features.ingress.haproxy.spec import (
    LONGEST_TIMEOUT_MS,
    STREAM_DIRECTIVES,
    BackendSpec,
    error_response_rule,
    section,
)

# How many bytes the header filters of a rule and of its backendRef may add to one request or response.
ADDED_BYTES_MAX: Final = 6144
# By HTTP status, the errors that the proxy itself returns: the matching gRPC status code, and the text.
ERRORS: Final = {
    400: (3, "the request is malformed or too large, or its path is ambiguous"),
    404: (12, "no route matches this host and path"),
    408: (4, "the request has not arrived in time"),
    500: (13, "the route has no valid backend, or the headers are too large for its changes"),
    502: (14, "the backend has closed the connection or sent an invalid response"),
    503: (14, "the backend has no ready endpoint that accepts a connection"),
    504: (4, "the backend has not answered in time"),
}
# The statuses in ERRORS for which a gRPC rule's backend sends a gRPC status instead of an HTTP error page.
GRPC_ERRORS: Final = (502, 503, 504)
# The name of the `backup` server entry through which a backend passes requests to the agent to be held. The
# entry points to a Unix socket of the agent, in a folder that also has this name.
HELD = "held"
# The name of the frontend, and of its socket, to which the agent hands released requests.
RELEASED = "released"
# The same for whole TCP connections.
RELEASED_STREAMS = "released-streams"
# The configuration of a backend for released requests, which pass through HAProxy a second time. Its timeout
# is disabled, because that of the first pass is still running. The `description` line only makes the text
# unique: a rule that disables its timeout would otherwise get the same text, and share this backend.
_RELEASED_DIRECTIVES: Final = section([f"timeout server {LONGEST_TIMEOUT_MS}", "description released"])
# All routes of a Service share that backend, so it spells header names in case one of them needs it.
_RELEASED_HTTP_DIRECTIVES: Final = _RELEASED_DIRECTIVES + section([SPELL_REQUESTS])
_USUAL_PORTS: Final = {"http": 80, "https": 443}
# For the redirects after which a client may change its method to GET: the status after which it may not.
_KEEPING_METHOD: Final = {301: 308, 302: 307}
_HOST: Final = re.compile(r"[-\w.:\[\]]{1,300}", re.ASCII)


def _add_script(builder: BackendBuilder) -> None:
    if builder.rule.HasField("script"):
        from orchestra_agent.features.ingress.haproxy.scripts.rule_scripts import add_script

        add_script(builder)


# Each of these adds the directives of one optional part of a rule.
_POLICIES: Final = (
    tls.add,
    client_certificates.add,
    transport.add,
    limits.add,
    access.add,
    cors.add,
    _add_script,
    rewrites.add,
    mirrors.add,
    balancing.add,
    # This changes the refusals of the policies above, so it has to follow them.
    error_pages.add,
    fast_cgi.add,
)


def _new_builder(rule: routes.Rule, backend: routes.Backend | None, front: routes.Front) -> BackendBuilder:
    """Returns a builder with the directives of the rule's policies. Raises: UnservableRule."""
    builder = BackendBuilder(rule, backend, front)
    for add_policy in _POLICIES:
        add_policy(builder)
    return builder


def forwarding_backend(rule: routes.Rule, backend: routes.Backend, front: routes.Front) -> BackendSpec:
    """Returns the backend that forwards to `backend`, one of a rule's backendRefs. Raises: UnservableRule."""
    if backend.HasField("redirect") or backend.HasField("access"):
        rule = _rule_for_backend(rule, backend)
    if backend.HasField("redirect"):
        return redirect_backend(rule, front)
    if not backend.service:
        return invalid_backend(rule)
    builder = _new_builder(rule, backend, front)
    backend_filters = backend.filters
    rule_filters = rule.filters
    lines = _header_changes(
        builder, "http-request", rule_filters.request_headers, backend_filters.request_headers
    )
    lines += _header_changes(
        builder, "http-after-response", rule_filters.response_headers, backend_filters.response_headers
    )
    if host := backend_filters.host or rule_filters.host:
        lines.append(f"http-request set-header host {_checked_host(host)}")
    lines += paths.path_rewrite_rules(
        backend_filters.path if backend_filters.path.WhichOneof("change") else rule_filters.path, rule.path
    )
    # 0 means the default timeout, and -1 no limit.
    if rule.timeout_ms:
        lines.append(timeout("server", rule.timeout_ms))
    builder.add(Phase.FILTERS, *lines, *_grpc_errors(rule))
    if backend.fallback.service:
        return builder.build()._replace(fallback=forwarding_backend(rule, backend.fallback, front))
    return builder.build()


def _rule_for_backend(rule: routes.Rule, backend: routes.Backend) -> routes.Rule:
    """Returns a copy of a rule that has one backend's own redirect and external authentication."""
    changed = routes.Rule()
    changed.CopyFrom(rule)
    if backend.HasField("access"):
        changed.access.external.CopyFrom(backend.access.external)
    if backend.HasField("redirect"):
        changed.redirect.CopyFrom(backend.redirect)
        changed.filters.response_headers.MergeFrom(backend.filters.response_headers)
    return changed


def released_backend(backend: BackendSpec) -> BackendSpec:
    """Returns the backend for requests that the agent has held. Their rule's filters are already applied."""
    if backend.protocol == routes.Backend.FCGI:
        # A released request has lost the FastCGI parameters of its rule.
        refusal = error_response_rule(503, "the application has just started: try again")
        return BackendSpec(section([f"{refusal} hdr retry-after 0"]), backend.service)
    directives = _RELEASED_HTTP_DIRECTIVES
    if backend.is_stream:
        directives = section([*STREAM_DIRECTIVES]) + _RELEASED_DIRECTIVES
    return BackendSpec(directives, backend.service, backend.protocol, tls_arguments=backend.tls_arguments)


def is_grpc(backend: BackendSpec) -> bool:
    """Whether a backend belongs to a gRPC rule."""
    return "  errorfile 503 grpc-503.http\n" in backend.rules


def invalid_backend(rule: routes.Rule) -> BackendSpec:
    """Returns the backend for a rule without a valid Service: status 500, or UNAVAILABLE for gRPC."""
    # For gRPC, the `errorfile` lines are enough: HAProxy responds with 503 if a backend has no servers.
    return BackendSpec(section(_grpc_errors(rule) or ["http-request deny deny_status 500"]))


def unservable_backend(rule: routes.Rule) -> BackendSpec:
    """Returns the backend for a rule that HAProxy cannot express: status 500, or UNAVAILABLE for gRPC."""
    refusal = error_response_rule(
        500, "the proxy cannot serve the rule for this request: see `orchestra why HOST`"
    )
    return BackendSpec(section(_grpc_errors(rule) or [refusal]))


def redirect_backend(rule: routes.Rule, front: routes.Front) -> BackendSpec:
    """Returns the backend that sends a rule's redirect. Raises: UnservableRule."""
    redirect = rule.redirect
    scheme = redirect.scheme or ("https" if front.tls else "http")
    status = redirect.status or 302
    if scheme not in _USUAL_PORTS or status not in rewrites.REDIRECT_STATUSES:
        raise UnservableRule(
            f"a redirect cannot have the scheme {quote_for_message(scheme)} and the status {status}"
        )
    port = redirect.port or (_USUAL_PORTS[scheme] if redirect.scheme else front.port)
    # X-Forwarded-Host is the same as Host, unless a trusted proxy has reported another name.
    host_header = "x-forwarded-host" if redirect.scheme else "host"
    host = escape_word(f"%[req.fhdr({host_header}),regsub(:[0-9]*$,)]")
    if redirect.host:
        host = _checked_host(redirect.host)
    # The ports for the Location header, each with its HAProxy condition. `moved_ports` maps a configured port
    # to the port on which this node really listens, where they differ. With {80: 8080, 443: 8443}, an HTTPS
    # redirect sends a client that came to 8080 on to 8443, and any other client to 443.
    ports = [(port, "")]
    has_explicit_origin = redirect.host and (redirect.scheme or redirect.port)
    if port in front.moved_ports and not has_explicit_origin:
        ports.insert(
            0, (front.moved_ports[port], if_host_has_port(front.moved_ports.get(front.port, front.port)))
        )
    builder = _new_builder(rule, None, front)
    lines = _header_changes(builder, "http-after-response", rule.filters.response_headers)
    if redirect.location:
        builder.add(Phase.FILTERS, *lines, *rewrites.location_lines(builder))
        return builder.build()
    lines += paths.path_rewrite_rules(redirect.path, rule.path)
    target = escape_word("%[pathq,regsub(/$,)]") if redirect.drops_final_slash else "%[pathq]"
    if not redirect.scheme and not front.tls:
        # A trusted proxy in front of this one may have terminated TLS.
        origin = f"https://{host}" + (f":{redirect.port}" if redirect.port not in (0, 443) else "")
        is_https = "{ var(txn.scheme) -m str https }"
        lines.append(f"http-request redirect code {status} location {origin}{target} if {is_https}")
    for port, condition in ports:
        origin = f"{scheme}://{host}" + ("" if port == _USUAL_PORTS[scheme] else f":{port}")
        if redirect.keeps_method and status in _KEEPING_METHOD:
            lines.append(
                f"http-request redirect code {_KEEPING_METHOD[status]} location {origin}{target}"
                f"{condition or ' if'} !{{ method GET }}"
            )
        lines.append(f"http-request redirect code {status} location {origin}{target}{condition}")
    builder.add(Phase.FILTERS, *lines)
    return builder.build()


def if_host_has_port(port: int) -> str:
    """Returns the condition that the Host header names this port of the node, or "" for ports 80 and 443.

    It is false for a client that came through a load balancer on another port.
    """
    return "" if port in _USUAL_PORTS.values() else f" if {{ req.fhdr(host) -m end :{port} }}"


def fixed_response_backend(rule: routes.Rule, front: routes.Front) -> tuple[BackendSpec, str]:
    """Returns the backend that sends a rule's fixed response (`answer`), and a field for the map entry.

    That field has the response's text in base64, so that a new text needs no new backend. It is "" if the
    backend itself has the text. Raises: UnservableRule.
    """
    status = rule.answer.status or 200
    if not 200 <= status <= 599:
        raise UnservableRule(f"an answer cannot have the status {status}")
    builder = _new_builder(rule, None, front)
    lines = _header_changes(builder, "http-after-response", rule.filters.response_headers)
    text = checked_text(rule.answer.text, "the answer")
    returning = f"http-request return status {status}"
    encoded_text = ""
    if text and text.isprintable():
        returning += (
            f" content-type text/plain lf-string %[var(txn.to),field(2,:),ltrim({PRIVATE_MARK}),b64dec]"
        )
        encoded_text = base64.b64encode(text.encode()).decode()
    elif text:
        # HAProxy would escape the control characters of a text from the map.
        returning += f" content-type text/plain string {escape_word(text)}"
    builder.add(Phase.FILTERS, *lines, returning)
    return builder.build(), encoded_text


def _checked_host(name: str) -> str:
    if not _HOST.fullmatch(name):
        raise UnservableRule(f"{quote_for_message(name)} is no host name")
    return name


def _grpc_errors(rule: routes.Rule) -> list[str]:
    return [f"errorfile {status} grpc-{status}.http" for status in GRPC_ERRORS] if rule.grpc else []


def _header_changes(builder: BackendBuilder, directive: str, *all_changes: routes.HeaderChanges) -> list[str]:
    """Returns the lines that set, add and remove headers. `directive` selects requests or responses."""
    lines = []
    added = 0
    for changes in all_changes:
        for verb, headers in (("set", changes.set), ("add", changes.add)):
            for header in headers:
                escaped_name = changeable_header(header.name)
                value = builder.template(header.value) if header.is_template else header_value(header.value)
                lines.append(f"{directive} {verb}-header {escaped_name} {value}")
                # The size is an estimate, with 8 bytes of overhead for each header.
                added += header.ByteSize() + 8
        lines += (f"{directive} del-header {changeable_header(name)}" for name in changes.remove)
    if added > ADDED_BYTES_MAX:
        raise UnservableRule(f"the headers that a rule adds have more than {ADDED_BYTES_MAX} bytes")
    return lines


NOT_FOUND: Final = BackendSpec(section(["http-request deny deny_status 404"]))
_NGINX_STYLE_RULE: Final = routes.Rule(transport=routes.Transport(spells_headers=True, scheme_headers=True))
# A running HAProxy cannot get new backends, so each configuration has unused ones that new routes can take
# without a reload. This is their minimum number, by `BackendSpec.rules`: for plain forwarding without and
# with the headers of ingress-nginx, for gRPC, and for released requests.
MIN_SPARE_BACKENDS: Final = {
    "": 64,
    forwarding_backend(_NGINX_STYLE_RULE, routes.Backend(service="any"), routes.Front()).rules: 16,
    section(_grpc_errors(routes.Rule(grpc=True))): 8,
    _RELEASED_HTTP_DIRECTIVES: 16,
}


def permanent_backends(fronts: Iterable[routes.Front]) -> list[BackendSpec]:
    """Returns the backends that exist even while unused, so that a new rule can use them without a reload.

    They send 404, 500, redirects to HTTPS, and fixed texts such as the response to an ACME challenge.
    """
    to_https = [
        routes.Rule(redirect=routes.Redirect(status=each, scheme="https")) for each in (301, 302, 308)
    ]
    # A redirect to HTTPS gets a different text on a node that listens on substitute ports, such as 8443.
    moved = [front for front in fronts if front.moved_ports and not front.tls]
    return [
        NOT_FOUND,
        invalid_backend(routes.Rule()),
        fixed_response_backend(routes.Rule(answer=routes.Answer(status=200, text="any")), routes.Front())[0],
        *(redirect_backend(rule, front) for front in (routes.Front(), *moved) for rule in to_https),
    ]
