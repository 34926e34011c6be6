"""The input and output types of this package: what a node's HAProxy should serve, and its request
counters.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.dns.proxy_link import VpnRestrictions
from orchestra_agent.network.exposure.clients import Clients
from orchestra_agent.network.exposure.state import ExposureView

# (the front's name, the host name, whether a `*` in the host name matches only one DNS label)
HostKey = tuple[str, str, bool]
# (namespace, service, the Service's port)
ServicePort = tuple[str, str, int]
# The namespace of a `ServicePort` that stands for a server outside the cluster. Its `service` is then the
# server's DNS name or IP address.
OUTSIDE: Final = ""
# (address, port)
Address = tuple[str, int]


class ProtectedPort(NamedTuple):
    """A port of a Service to which a rule with `protection` leads."""

    port: ServicePort
    # The other namespaces whose routes may lead to its pods. "*" stands for all.
    trusted_namespaces: frozenset[str]
    # The name of the Ingress that protects it.
    ingress: str


@dataclass(frozen=True)
class FrontListener:
    """A front, and the addresses on which it listens on this node."""

    front: routes.Front
    # "0.0.0.0" stands for all IPv4 addresses, and "::" for all IPv6 addresses and no others.
    addresses: tuple[Address, ...]


@dataclass(frozen=True)
class DesiredConfig:
    """Everything that HAProxy should serve.

    Replace a value in these mappings instead of mutating it. A new configuration is compared with the
    previous one, so a change to an object that both contain would go unnoticed.
    """

    # By Front.name. A host whose front is not in this mapping is not served.
    listeners: Mapping[str, FrontListener] = field(default_factory=dict)
    hosts: Mapping[HostKey, routes.Host] = field(default_factory=dict)
    # The TLS certificates as PEM, by the `name` of the Certificate message in `routes_v1.proto`.
    certificates: Mapping[str, bytes] = field(default_factory=dict)
    # The endpoints that may get new requests. A Service port without an entry has none. For an ExternalName
    # Service, the address is a DNS name.
    endpoints: Mapping[ServicePort, frozenset[Address]] = field(default_factory=dict)
    # The backends whose endpoints need not be the pods of a workload, and so may be a proxy.
    hand_written: frozenset[ServicePort] = field(default=frozenset(), kw_only=True)
    # The node's IP addresses from which HAProxy connects to endpoints, at most one of each IP family.
    sources: tuple[str, ...] = ()
    # The IPv4 ranges of the cluster's pods and Services. The name of an ExternalName Service may not resolve
    # to these, because the address could belong to a protected application.
    cluster_ranges: tuple[str, ...] = ()
    # The ports of Services that scale to zero. While such a port has no endpoints, HAProxy passes its
    # requests to the agent, which holds them.
    scale_to_zero_ports: frozenset[ServicePort] = frozenset()
    # Which routes are private on this node, and who may use them.
    exposure: ExposureView = field(default_factory=ExposureView)
    clients: Clients = field(default_factory=Clients)
    # Set on the VPN's gateway.
    vpn: VpnRestrictions | None = None


@dataclass(frozen=True)
class RequestCounters:
    """One reading of the request counters of HAProxy's worker processes. Idle connections are not counted."""

    # How often HAProxy has reloaded. Each reload starts a new worker, whose counters start at zero.
    reloads: int
    # (open requests, forwarded requests) in the newest worker, for each port in `scale_to_zero_ports`. A
    # port that has been removed from that set is still included as long as HAProxy has a backend for it.
    requests: Mapping[ServicePort, tuple[int, int]]
    # The endpoints to which workers from before a reload still have a request or a WebSocket open.
    old_worker_endpoints: frozenset[Address] = frozenset()


def host_key(host: routes.Host) -> HostKey:
    return host.front, host.name, host.one_label


def namespace_of(source: str) -> str:
    """Returns the namespace in KIND/NAMESPACE/NAME, or "" if the text has another form."""
    return source.partition("/")[2].partition("/")[0]


def protected_ports(host: routes.Host) -> set[ProtectedPort]:
    """Returns the Service ports that a host's rules protect."""
    return {
        ProtectedPort(
            (namespace_of(rule.source), rule.protection.service, rule.protection.port),
            frozenset(rule.protection.trusted_namespaces),
            rule.source.rpartition("/")[2],
        )
        for rule in host.rules
        if rule.protection.service
    }


def service_ports(host: routes.Host) -> set[ServicePort]:
    """Returns the Service ports to which a host's rules and its stream forward.

    A backend whose reference to a Service is invalid has an empty `service`, and is skipped.
    """
    backends = (*host.stream.backends, *(backend for rule in host.rules for backend in backends_of(rule)))
    return {(backend.namespace, backend.service, backend.port) for backend in backends if backend.service}


def backends_of(rule: routes.Rule) -> Iterator[routes.Backend]:
    """Yields a rule's backends, and those to which the proxy sends requests of its own for that rule."""
    backends = [*rule.backends, rule.canary.backend] if rule.HasField("canary") else rule.backends
    for backend in backends:
        yield from _with_fallbacks_and_mirrors(backend)
    if rule.HasField("filters"):
        yield from (mirror.destination.backend for mirror in rule.filters.mirrors)
    if rule.HasField("error_pages"):
        yield rule.error_pages.backend
    if rule.HasField("access"):
        yield rule.access.external.destination.backend


def _with_fallbacks_and_mirrors(backend: routes.Backend) -> Iterator[routes.Backend]:
    yield backend
    if backend.HasField("access"):
        yield backend.access.external.destination.backend
    if backend.HasField("filters"):
        yield from (mirror.destination.backend for mirror in backend.filters.mirrors)
    if backend.HasField("fallback"):
        yield from _with_fallbacks_and_mirrors(backend.fallback)
