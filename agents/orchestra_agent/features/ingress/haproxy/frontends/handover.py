"""Lets one HAProxy frontend of the ingress proxy hand a request over to another, through a Unix socket.

Each frontend listens on such a socket, and has two backends that lead to it: one with HTTP/2, which gRPC
needs, and one with HTTP/1. A request is handed over in these cases:

- After a reload, an old worker process may still get a request on a client's idle connection, but it receives
  no more changes of its servers. It passes the request to the newest worker, so that its outdated routes and
  endpoints are never used.
- A trusted proxy in front of this one reports that the client uses another scheme than that of the port. The
  request then goes to the port for that scheme, where necessary. Otherwise a redirect to HTTPS would loop.
- The request's body has been buffered (see `spool.py`).
- The request may have trailers, which only the parser for HTTP/2 checks (see `request_syntax.py`).
"""

from collections.abc import Iterator, Mapping
from typing import Final

from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.plan import Frontend
from orchestra_agent.features.ingress.haproxy.policies.client_certificates import (
    RELAYED,
    STORE_CERTIFICATE,
    STORE_FACTS,
)
from orchestra_agent.features.ingress.haproxy.policies.transport import https_redirect_mark
from orchestra_agent.features.ingress.haproxy.spec import (
    HAS_SESSION_COOKIE,
    HAS_TICKET,
    LONGEST_TIMEOUT_MS,
    SESSION_COOKIE,
    section,
)
from orchestra_agent.features.ingress.haproxy.state import ProxyState

_IS_GRPC = "{ req.fhdr(content-type) -m beg application/grpc }"
# Puts back the cookie and the ticket that the first frontend has removed (see `session_cookie.py`).
_SESSION: Final = f"{SESSION_COOKIE}=%[var(txn.sign_in_cookie)]"
_BEFORE_OTHER_COOKIES: Final = escape_word(rf"{_SESSION}; \1")
_RESTORE_SIGN_IN: Final = (
    f"http-request replace-header cookie (.*) {_BEFORE_OTHER_COOKIES} if {HAS_SESSION_COOKIE}",
    f"http-request set-header cookie {_SESSION} if {HAS_SESSION_COOKIE} !{{ req.fhdr(cookie) -m found }}",
    # The name is TICKET_PARAMETER of `features/sign_in/model/tickets.py`, which an agent imports only on
    # demand. The second pass accepts this question mark even within a query.
    f"http-request set-pathq %[pathq]?orchestra-sign-in=%[var(txn.sign_in_ticket)] if {HAS_TICKET}",
)


def socket_lines(front: str, frontend: Frontend) -> list[str]:
    """Returns the lines with which a frontend listens on its sockets, and the ACL `handed_over`."""
    lines = [f"bind unix@../sockets/{front} mode 600 accept-proxy name handover"]
    if frontend.tls:
        # An old worker may need this socket even if no host asks for client certificates any more.
        lines.append(f"bind unix@../sockets/{front}.{RELAYED} mode 600 accept-proxy name {RELAYED}")
    return [*lines, "acl handed_over so_name -m beg handover"]


def _sockets(front: str, frontend: Frontend) -> dict[str, list[str]]:
    """Returns the names of the sockets to hand over to, each with the directives that prepare a request.

    Old workers use the last one. See `../policies/client_certificates.py` for the socket RELAYED.
    """
    sockets: dict[str, list[str]] = {front: []}
    if frontend.tls:
        sockets[f"{front}.{RELAYED}"] = [*STORE_FACTS, STORE_CERTIFICATE]
    return sockets


def return_socket(front: str, frontend: Frontend) -> tuple[str, list[str]]:
    """Returns the socket by which a request returns to its own frontend, and the directives to prepare it."""
    return list(_sockets(front, frontend).items())[-1]


def handover_backends(front: str, frontend: Frontend) -> Iterator[str]:
    """Yields the backends that lead to a frontend's sockets."""
    for socket, preparation in _sockets(front, frontend).items():
        for name, protocol in ((f"b{socket}", ""), (f"b{socket}.h2", " proto h2")):
            server = f"server newest unix@../sockets/{socket} send-proxy-v2{protocol}"
            yield f"backend {name}\n" + section([*handover_directives(), *preparation, server])


def handover_directives() -> list[str]:
    """Returns the directives of a backend whose requests pass a frontend again."""
    # The timeouts of the request's route apply in the second pass.
    return [
        "http-reuse never",
        *_RESTORE_SIGN_IN,
        # Only the last pass is logged and counted.
        "http-request set-log-level silent",
        # Otherwise the frontend would count the response of a busy route (see `../request_log/sampling.py`).
        "http-response unset-var(txn.to) if { status 200:299 }",
        f"timeout server {LONGEST_TIMEOUT_MS}",
        f"timeout tunnel {LONGEST_TIMEOUT_MS}",
    ]


def old_worker_rules(front: str, frontend: Frontend) -> list[str]:
    """Returns the rules with which an old worker, which is `stopping`, hands every request over."""
    socket, _ = return_socket(front, frontend)
    return [
        f"http-request set-var(txn.to) str(b{socket}) if {{ stopping }}",
        f"http-request set-var(txn.to) str(b{socket}.h2) if {{ stopping }} {_IS_GRPC}",
        "http-request allow if { stopping }",
    ]


def other_scheme_rules(frontend: Frontend, state: ProxyState) -> list[str]:
    """Returns the `use_backend` rules for requests whose client uses another scheme than the frontend."""
    # The other ports of the nodes, or of the same Gateway.
    others = {
        each.port: name
        for name, each in state.frontends.items()
        if each.owner == frontend.owner and each.tls != frontend.tls and not each.is_tcp
    }
    if frontend.tls:
        # Only the routes of the HTTP port know whether such a request is to be redirected.
        is_paired = frontend.port == 443 and 80 in others
        return _use_frontend(others[80], "{ var(txn.scheme) -m str http }") if is_paired else []
    return _instead_of_redirects(others, state)


def _instead_of_redirects(tls_fronts: Mapping[int, str], state: ProxyState) -> list[str]:
    """Returns the rules that hand an HTTPS request over to the port to which its route would redirect it."""
    lines: list[str] = []
    for port, front in tls_fronts.items():
        mark = section([https_redirect_mark(port)])
        names = [slot.name for slot in state.slots.values() if mark in slot.rules]
        if names:
            lines += (f"acl redirects_to_{port} var(txn.to),field(1,:) -m str {name}" for name in names)
            lines += _use_frontend(front, f"{{ var(txn.scheme) -m str https }} redirects_to_{port}")
    return lines


def _use_frontend(front: str, condition: str) -> list[str]:
    return [f"use_backend b{front}.h2 if {condition} {_IS_GRPC}", f"use_backend b{front} if {condition}"]
