"""The frontend rules that find out who the client is and what it has asked for, and tell the backend.

A load balancer or another proxy may stand between the client and this proxy. It reports the client in a
header of the PROXY protocol or in X-Forwarded headers. These are believed only if the cluster's settings
(`ProxyOptions`) say so, and only from a "peer", the other end of the connection, that has a trusted address.

After `forwarded_rules`, the following holds:

- `src` is the client's address.
- txn.scheme, txn.public_host and txn.public_port are the parts of the URL as the client sees it.

Most requests come straight from a client, and have none of these headers. They pass only `direct_rules`,
which are much cheaper, and set no variables (see `templates.origin_assignments`).

A request that is `handed_over` has passed these rules before (see `handover.py`), so its headers are true.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import if_host_has_port
from orchestra_agent.features.ingress.haproxy.escaping import HEADER_NAME
from orchestra_agent.features.ingress.haproxy.exposure import PRIVATE_CLIENT
from orchestra_agent.features.ingress.haproxy.plan import Frontend
from orchestra_agent.features.ingress.haproxy.policies.transport import SCHEME_HEADERS
from orchestra_agent.features.ingress.haproxy.spec import address_acl
from orchestra_agent.features.ingress.haproxy.subrequests import LOCAL_BIND
from orchestra_agent.features.ingress.haproxy.templates import ADD_REQUEST_ID

# How many trusted proxies may follow each other. HAProxy can look at most 10 values back in a header.
_PROXIES_MAX: Final = 8
# Matches the names of the headers with which a request needs `forwarded_rules`.
FORWARDED_NAMES: Final = "x-(?:(?:original-)?forwarded-[a-z]++|real-ip|scheme)"
# How many received lines of a header are joined. Some proxies add a line of their own to X-Forwarded-For.
_JOINED_LINES_MAX: Final = 3


def is_behind_proxy(options: routes.ProxyOptions) -> bool:
    """Whether any peer may report another client than itself."""
    is_asked_for = options.proxy_protocol or options.forwarded_headers or options.client_address_header
    return bool(is_asked_for and options.trusted_proxies)


def connection_rules(options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that read the PROXY protocol, for any frontend that listens on a public address.

    Other peers than the trusted ones connect as usual, and a header from them is a malformed request.
    """
    if not (options.proxy_protocol and is_behind_proxy(options)):
        return []
    return [
        *address_acl("load_balancer", "src", options.trusted_proxies),
        # The `bind` lines of Unix sockets have `accept-proxy`, and their peers have no address yet.
        "tcp-request connection expect-proxy layer4 if load_balancer",
    ]


def session_rules(options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that store the peer's address, and whether it is trusted, once per connection."""
    lines = ["tcp-request session set-var(sess.client) src,concat()"]
    if is_behind_proxy(options):
        lines += address_acl("trusted_address", "src", options.trusted_proxies)
        # A subrequest has its client's address, but headers that an Ingress has chosen.
        is_direct = f"!handed_over !{{ so_name -m str {LOCAL_BIND} }}"
        lines.append(f"tcp-request session set-var(sess.trusted) bool(1) if trusted_address {is_direct}")
        lines.append("acl trusted_peer var(sess.trusted) -m found")
    return lines


def direct_rules(frontend: Frontend, options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that add the headers to a request that has none of FORWARDED_NAMES.

    The result is empty if each request of this frontend needs `forwarded_rules`.
    """
    if is_behind_proxy(options) or frontend.moved or options.original_uri_header or options.request_id:
        return []
    values = {
        "x-forwarded-for": "%[var(sess.client)]",
        "x-real-ip": "%[var(sess.client)]",
        "x-forwarded-host": "%[var(txn.host)]",
        "x-forwarded-port": str(frontend.port),
        "x-forwarded-proto": "https" if frontend.tls else "http",
    }
    return [f"http-request add-header {name} {value}" for name, value in values.items()]


def received_header(name: str, *, is_after_direct_rules: bool, line: int = -1) -> str:
    """Returns the sample expression for one of the headers of `direct_rules`, as the peer has sent it.

    `line` counts back from the last line with that name.
    """
    return f"req.fhdr({name},{line - 1 if is_after_direct_rules else line})"


def _copying_rules(copy: str, name: str, *, is_after_direct_rules: bool) -> list[str]:
    """Returns the rules that replace the header `copy` by what the peer has sent in the header `name`."""
    lines = [f"http-request del-header {copy} if !handed_over"]
    values: list[str] = []
    for line in range(1, _JOINED_LINES_MAX + 1):
        received = received_header(name, is_after_direct_rules=is_after_direct_rules, line=-line)
        values.insert(0, f"%[{received}]")
        joined = ",\\x20".join(values)
        lines.append(f"http-request set-header {copy} {joined} if {{ {received} -m found }} !handed_over")
    return lines


def forwarded_rules(frontend: Frontend, options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that set the variables and the request's headers. They follow any `direct_rules`."""
    is_after_direct_rules = bool(direct_rules(frontend, options))
    lines = [
        f"http-request set-var(txn.scheme) str({'https' if frontend.tls else 'http'})",
        "http-request set-var(txn.public_host) var(txn.host)",
        f"http-request set-var(txn.public_port) int({frontend.port})",
    ]
    # If the node cannot listen on the front's port, it uses a substitute, such as 8443 for 443. That is
    # reported only if the Host header names it, because other clients may have come through a load balancer
    # on the original port.
    if frontend.moved:
        condition = if_host_has_port(frontend.moved)
        lines.append(f"http-request set-var(txn.public_port) int({frontend.moved}){condition}")
    is_known_name = HEADER_NAME.fullmatch(options.client_address_header)
    address_header = options.client_address_header if is_known_name else ""
    originals = {"x-original-forwarded-for": address_header or "x-forwarded-for"}
    originals["x-original-forwarded-host"] = "x-forwarded-host"
    for copy, name in originals.items():
        lines += _copying_rules(copy, name, is_after_direct_rules=is_after_direct_rules)
    if is_behind_proxy(options):
        lines += _origin_rules(frontend, options)
        lines += _client_address_rules(address_header, options)
    else:
        lines.append("http-request set-header x-forwarded-for %[var(sess.client)]")
        lines.append("http-request set-header x-real-ip %[var(sess.client)]")
    lines += [
        "http-request set-header x-forwarded-host %[var(txn.public_host)]",
        "http-request set-header x-forwarded-port %[var(txn.public_port)]",
        "http-request set-header x-forwarded-proto %[var(txn.scheme)]",
    ]
    # A route's backend adds these headers if it needs them.
    lines += (f"http-request del-header {name}" for name in SCHEME_HEADERS)
    if options.original_uri_header:
        lines.append("http-request set-header x-original-uri %[pathq] if !handed_over")
    if options.request_id:
        lines.append(ADD_REQUEST_ID)
    return lines


def _origin_rules(frontend: Frontend, options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that take the scheme, the host and the port from a proxy in front of this one."""
    lines = []
    if options.proxy_protocol:
        # The PROXY protocol also reports the port that the client has called.
        other_port = f"{{ fc_rcvd_proxy }} !handed_over !{{ dst_port 0 {frontend.local_port} }}"
        lines.append(f"http-request set-var(txn.public_port) dst_port if {other_port}")
        # As in ingress-nginx, port 443 means that the load balancer has terminated TLS.
        lines.append(f"http-request set-var(txn.scheme) str(https) if {other_port} {{ dst_port 443 }}")
    lines.append("acl believed so_name -m beg handover")
    if options.forwarded_headers:
        lines.append("acl believed var(sess.trusted) -m found")
    # If several proxies have each added a value, the first is from the one that the client has called.
    for scheme, port, spellings in (("https", 443, "https wss"), ("http", 80, "http ws")):
        is_reported = f"believed {{ req.hdr(x-forwarded-proto,1) -i -m str {spellings} }}"
        is_changed = f"!{{ var(txn.scheme) -m str {scheme} }}"
        lines.append(f"http-request set-var(txn.public_port) int({port}) if {is_reported} {is_changed}")
        lines.append(f"http-request set-var(txn.scheme) str({scheme}) if {is_reported}")
    port_header = "req.hdr_val(x-forwarded-port,1)"
    host_header = "req.hdr(x-forwarded-host,1)"
    return [
        *lines,
        f"http-request set-var(txn.public_port) {port_header} if believed {{ {port_header} 1:65535 }}",
        f"http-request set-var(txn.public_host) {host_header}"
        f" if believed {{ {host_header} -m reg ^[]0-9A-Za-z.:_[-]{{1,300}}\\z }}",
    ]


def _client_address_rules(header: str, options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that set `src`, X-Real-IP and X-Forwarded-For.

    Each proxy appends its own peer to the header. So the client is the last address in it that is not
    trusted. Whatever comes before that address, the client may have made up.
    """
    lines = ["http-request set-var(txn.client) var(sess.client)"]
    if header:
        # HAProxy does not split a list inside quotes, so a client could hide the address that was appended.
        lines.append(
            f"http-request deny deny_status 400 if trusted_peer {{ req.fhdr({header}) -m sub \\x22 }}"
        )
        condition = "trusted_peer"
        for position in range(1, _PROXIES_MAX + 1):
            address = f"req.hdr_ip({header},-{position})"
            lines.append(f"http-request set-var(txn.client) {address} if {condition}")
            if position < _PROXIES_MAX:
                lines += address_acl(f"trusted_proxy{position}", address, options.trusted_proxies)
                condition += f" trusted_proxy{position}"
    lines += [
        "http-request set-var(txn.client) req.hdr_ip(x-real-ip) if handed_over",
        # This has no condition, because HAProxy 2.4 keeps the address for the connection's next request.
        "http-request set-src var(txn.client)",
        "http-request set-header x-real-ip %[var(txn.client)]",
    ]
    if not (options.forwarded_headers and options.full_forwarded_for):
        return [*lines, "http-request set-header x-forwarded-for %[var(txn.client)]"]
    lines += [
        "http-request del-header x-forwarded-for if !believed",
        "http-request add-header x-forwarded-for %[var(sess.client)] if !handed_over",
    ]
    # Many applications read only the first line of a header, which the client may have made up.
    for count in range(2, _JOINED_LINES_MAX + 2):
        joined = ",\\x20".join(f"%[req.fhdr(x-forwarded-for,{line})]" for line in range(1, count + 1))
        has_count = f"{{ req.fhdr_cnt(x-forwarded-for) eq {count} }}"
        lines.append(f"http-request set-header x-forwarded-for {joined} if {has_count}")
    return lines


def private_client_acl(frontend: Frontend) -> list[str]:
    """Returns the lines of the ACL for the clients that may use private routes."""
    return address_acl(PRIVATE_CLIENT, "src", frontend.private_clients.split())
