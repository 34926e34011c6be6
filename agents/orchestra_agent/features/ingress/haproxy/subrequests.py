"""Compiles the destinations of subrequests: requests that the ingress proxy's Lua scripts make on their own.

External authentication uses them, for example. A script (see `lua/subrequest.lua`) sends its request to a
Unix socket of the same HAProxy. The frontend there passes it to an auxiliary backend, which gets its
endpoints like any other backend, without a reload. After a reload, an old worker's subrequests reach the
newest worker, so they never use outdated endpoints.
"""

import ipaddress
import re
from collections.abc import Sequence
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import OUTSIDE, ServicePort
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest, quote_for_message
from orchestra_agent.features.ingress.haproxy.policies import tls
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.transport import SPELL_REQUESTS
from orchestra_agent.features.ingress.haproxy.spec import Resource, front_id, section

# The name of the frontend, and of its socket.
SUBREQUESTS: Final = "subrequests"
# Appended to a frontend's name, this names the socket at which that frontend accepts subrequests. It treats
# them like requests from any client.
LOCAL_SOCKET_SUFFIX: Final = ".local"
# The name of that socket's `bind` line.
LOCAL_BIND: Final = "subrequest"
# The limit on open subrequests from one namespace to one destination. They take connections that all
# routes share.
_OPEN_MAX: Final = 1000
# The last label begins with a letter, because resolvers read names such as 0x7f.1 as IP addresses.
_DNS_NAME: Final = re.compile(r"([-\w]{1,63}\.){0,126}[a-z][-\w]{0,62}", re.ASCII)
_FRONTEND: Final = Resource(
    "section",
    SUBREQUESTS,
    f"frontend {SUBREQUESTS}\n"
    + section(
        [
            f"bind unix@../sockets/{SUBREQUESTS} mode 600",
            "http-request set-var(txn.to) req.fhdr(x-orchestra-backend)",
            "http-request set-src req.hdr_ip(x-orchestra-client)",
            "http-request del-header x-orchestra-backend",
            "http-request del-header x-orchestra-client",
            "use_backend %[var(txn.to)]",
            f"default_backend {SUBREQUESTS}.unknown",
        ]
    )
    + f"backend {SUBREQUESTS}.unknown\n"
    + section(
        ["http-request return status 503 hdr x-orchestra-unknown-backend 1 content-type text/plain string ?"]
    ),
)


def add_destination(
    builder: BackendBuilder, destination: routes.Destination, lines: Sequence[str] = ()
) -> str:
    """Adds an auxiliary backend for a destination. Returns its name, by which a script addresses it.

    `lines` are further directives for that backend. If the destination is a Service, `desired.service_ports`
    has to return it too. Raises: UnservableRule.
    """
    directives = [
        *lines,
        SPELL_REQUESTS,
        f"http-request deny deny_status 503 if {{ be_conn gt {_OPEN_MAX} }}",
    ]
    service = None
    if destination.front:
        socket = f"unix@../sockets/{front_id(destination.front)}{LOCAL_SOCKET_SUFFIX}"
        # A frontend counts the hops of requests with this header, which ends a loop of subrequests.
        directives.append("http-request set-header x-real-ip %[src]")
        # The PROXY protocol carries the client's address only together with a destination address.
        directives += ["http-request set-dst src", "http-reuse never", f"server own {socket} send-proxy-v2"]
    else:
        service = _service_port(destination)
        # Each subrequest is the first on its connection, so the default, `safe`, would never reuse one.
        directives.append("http-reuse always")
    # Only a backend whose directives another backend shares can be given a spare section. So with this line,
    # the backend's name is always its key. Each namespace also gets its own limit on open subrequests.
    identity = digest(builder.namespace, destination.SerializeToString(deterministic=True))
    directives.append(f"description {identity}")
    # `tls.add` adds the certificates to verify and to present, if the destination has any.
    backend = routes.Backend()
    backend.CopyFrom(destination.backend)
    if service is not None and service[0] == OUTSIDE and backend.HasField("tls"):
        backend.tls.server_name = backend.tls.server_name or destination.outside_host
    auxiliary_builder = BackendBuilder(routes.Rule(), None if service is None else backend, builder.front)
    tls.add(auxiliary_builder)
    auxiliary_builder.add(Phase.FORWARDING, *directives)
    auxiliary = auxiliary_builder.build()._replace(service=service)
    builder.auxiliaries.append(auxiliary)
    builder.resources.add(_FRONTEND)
    return auxiliary.key


def local_bind(frontend: str) -> str:
    """Returns the line with which a frontend accepts the subrequests whose destination is its front."""
    return f"bind unix@../sockets/{frontend}{LOCAL_SOCKET_SUFFIX} mode 600 accept-proxy name {LOCAL_BIND}"


def _service_port(destination: routes.Destination) -> ServicePort:
    backend = destination.backend
    if not 0 < backend.port < 65536:
        raise UnservableRule(f"{backend.port} is no port")
    if backend.protocol == routes.Backend.FCGI:
        raise UnservableRule("the proxy cannot send requests of its own with FastCGI")
    if backend.service and backend.namespace:
        return backend.namespace, backend.service, backend.port
    host = destination.outside_host
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        # `plan.py` adds the directives that resolve the name, and that check the resulting address.
        if len(host) > 253 or not _DNS_NAME.fullmatch(host):
            raise UnservableRule(f"{quote_for_message(host)} is no host name") from None
    else:
        if is_node_local(address):
            raise UnservableRule(f"the proxy sends no requests to the address {address}")
    return OUTSIDE, host, backend.port


def is_node_local(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Whether an address may lead to something that only the node itself can reach."""
    # These ranges have the unspecified addresses, and the IPv6 forms of IPv4 addresses.
    reserved = ipaddress.ip_network("0.0.0.0/8" if address.version == 4 else "::/8")
    return address.is_loopback or address.is_link_local or address.is_multicast or address in reserved
