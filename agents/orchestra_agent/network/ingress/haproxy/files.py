"""The files from which HAProxy starts: its configuration, the map and the crt-lists. Pure.

All paths are relative to the folder of these files. A request for a plain route passes only the first few
rules of its frontend, up to an `allow`. `hosts.py` explains the map.
"""

from collections.abc import Iterator
from typing import Final

from orchestra_agent.network.ingress.haproxy import paths
from orchestra_agent.network.ingress.haproxy.backends import (
    ADDED_BYTES_MAX,
    ERRORS,
    GRPC_ERRORS,
    LONGEST_TIMEOUT_MS,
    NOT_FOUND,
    RELEASED,
    if_called_at,
    refusing,
    section,
)
from orchestra_agent.network.ingress.haproxy.escaping import word
from orchestra_agent.network.ingress.haproxy.hosts import (
    ALL_NAMES,
    DEFINITIONS,
    EXACT,
    ONE_LABEL,
    SHARES,
    level_mark,
)
from orchestra_agent.network.ingress.haproxy.plan import RELEASED_MARK, Frontend
from orchestra_agent.network.ingress.haproxy.state import State, server_options

Version = tuple[int, int]

CONFIGURATION: Final = "haproxy.cfg"
ADMIN_SOCKET: Final = "unix@../sockets/admin"
MASTER_SOCKET: Final = "unix@../sockets/master"
# The entry of the map that says which files a running HAProxy agrees with.
STAMP_KEY: Final = "/stamp"
OLD_WORKERS_MAX: Final = 16
# A backend that leads back to a proxy would use up all connections. So a request that comes from a proxy gets
# one more of these headers at each passage. An old worker adds none, because for a moment after a reload it
# may accept the requests that it passes on.
_HOP = "x-orchestra-hop"
_HOPS_MAX = 10
_NAME: Final = "var(txn.host),field(1,:/),rtrim(.),lower"
_LOG_FORMAT: Final = (
    "%tr %ci %ST %ts %{+Q}[var(txn.host)] %{+Q}[var(txn.path)] endpoint=%si:%sp retries=%rc ms=%Ta"
)


def files(state: State, stamp: str, version: Version) -> dict[str, str]:
    """The content of each file, by its name."""
    entries = {STAMP_KEY: stamp} | state.entries | state.leftovers
    found = {
        CONFIGURATION: "".join(_configuration(state, version)),
        "routes.map": "".join([f"{key} {value}\n" for key, value in entries.items()]),
    }
    for front, lines in state.crt_lists.items():
        default = state.frontends[front].default
        found[f"{front}.list"] = "\n".join([f"{default} !*" if default else "", *lines, ""])
    return found | error_files()


def error_files() -> dict[str, str]:
    """The proxy's own errors for gRPC: responses that have only trailers."""
    return {
        f"grpc-{status}.http": "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ncontent-length: 0\r\n"
        f"grpc-status: {ERRORS[status][0]}\r\ngrpc-message: {ERRORS[status][1]}\r\n\r\n"
        for status in GRPC_ERRORS
    }


def head(version: Version) -> str:
    """The sections `global` and `defaults`."""
    settings = [
        f"stats socket {ADMIN_SOCKET} mode 600 level admin expose-fd listeners",
        "stats timeout 1m",
        "log stdout format raw daemon info err",
        "expose-experimental-directives",
        # Otherwise a second proxy on the same port would silently get half of the connections.
        "noreuseport",
        "tune.bufsize 32768",
        f"tune.maxrewrite {ADDED_BYTES_MAX + 1024}",
        "tune.pattern.cache-size 0",
        "ssl-load-extra-files none",
        "ssl-default-bind-options ssl-min-ver TLSv1.2",
        "ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20",
    ]
    if version >= (2, 6):
        # The limit of files decides maxconn. The unused HTTP client would load all of the system's roots.
        settings += ["fd-hard-limit 65536", "httpclient.ssl.verify none"]
    else:
        settings += ["maxconn 8000", "no strict-limits", f"mworker-max-reloads {OLD_WORKERS_MAX * 4}"]
        settings.append("tune.ssl.default-dh-param 2048")
    defaults = [
        "mode http",
        "balance roundrobin",
        # A client's first request gets a new connection, because it would not try again after a failure.
        "http-reuse safe",
        "retries 3",
        "option redispatch 1",
        "option abortonclose",
        "option idle-close-on-response",
        "option clitcpka",
        "timeout connect 2s",
        "timeout http-request 30s",
        "timeout http-keep-alive 75s",
        "timeout client 10m",
        "timeout client-fin 30s",
        "timeout server 10m",
        "timeout tunnel 24h",
        *(["timeout client-hs 30s"] if version >= (2, 9) else []),
    ]
    for status, (_, text) in ERRORS.items():
        page = word(f"{status}: {text}\n")
        defaults.append(f"http-error status {status} content-type text/plain string {page}")
    return f"global\n{section(settings)}defaults\n{section(defaults)}"


def _configuration(state: State, version: Version) -> Iterator[str]:
    yield head(version)
    steps: dict[str, dict[int, list[str]]] = {front: {} for front in state.frontends}
    for front, level, lines in sorted(state.steps):
        steps[front].setdefault(level, []).append(lines)
    for front, frontend in state.frontends.items():
        yield from _frontend(front, frontend, steps[front])
        yield from _successor(front)
    yield from _released()
    for name, rules, enabled, disabled in state.slots.values():
        yield f"backend {name}\n{rules}"
        for server, arguments in enabled.items():
            yield f"  server {server} {arguments} {server_options(server)}\n"
        for server, arguments in disabled.items():
            yield f"  server {server} {arguments} {server_options(server)} disabled\n"
    for rules, names in state.spares.items():
        yield "".join([f"backend {name}\n{rules}" for name in names])
    if any("do-resolve(" in slot.rules for slot in state.slots.values()):
        yield "resolvers dns\n" + section(["parse-resolv-conf", "hold valid 10s"])


def _frontend(front: str, frontend: Frontend, steps: dict[int, list[str]]) -> Iterator[str]:
    tls = f" ssl crt-list {front}.list alpn h2,http/1.1" if frontend.tls else ""
    tls += " strict-sni" if frontend.tls and not frontend.default else ""
    definitions = steps.pop(DEFINITIONS, [])
    moved = frontend.moved
    lookups = {level: _lookup(front, level) for level in steps}
    yield f"frontend {front}\n"
    yield section(
        [
            *(f"bind {each}{_bind_options(each)}{tls}" for each in frontend.addresses.split()),
            f"bind unix@../sockets/{front} mode 600 accept-proxy",
            "log global",
            "option dontlog-normal",
            "option dontlognull",
            "option http-ignore-probes",
            f"log-format {word(_LOG_FORMAT)}",
            "acl found var(txn.to) -m found",
            "acl decided var(txn.to) -m beg b",
            "acl weighted var(txn.to) -m beg /w",
            paths.UNUSUAL_ACL,
            "tcp-request session set-var(sess.client) src,concat()",
            "http-request set-var(txn.host) req.fhdr(host)",
            "http-request set-var(txn.path) path",
            f"http-request add-header {_HOP} 1 if {{ req.fhdr(x-real-ip) -m found }} !{{ stopping }}",
            refusing(508, "the route's backend leads back to the proxy")
            + f" if {{ req.hdr_cnt({_HOP}) gt {_HOPS_MAX} }}",
            "http-request set-header x-forwarded-for %[var(sess.client)]",
            "http-request set-header x-real-ip %[var(sess.client)]",
            "http-request set-header x-forwarded-host %[var(txn.host)]",
            f"http-request set-header x-forwarded-port {frontend.port}",
            *[f"http-request set-header x-forwarded-port {moved}{if_called_at(moved)}"] * bool(moved),
            f"http-request set-header x-forwarded-proto {'https' if frontend.tls else 'http'}",
            "http-request del-header forwarded",
            lookups[EXACT].removesuffix(" if !found"),
            "http-request allow if decided !unusual !{ stopping }",
            *(lookup for level, lookup in lookups.items() if level != EXACT),
            "http-request allow if decided !unusual !{ stopping }",
            f"http-request set-var(txn.to) str(b{front}) if {{ stopping }}",
            f"http-request set-var(txn.to) str(b{front}.h2)"
            " if { stopping } { req.fhdr(content-type) -m beg application/grpc }",
            "http-request allow if { stopping }",
            *paths.NORMALIZING,
            *lookups.values(),
        ]
    )
    weights = [
        f"http-request set-var(txn.random) rand({SHARES}),add({SHARES}) if weighted",
        "http-request set-var(txn.to) var(txn.to),concat(:,txn.random),map_beg(routes.map) if weighted",
    ]
    yield section([*weights, "http-request allow if decided"])
    yield from definitions
    for level, chains in steps.items():
        yield section([lookups[level]])
        yield from chains
        # No rule of a chain has matched, so the search goes on.
        if any(chains):
            yield section([f"http-request unset-var(txn.to) if {{ var(txn.to) -m beg /c{level}. }}"])
    yield section([*weights, "use_backend %[var(txn.to),field(1,:)]", f"default_backend {NOT_FOUND.key}"])


def _bind_options(address: str) -> str:
    """At a Unix socket the relay sends the client's address first."""
    return " accept-proxy" if address.startswith("unix@") else " v6only" if "[" in address else ""


def _lookup(front: str, level: int) -> str:
    """The rule that looks for the request's host among those of one level."""
    condition = "if !found"
    if level == EXACT:
        name = _NAME
    elif level == ONE_LABEL:
        name = f"{_NAME},field(2,.,0)"
    elif level == ALL_NAMES:
        name = "str()"
    else:
        labels = ALL_NAMES - level
        name = f"{_NAME},field(-1,.,{labels})"
        condition += f" {{ {_NAME},field({labels + 1},.) -m len 1: }}"
    key = f"{name},concat({level_mark(front, level)},txn.path,?)"
    return f"http-request set-var(txn.to) {key},map_beg(routes.map) {condition}"


def _released() -> Iterator[str]:
    """The frontend to which the agent hands back the requests that it has held. See `request_holder.py`."""
    name = f"str({RELEASED_MARK}),concat(,sess.key),map(routes.map)"
    yield f"frontend {RELEASED}\n" + section(
        [
            f"bind unix@../sockets/{RELEASED} mode 600 accept-proxy",
            f"timeout client {LONGEST_TIMEOUT_MS}",
            "tcp-request session set-var(sess.key) fc_pp_authority",
            f"use_backend %[{name}]",
        ]
    )


def _successor(front: str) -> Iterator[str]:
    """The backends by which an old worker passes requests to the newest one.

    After a reload, an old worker still gets a request on each idle connection, and takes no more commands
    for its servers. This way its outdated routes and endpoints are never used.
    """
    for name, protocol in ((f"b{front}", ""), (f"b{front}.h2", " proto h2")):
        server = f"server newest unix@../sockets/{front} send-proxy-v2{protocol}"
        yield f"backend {name}\n" + section(
            ["http-reuse never", f"timeout server {LONGEST_TIMEOUT_MS}", server]
        )
