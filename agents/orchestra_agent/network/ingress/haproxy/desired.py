"""The input and output types of this package: what a node's HAProxy should serve, and its request counters.

The routes come from Ingresses and Gateway API objects, in the model of `routes_v1.proto`. There a front is
one listening port, and a host is one host name on a front, with its rules. `manager.py` in the package above
builds a `DesiredConfig`, and `proxy.py` applies it.
"""

from collections.abc import Mapping
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.pb import routes_v1_pb2 as routes

# (the front's name, the host name, whether a wildcard in it matches exactly one label)
HostKey = tuple[str, str, bool]
# (namespace, service, the Service's port)
ServicePort = tuple[str, str, int]
# (address, port)
Address = tuple[str, int]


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
    # The addresses from which the proxy connects to endpoints, at most one of each IP family.
    sources: tuple[str, ...] = ()
    # The ports of Services whose workloads are scaled to zero replicas while they are unused. While such a
    # port has no endpoints, the agent (the node daemon) keeps its requests waiting until a pod is ready.
    scale_to_zero_ports: frozenset[ServicePort] = frozenset()


@dataclass(frozen=True)
class RequestCounters:
    """One reading of the request counters of HAProxy's worker processes. Idle connections are not counted."""

    # How often HAProxy has reloaded. Each reload starts a new worker, whose counters start at zero.
    reloads: int
    # The newest worker's open requests and total requests, for each port that is in `scale_to_zero_ports`, or
    # was so earlier and still has a backend in HAProxy.
    requests: Mapping[ServicePort, tuple[int, int]]
    # The endpoints to which workers from before a reload still have a request or a WebSocket open.
    old_worker_endpoints: frozenset[Address] = frozenset()


def host_key(host: routes.Host) -> HostKey:
    """Returns the key that identifies a host."""
    return host.front, host.name, host.one_label


def service_ports(host: routes.Host) -> set[ServicePort]:
    """Returns the Service ports to which a host's rules forward."""
    return {
        (backend.namespace, backend.service, backend.port)
        for rule in host.rules
        for backend in rule.backends
        if backend.service
    }
