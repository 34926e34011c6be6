"""Renders the ingress proxy's HAProxy frontends, which choose a backend for each request.

Each front has one HAProxy frontend, and the Python name `front` always means that frontend's name. Routing is
mostly done by look-ups in routes.map, which store their result in HAProxy's variable txn.to. A path with
further conditions, such as on headers, leads to a "chain", a list of rules in the frontend. Other requests
usually leave the frontend's rules early, at an `http-request allow`.

A request's host name is looked up in several "levels", from the most specific to the least. A level is a
number, and lower ones come first:

- EXACT: exact names.
- ONE_LABEL: wildcards whose `*` matches one DNS label.
- ALL_NAMES minus N: wildcards whose `*` matches any number of labels. N counts the labels after the `*`, so
  *.a.example.com (N = 3) is tried before *.example.com (N = 2).
- ALL_NAMES: routes for any host name.

The first characters of txn.to give its type: `b` for a backend, `/w` for a random choice among backends by
their weights, and `/c` for a chain. `../hosts.py` explains the map's entries.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy import paths
from orchestra_agent.features.ingress.haproxy.backends import NOT_FOUND, RELEASED, RELEASED_STREAMS
from orchestra_agent.features.ingress.haproxy.exposure import IS_FORBIDDEN, IS_FORBIDDEN_RELAY
from orchestra_agent.features.ingress.haproxy.frontends import dispatcher, forwarded, handover, spool, vpn
from orchestra_agent.features.ingress.haproxy.frontends.request_syntax import (
    classifying_rules,
    relaxed_parsing,
    relaxing_rules,
    repair_rules,
    trailer_rules,
)
from orchestra_agent.features.ingress.haproxy.global_sections import Version
from orchestra_agent.features.ingress.haproxy.hosts import (
    DEFINITIONS,
    EXACT,
    WEIGHT_RANGE,
    level_mark,
    name_at_level,
)
from orchestra_agent.features.ingress.haproxy.plan import RELEASED_MARK, Frontend
from orchestra_agent.features.ingress.haproxy.policies.transport import (
    LENIENT_FRONTENDS,
    SPELL_RESPONSES,
    compression_directives,
    hiding_rules,
)
from orchestra_agent.features.ingress.haproxy.request_log.directives import LogDirectives, log_directives
from orchestra_agent.features.ingress.haproxy.spec import (
    LONGEST_TIMEOUT_MS,
    SESSION_COOKIE_HIDING,
    TCP_FRONTEND_DIRECTIVES,
    error_response_rule,
    section,
)
from orchestra_agent.features.ingress.haproxy.state import ProxyState
from orchestra_agent.features.ingress.haproxy.subrequests import LOCAL_BIND, local_bind
from orchestra_agent.features.ingress.haproxy.templates import request_id_assignments

# A backend that leads back to the proxy of this or another node would cause a loop that uses up all
# connections. So a _HOP_HEADER is added to each request that has passed a proxy before (it has x-real-ip). A
# request with more than _HOPS_MAX of them is refused.
# A hand-over inside the proxy (see `handover.py`) adds no such header. Just after a reload, the old and the
# new worker both accept hand-overs, so the old one may receive a request several times without any loop.
_HOP_HEADER = "x-orchestra-hop"
_HOPS_MAX = 10
# The request's host name, in lower case and without a port or a final dot.
_HOST_NAME: Final = "var(txn.host),field(1,:/),rtrim(.),lower"


class _Preparation(NamedTuple):
    """The rules that prepare a request, in two parts."""

    # For every request, before its route is looked up.
    first: list[str]
    # For the requests that do not leave the frontend's rules early, which includes all irregular ones.
    slow_path: list[str]


def frontend_sections(state: ProxyState, version: Version) -> Iterator[str]:
    """Yields the text of all frontends, and of the backends that connect them."""
    # Each of `state.steps` has the lines of a chain or of an ACL. A step without lines only makes the
    # frontend look requests up at its level. This groups the lines by frontend and level.
    steps: dict[str, dict[int, list[str]]] = {front: {} for front in state.frontends}
    for front, level, lines in sorted(state.steps):
        steps[front].setdefault(level, []).append(lines)
    options = state.options()
    is_lenient = LENIENT_FRONTENDS in state.resources
    buffers_requests = bool(spool.spooled_backends(state))
    client = "var(txn.client)" if forwarded.is_behind_proxy(options) else "var(sess.client)"
    logging = log_directives(options.access_log, client, state.has_access_log)
    for front, frontend in state.frontends.items():
        if frontend.is_tcp:
            yield dispatcher.tcp_frontend(front, frontend, public_listener(frontend, options))
            continue
        if frontend.terminators:
            yield from dispatcher.dispatcher_sections(
                front, frontend, options, public_listener(frontend, options)
            )
            listener = dispatcher.terminator_binds(front, frontend, options)
        else:
            listener = public_listener(frontend, options, dispatcher.tls_options(front, frontend, options))
        yield f"frontend {front}\n"
        yield section(
            [*listener, *handover.socket_lines(front, frontend), local_bind(front), *_settings(options)]
        )
        preparation = _preparation(frontend, options, relaxing_rules(version) if is_lenient else [])
        yield section([*forwarded.session_rules(options), *vpn.request_rules(frontend.vpn_ranges)])
        yield section([*logging.settings, *preparation.first])
        if SESSION_COOKIE_HIDING in state.resources:
            from orchestra_agent.features.ingress.haproxy.frontends.session_cookie import HIDING_RULES

            yield section([*HIDING_RULES])
        yield section(dispatcher.misdirected_rules(front, frontend, _HOST_NAME))
        chains = "".join(lines for level in steps[front].values() for lines in level)
        slow_path = preparation.slow_path + request_id_assignments(chains)
        yield from _routing(front, frontend, steps[front], slow_path, logging)
        # A subrequest has its client's address, but a public route may have a private auth server.
        refusals = (
            f"use_backend {NOT_FOUND.key} if {condition} !{{ so_name -m str {LOCAL_BIND} }}"
            for condition in (IS_FORBIDDEN, IS_FORBIDDEN_RELAY)
        )
        yield section([*forwarded.private_client_acl(frontend), *refusals])
        yield section(vpn.backend_rules(frontend.vpn_ranges, front))
        if forwarded.is_behind_proxy(options):
            yield section(handover.other_scheme_rules(frontend, state))
        if buffers_requests:
            yield section(spool.detour_rules(front))
        if is_lenient:
            yield section([SPELL_RESPONSES, *trailer_rules(front, frontend)])
        # The backend's name is the first field of txn.to.
        yield section(["use_backend %[var(txn.to),field(1,:)]", f"default_backend {NOT_FOUND.key}"])
        yield from handover.handover_backends(front, frontend)
        if buffers_requests:
            yield spool.detour_backend(front, frontend, options)
    yield from _released_frontend(version)


def public_listener(frontend: Frontend, options: routes.ProxyOptions, bind_options: str = "") -> list[str]:
    """Returns the lines with which a frontend accepts a front's connections from clients."""
    binds = [f"bind {each}{_bind_options(each)}{bind_options}" for each in frontend.addresses.split()]
    return [*binds, *vpn.connection_rules(frontend.vpn_ranges, options), *forwarded.connection_rules(options)]


def _settings(options: routes.ProxyOptions) -> list[str]:
    """Returns the directives that do not depend on the order of the rules for requests."""
    lines = hiding_rules(options.hidden_headers)
    if options.keep_alive_ms < 0:
        lines.append("option httpclose")
    if options.HasField("compression"):
        lines += compression_directives(options.compression)
    return lines


def _preparation(frontend: Frontend, options: routes.ProxyOptions, line_checks: list[str]) -> _Preparation:
    """Returns the rules that check each request, and set its variables and headers.

    `line_checks` are the rules for the request line, which a relaxed parser needs.
    """
    first = [
        "http-request set-var(txn.host) req.fhdr(host)",
        "http-request set-var(txn.path) path",
        *line_checks,
    ]
    direct_rules = forwarded.direct_rules(frontend, options)
    real_ip = forwarded.received_header("x-real-ip", is_after_direct_rules=bool(direct_rules))
    thorough = [
        *repair_rules(options),
        f"http-request add-header {_HOP_HEADER} 1 if {{ {real_ip} -m found }} !handed_over",
        error_response_rule(508, "the route's backend leads back to the proxy")
        + f" if {{ req.hdr_cnt({_HOP_HEADER}) gt {_HOPS_MAX} }}",
        *forwarded.forwarded_rules(frontend, options),
    ]
    if not direct_rules:
        return _Preparation([*first, *classifying_rules(), *thorough], slow_path=[])
    return _Preparation([*first, *classifying_rules(forwarded.FORWARDED_NAMES), *direct_rules], thorough)


def _routing(
    front: str, frontend: Frontend, steps: dict[int, list[str]], slow_path: list[str], logging: LogDirectives
) -> Iterator[str]:
    """Yields the rules that store a request's backend in txn.to.

    `steps` has the lines of the chains by level. The key DEFINITIONS is no level: it has the chains' ACLs.
    `slow_path` has the rules that prepare a request which does not take the fast path.
    """
    definitions = steps.pop(DEFINITIONS, [])
    lookups = {level: _lookup(front, level) for level in steps}
    fast_path = "http-request allow if decided !unusual !irregular !{ stopping }"
    if logging.actions:
        fast_path += " !logged"
    yield section(
        [
            "acl found var(txn.to) -m found",
            "acl decided var(txn.to) -m beg b",
            "acl weighted var(txn.to) -m beg /w",
            paths.UNUSUAL_ACL,
            # The fast path: the path needs no normalization, and a look-up leads straight to a backend.
            lookups[EXACT].removesuffix(" if !found"),
            fast_path,
            *(lookup for level, lookup in lookups.items() if level != EXACT),
            fast_path,
            *slow_path,
            *handover.old_worker_rules(front, frontend),
            *paths.NORMALIZATION_RULES,
            *lookups.values(),
        ]
    )
    # The map's entries for a weighted choice divide the numbers 10000 to 19999 among its backends
    # (WEIGHT_RANGE is 10000). All these numbers have five digits, so a prefix match can select a range.
    weights = [
        f"http-request set-var(txn.random) rand({WEIGHT_RANGE}),add({WEIGHT_RANGE}) if weighted",
        "http-request set-var(txn.to) var(txn.to),concat(:,txn.random),map_beg(routes.map) if weighted",
    ]
    yield section([*weights, *logging.rules("decided "), "http-request allow if decided"])
    yield from definitions
    for level, chains in steps.items():
        yield section([lookups[level]])
        yield from chains
        # If no rule of a chain has matched, the search continues at the next level.
        if any(chains):
            yield section([f"http-request unset-var(txn.to) if {{ var(txn.to) -m beg /c{level}. }}"])
    yield section([*weights, *logging.rules()])


def _bind_options(address: str) -> str:
    """Returns the options of a `bind` line.

    `address` may be a Unix socket if the agent is not root. A second HAProxy (see `relay.py`) then listens on
    the machine's port, and forwards the connections to that socket with the PROXY protocol.
    """
    if address.startswith("unix@"):
        return " accept-proxy"
    return " v6only" if "[" in address else ""


def _lookup(front: str, level: int) -> str:
    """Returns the rule that looks the request up in the map, among the hosts of one level."""
    name, condition = name_at_level(_HOST_NAME, level)
    # The key is `HOST:FRONT.LEVEL/PATH?`.
    key = f"{name},concat({level_mark(front, level)},txn.path,?)"
    return f"http-request set-var(txn.to) {key},map_beg(routes.map) if !found{condition}"


def _released_frontend(version: Version) -> Iterator[str]:
    """Yields the frontends to which the agent releases the requests and the connections that it has held."""
    # The agent sends the backend's key in the authority field of the PROXY protocol. The map has the
    # backend's name under RELEASED_MARK followed by that key.
    name = f"str({RELEASED_MARK}),concat(,sess.key),map(routes.map)"
    yield f"frontend {RELEASED}\n" + section(
        [
            f"bind unix@../sockets/{RELEASED} mode 600 accept-proxy",
            f"timeout client {LONGEST_TIMEOUT_MS}",
            relaxed_parsing(version),
            "tcp-request session set-var(sess.key) fc_pp_authority",
            f"use_backend %[{name}]",
        ]
    )
    yield f"frontend {RELEASED_STREAMS}\n" + section(
        [
            *TCP_FRONTEND_DIRECTIVES,
            f"bind unix@../sockets/{RELEASED_STREAMS} mode 600 accept-proxy",
            f"timeout client {LONGEST_TIMEOUT_MS}",
            "tcp-request session set-var(sess.key) fc_pp_authority",
            f"use_backend %[{name}]",
        ]
    )
