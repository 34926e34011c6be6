"""What a rule does with a request, as HAProxy's backends. Pure.

A backend's name is a digest of its contents, so that all rules which do the same share one.
"""

import base64
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy import paths
from orchestra_agent.network.ingress.haproxy.desired import ServicePort
from orchestra_agent.network.ingress.haproxy.escaping import (
    Unservable,
    bounded,
    digest,
    header_value,
    shown,
    token,
    word,
)

# What the header changes of a rule and its backend may add to one message.
ADDED_BYTES_MAX: Final = 6144
LONGEST_TIMEOUT_MS: Final = 2**31 - 1
# For each of the proxy's own errors: gRPC's status, and the text.
ERRORS: Final = {
    400: (3, "the request is malformed or too large, or its path is ambiguous"),
    404: (12, "no route matches this host and path"),
    408: (4, "the request has not arrived in time"),
    500: (13, "the route has no valid backend, or the headers are too large for its changes"),
    502: (14, "the backend has closed the connection or sent an invalid response"),
    503: (14, "the backend has no ready endpoint that accepts a connection"),
    504: (4, "the backend has not answered in time"),
}
GRPC_ERRORS: Final = (502, 503, 504)
# The folder of the agent's sockets for requests that it holds, and the frontend to which it hands them back.
HELD = "held"
RELEASED = "released"
# A released request has the time-out of the backend that it has passed before. The description keeps the two
# backends apart.
_RELEASED_RULES: Final = f"  timeout server {LONGEST_TIMEOUT_MS}\n  description released\n"
_USUAL_PORTS: Final = {"http": 80, "https": 443}
_HOST: Final = re.compile(r"[-\w.:\[\]]{1,300}", re.ASCII)


class Backend(NamedTuple):
    """A backend of HAProxy, without its servers."""

    # The lines of its section.
    rules: str = ""
    service: ServicePort | None = None
    protocol: int = routes.Backend.HTTP

    @property
    def key(self) -> str:
        """Its name in maps. Frontends know a backend by the first letter."""
        return "b" + digest(*self)


def section(lines: list[str]) -> str:
    """Lines as the body of a section."""
    return "".join(f"  {line}\n" for line in lines)


def forwarding(rule: routes.Rule, backend: routes.Backend) -> Backend:
    """The backend for one of a rule's references. Raises: Unservable."""
    if not backend.service:
        return invalid(rule)
    inner = backend.filters
    outer = rule.filters
    lines = _header_changes("http-request", outer.request_headers, inner.request_headers)
    lines += _header_changes("http-after-response", outer.response_headers, inner.response_headers)
    if host := inner.host or outer.host:
        lines.append(f"http-request set-header host {_host(host)}")
    lines += paths.changing(inner.path if inner.path.WhichOneof("change") else outer.path, rule.path)
    if rule.timeout_ms:
        is_limited = 0 < rule.timeout_ms < LONGEST_TIMEOUT_MS
        lines.append(f"timeout server {rule.timeout_ms if is_limited else LONGEST_TIMEOUT_MS}")
    service = backend.namespace, backend.service, backend.port
    return Backend(section(lines + _grpc_errors(rule)), service, backend.protocol)


def released(service: ServicePort, protocol: int) -> Backend:
    """The backend for requests that the agent has held. Their rules have been applied."""
    return Backend(_RELEASED_RULES, service, protocol)


def is_grpc(backend: Backend) -> bool:
    """Whether a backend is that of a rule for gRPC."""
    return "  errorfile 503 grpc-503.http\n" in backend.rules


def invalid(rule: routes.Rule) -> Backend:
    """The backend for requests that a rule has no valid reference for. Calls of gRPC get UNAVAILABLE."""
    return Backend(section(_grpc_errors(rule) or ["http-request deny deny_status 500"]))


def unservable(rule: routes.Rule) -> Backend:
    """The backend for the requests of a rule that the proxy cannot serve. Calls of gRPC get UNAVAILABLE."""
    refusal = refusing(500, "the proxy cannot serve the rule for this request: see `orchestra why HOST`")
    return Backend(section(_grpc_errors(rule) or [refusal]))


def redirecting(rule: routes.Rule, front: routes.Front) -> Backend:
    """The backend of a redirect. Raises: Unservable."""
    redirect = rule.redirect
    scheme = redirect.scheme or ("https" if front.tls else "http")
    status = redirect.status or 302
    if scheme not in _USUAL_PORTS or status not in (301, 302, 303, 307, 308):
        raise Unservable(f"a redirect cannot have the scheme {shown(scheme)} and the status {status}")
    port = redirect.port or (_USUAL_PORTS[scheme] if redirect.scheme else front.port)
    host = _host(redirect.host) if redirect.host else word("%[req.fhdr(host),regsub(:[0-9]*$,)]")
    ports = [(port, "")]
    if port in front.moved_ports and not (redirect.host and (redirect.scheme or redirect.port)):
        ports.insert(
            0, (front.moved_ports[port], if_called_at(front.moved_ports.get(front.port, front.port)))
        )
    lines = _header_changes("http-after-response", rule.filters.response_headers)
    lines += paths.changing(redirect.path, rule.path)
    for port, condition in ports:
        origin = f"{scheme}://{host}" + ("" if port == _USUAL_PORTS[scheme] else f":{port}")
        lines.append(f"http-request redirect code {status} location {origin}%[pathq]{condition}")
    return Backend(section(lines))


def if_called_at(port: int) -> str:
    """The condition that a client has named a port of the node, and has not come by a load balancer's."""
    return "" if port in _USUAL_PORTS.values() else f" if {{ req.fhdr(host) -m end :{port} }}"


def answering(rule: routes.Rule) -> tuple[Backend, str]:
    """The backend of an answer, and its text as that follows the backend's key. Raises: Unservable."""
    status = rule.answer.status or 200
    if not 200 <= status <= 599:
        raise Unservable(f"an answer cannot have the status {status}")
    lines = _header_changes("http-after-response", rule.filters.response_headers)
    text = bounded(rule.answer.text, "the answer")
    returning = f"http-request return status {status}"
    suffix = ""
    if text and text.isprintable():
        returning += " content-type text/plain lf-string %[var(txn.to),field(2,:),b64dec]"
        suffix = ":" + base64.b64encode(text.encode()).decode()
    elif text:
        # HAProxy would escape the control characters of a text from the map.
        returning += f" content-type text/plain string {word(text)}"
    return Backend(section([*lines, returning])), suffix


def refusing(status: int, why: str) -> str:
    """A rule that answers with an error for which HAProxy has no page. Its condition may follow."""
    page = word(f"{status}: {why}\n")
    return f"http-request return status {status} content-type text/plain string {page}"


def _host(name: str) -> str:
    if not _HOST.fullmatch(name):
        raise Unservable(f"{shown(name)} is no host name")
    return name


def _grpc_errors(rule: routes.Rule) -> list[str]:
    return [f"errorfile {status} grpc-{status}.http" for status in GRPC_ERRORS] if rule.grpc else []


def _header_changes(side: str, *all_changes: routes.HeaderChanges) -> list[str]:
    lines = []
    added = 0
    for changes in all_changes:
        for verb, headers in (("set", changes.set), ("add", changes.add)):
            for header in headers:
                lines.append(f"{side} {verb}-header {_changeable(header.name)} {header_value(header.value)}")
                added += header.ByteSize() + 8
        lines += (f"{side} del-header {_changeable(name)}" for name in changes.remove)
    if added > ADDED_BYTES_MAX:
        raise Unservable(f"the headers that a rule adds have more than {ADDED_BYTES_MAX} bytes")
    return lines


def _changeable(name: str) -> str:
    # Clients share connections to backends, so all must agree on where a message ends.
    if token(name, "the header name").lower() in ("content-length", "transfer-encoding"):
        raise Unservable(f"the header {name} cannot be changed")
    return word(name)


NOT_FOUND: Final = Backend(section(["http-request deny deny_status 404"]))
# The least number of spare backends with these rules.
SPARES: Final = {"": 64, section(_grpc_errors(routes.Rule(grpc=True))): 8, _RELEASED_RULES: 16}


def always(fronts: Iterable[routes.Front]) -> list[Backend]:
    """The backends of every configuration, so that a first redirect or ACME answer needs no reload."""
    to_https = [
        routes.Rule(redirect=routes.Redirect(status=each, scheme="https")) for each in (301, 302, 308)
    ]
    moved = [front for front in fronts if front.moved_ports and not front.tls]
    return [
        NOT_FOUND,
        invalid(routes.Rule()),
        answering(routes.Rule(answer=routes.Answer(status=200, text="any")))[0],
        *(redirecting(rule, front) for front in (routes.Front(), *moved) for rule in to_https),
    ]
