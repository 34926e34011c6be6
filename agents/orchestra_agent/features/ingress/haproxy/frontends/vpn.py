"""Limits each client of the VPN to the routes that its access covers. Only the VPN's gateway has these rules.

`ranges` has the clients' IP ranges, separated by spaces, and is "" on any other node. The rest is in
routes.map, so that a change of clients, roles or routes needs no reload:

    /vADDRESS                     the id of the client's access, ACCESS
    LABEL@ACCESS                  exists if the requests with this label are permitted
    HOST:FRONT.vpn.LEVEL@ACCESS   the target of a permitted stream

A stream's entry repeats the target, so that a host which is being changed never leads to a forbidden one.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import NOT_FOUND
from orchestra_agent.features.ingress.haproxy.desired import HostKey
from orchestra_agent.features.ingress.haproxy.hosts import (
    HOST_NAME_PATTERN,
    HostPlan,
    level_mark,
    level_of,
    name_at_level,
)
from orchestra_agent.features.ingress.haproxy.request_log.labels import LABEL
from orchestra_agent.features.ingress.haproxy.spec import front_id
from orchestra_agent.features.ingress.haproxy.subrequests import LOCAL_BIND
from orchestra_agent.network.dns.proxy_link import UNRESTRICTED, VpnRestrictions

_CLIENT_MARK: Final = "/v"
_IS_RESTRICTED: Final = f"{{ var(txn.vpn_access) -m found }} !{{ var(txn.vpn_access) -m str {UNRESTRICTED} }}"


def map_entries(
    restrictions: VpnRestrictions, hosts: Mapping[HostKey, tuple[routes.Host, routes.Front, HostPlan]]
) -> dict[str, str]:
    """Returns the entries for the hosts that are served."""
    entries = {_CLIENT_MARK + address: access for address, access in restrictions.clients.items()}
    # The names in these have been validated.
    known_routes = {label.route for _, _, plan in hosts.values() for label in plan.labels}
    for access, permitted in restrictions.permitted.items():
        for route, service in permitted.targets:
            label = route if service is None else f"{route}>{'/'.join(map(str, service))}"
            if route in known_routes and label.isprintable() and " " not in label:
                entries[f"{label}@{access}"] = "permitted"
        for key in permitted.streams & hosts.keys():
            host, front, plan = hosts[key]
            if plan.stream_target and HOST_NAME_PATTERN.fullmatch(host.name):
                mark = level_mark(f"{front_id(front.name)}.vpn", level_of(host))
                entries[f"{host.name.removeprefix('*.')}{mark}@{access}"] = plan.stream_target
    return entries


def connection_rules(ranges: str, options: routes.ProxyOptions) -> list[str]:
    """Returns the rule that keeps a client from giving itself another address with the PROXY protocol."""
    return (
        [f"tcp-request connection accept if {{ src {ranges} }}"] if ranges and options.proxy_protocol else []
    )


def request_rules(ranges: str) -> list[str]:
    """Returns the rules of an HTTP frontend that follow those of `forwarded.session_rules`."""
    if not ranges:
        return []
    # A subrequest, as for external authentication, has the client's address, but is the proxy's own.
    is_client = f"{{ src {ranges} }} !{{ so_name -m str {LOCAL_BIND} }}"
    return [
        # A client is no trusted proxy, even if the trusted ranges include it.
        f"tcp-request session unset-var(sess.trusted) if {{ src {ranges} }}",
        *(f"http-request {action}" for action in _access_lookup(is_client)),
    ]


def backend_rules(ranges: str, front: str) -> list[str]:
    """Returns the first `use_backend` rule, which answers a forbidden request like one without a route."""
    if not ranges:
        return []
    is_permitted = f"{{ {LABEL},concat(@,txn.vpn_access),map(routes.map) -m found }}"
    # An old worker hands every request over, and the newest worker checks it.
    is_handover = f"{{ var(txn.to) -m beg b{front} }}"
    return [f"use_backend {NOT_FOUND.key} if {_IS_RESTRICTED} !{is_handover} !{is_permitted}"]


def stream_actions(ranges: str, front: str, levels: Iterable[int]) -> list[str]:
    """Returns the actions that close a connection to a forbidden stream. They precede the weighted choice."""
    if not ranges:
        return []
    actions = _access_lookup(f"{{ src {ranges} }}")
    for level in levels:
        name, condition = name_at_level("var(txn.name)", level)
        key = f"{name},concat({level_mark(f'{front}.vpn', level)}@,txn.vpn_access)"
        is_open = f"{_IS_RESTRICTED} !{{ var(txn.vpn_target) -m found }}"
        actions.append(f"set-var(txn.vpn_target) {key},map(routes.map) if {is_open}{condition}")
    # Other targets lead to a terminator, which has a check of its own.
    is_stream = f"{{ var(txn.to) -m found }} !{{ var(txn.to) -m beg b{front}.to. }}"
    is_permitted = "{ var(txn.vpn_target),strcmp(txn.to) eq 0 }"
    return [*actions, f"reject if {_IS_RESTRICTED} {is_stream} !{is_permitted}"]


def _access_lookup(is_client: str) -> list[str]:
    access = f"str({_CLIENT_MARK}),concat(,txn.vpn_client),map(routes.map,none)"
    return [
        f"set-var(txn.vpn_client) src,concat() if {is_client}",
        f"set-var(txn.vpn_access) {access} if {{ var(txn.vpn_client) -m found }}",
    ]
