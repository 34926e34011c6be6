"""Renders the parts of a front that depend on a connection's server name (SNI).

These are the dispatcher and the terminators, which `../tls/connections.py` explains, and the check for
requests that have arrived on a connection for another listener of a Gateway.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.exposure import IS_FORBIDDEN
from orchestra_agent.features.ingress.haproxy.frontends import vpn
from orchestra_agent.features.ingress.haproxy.frontends.forwarded import private_client_acl
from orchestra_agent.features.ingress.haproxy.hosts import ALL_NAMES, WEIGHT_RANGE, level_mark, name_at_level
from orchestra_agent.features.ingress.haproxy.plan import Frontend
from orchestra_agent.features.ingress.haproxy.spec import (
    LONGEST_TIMEOUT_MS,
    STREAM_DIRECTIVES,
    TCP_FRONTEND_DIRECTIVES,
    error_response_rule,
    section,
)
from orchestra_agent.features.ingress.haproxy.tls.connections import (
    DECRYPTED,
    DEFAULT,
    DISPATCHED,
    LISTENER,
    NO_LISTENER,
    STREAMS,
    terminator_backend,
)

# An idle stream is closed by the backend's `timeout tunnel`.
_TCP_FRONTEND: Final = (*TCP_FRONTEND_DIRECTIVES, f"timeout client {LONGEST_TIMEOUT_MS}")
_HANDSHAKE_TIMEOUT_MS: Final = 30_000


def tls_options(front: str, frontend: Frontend, options: routes.ProxyOptions, terminator: str = "") -> str:
    """Returns the TLS options of a front's public `bind` lines, or of one of its terminators."""
    if not frontend.tls:
        return ""
    result = f" ssl crt-list {front}{f'.{terminator}' if terminator else ''}.list"
    if terminator != STREAMS:
        result += " alpn http/1.1" if options.no_http2 else " alpn h2,http/1.1"
    has_default_certificate = bool(frontend.default)
    return result + frontend.port_options + ("" if has_default_certificate else " strict-sni")


def terminator_binds(front: str, frontend: Frontend, options: routes.ProxyOptions) -> list[str]:
    """Returns the `bind` lines of an HTTP frontend that is behind a dispatcher."""
    return [
        _bind(front, frontend, options, name) for name in frontend.terminator_options() if name != STREAMS
    ]


def _bind(front: str, frontend: Frontend, options: routes.ProxyOptions, terminator: str) -> str:
    socket = f"bind unix@../sockets/{front}.{terminator} mode 600 accept-proxy name {terminator}"
    return (
        socket + tls_options(front, frontend, options, terminator) + frontend.terminator_options()[terminator]
    )


def tcp_frontend(front: str, frontend: Frontend, listener: list[str]) -> str:
    """Returns the only section of a front without HTTP. `listener` has its public `bind` lines."""
    routing = _routing(front, frontend, DISPATCHED, levels="")
    return f"frontend {front}\n" + section([*_TCP_FRONTEND, *listener, *routing])


def dispatcher_sections(
    front: str, frontend: Frontend, options: routes.ProxyOptions, listener: list[str]
) -> Iterator[str]:
    """Yields a front's dispatcher, and the sections behind it. `listener` has its public `bind` lines."""
    timeout_ms = min(max(options.header_timeout_ms, 0) or _HANDSHAKE_TIMEOUT_MS, LONGEST_TIMEOUT_MS)
    yield f"frontend {front}.dispatcher\n" + section(
        [
            *_TCP_FRONTEND,
            *listener,
            f"tcp-request inspect-delay {timeout_ms}",
            # The conditions wait until the client's first message has arrived whole.
            "tcp-request content reject unless { req.len gt 0 }",
            "tcp-request content set-var(txn.name) req.ssl_sni,rtrim(.),lower if { req.ssl_sni -m found }",
            *_routing(front, frontend, DISPATCHED, frontend.name_levels),
            f"default_backend {terminator_backend(front, DEFAULT)}",
        ]
    )
    terminators = frontend.terminator_options()
    for name in terminators:
        # The terminator's frontend and its backends have the timeouts.
        timeout = f"timeout tunnel {LONGEST_TIMEOUT_MS}"
        server = f"server terminator unix@../sockets/{front}.{name} send-proxy-v2"
        yield f"backend {terminator_backend(front, name)}\n" + section([*STREAM_DIRECTIVES, timeout, server])
    if STREAMS in terminators:
        yield f"frontend {front}.{STREAMS}\n" + section(
            [
                *TCP_FRONTEND_DIRECTIVES,
                # This limits the handshake. Afterwards the backend's `timeout tunnel` takes its place.
                f"timeout client {timeout_ms}",
                _bind(front, frontend, options, STREAMS),
                "tcp-request content set-var(txn.name) ssl_fc_sni,rtrim(.),lower",
                *_routing(front, frontend, DECRYPTED, frontend.name_levels),
            ]
        )


def _lookups(variable: str, name: str, mark: str, levels: str) -> Iterator[str]:
    """Yields the actions that look a name up, from the most specific level to the least."""
    for level in map(int, levels.split()):
        sample, condition = name_at_level(name, level)
        key = f"{sample},concat({level_mark(mark, level)})"
        yield f"set-var({variable}) {key},map(routes.map) if !{{ var({variable}) -m found }}{condition}"


def _routing(front: str, frontend: Frontend, mark: str, levels: str) -> list[str]:
    """Returns the rules of a TCP frontend that choose the backend for the server name in txn.name."""
    weighted = "if { var(txn.to) -m beg /w }"
    actions = [
        *_lookups("txn.to", "var(txn.name)", f"{front}.{mark}", levels or str(ALL_NAMES)),
        *vpn.stream_actions(frontend.vpn_ranges, front, [*map(int, levels.split())] or [ALL_NAMES]),
        # See the weighted choice in `sections.py`.
        f"set-var(txn.random) rand({WEIGHT_RANGE}),add({WEIGHT_RANGE}) {weighted}",
        f"set-var(txn.to) var(txn.to),concat(:,txn.random),map_beg(routes.map) {weighted}",
        f"reject if {IS_FORBIDDEN}",
    ]
    rules = (f"tcp-request content {action}" for action in actions)
    return [*private_client_acl(frontend), *rules, "use_backend %[var(txn.to),field(1,:)]"]


def misdirected_rules(front: str, frontend: Frontend, host_name: str) -> list[str]:
    """Returns the rules that respond with 421 if a request's server name and host have different listeners.

    `host_name` is the sample expression for the request's host.
    """
    if not frontend.listener_levels:
        return []
    mark = f"{front}.{LISTENER}"
    actions = [
        *_lookups("txn.connected", "ssl_fc_sni,rtrim(.),lower", mark, frontend.listener_levels),
        *_lookups("txn.requested", host_name, mark, frontend.listener_levels),
    ]
    conditions = ["{ ssl_fc_has_sni }"]
    for variable in ("txn.connected", "txn.requested"):
        conditions.append(f"{{ var({variable}) -m found }} !{{ var({variable}) -m str {NO_LISTENER} }}")
    conditions.append("!{ var(txn.connected),strcmp(txn.requested) eq 0 }")
    refusal = error_response_rule(421, "this host belongs to another listener than the TLS server name")
    return [*(f"http-request {action}" for action in actions), f"{refusal} if {' '.join(conditions)}"]
