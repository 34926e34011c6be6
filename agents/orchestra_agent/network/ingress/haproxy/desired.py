"""All that a node's HAProxy is to serve. Pure."""

from collections.abc import Mapping
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.pb import routes_v1_pb2 as routes

# (front, name, one_label)
HostKey = tuple[str, str, bool]
# (namespace, service, the Service's port)
ServicePort = tuple[str, str, int]
# (address, port)
Address = tuple[str, int]


@dataclass(frozen=True)
class Listener:
    """A front, and where it listens on this node."""

    front: routes.Front
    # "0.0.0.0" stands for all IPv4 addresses, and "::" for all IPv6 addresses and no others.
    addresses: tuple[Address, ...]


@dataclass(frozen=True)
class Wanted:
    """A whole state. Its values are compared by identity first, so replace one and never change it."""

    # By Front.name. Hosts of other fronts are not served.
    listeners: Mapping[str, Listener] = field(default_factory=dict)
    hosts: Mapping[HostKey, routes.Host] = field(default_factory=dict)
    # The PEM of each Certificate.name.
    certificates: Mapping[str, bytes] = field(default_factory=dict)
    # Where new requests may go. A missing port has no endpoints. An ExternalName's address is its name.
    endpoints: Mapping[ServicePort, frozenset[Address]] = field(default_factory=dict)
    # The addresses from which the proxy connects to endpoints, at most one of each family.
    sources: tuple[str, ...] = ()
    # The ports of Services that may sleep. While one has no endpoints, its requests go to the agent.
    waking: frozenset[ServicePort] = frozenset()


@dataclass(frozen=True)
class Counters:
    """What HAProxy's workers say of their requests at one moment. Idle connections are not in it."""

    # It changes at each reload, when the other counters begin again.
    reloads: int
    # The newest worker's open requests and all its requests so far, for the ports that have been waking.
    requests: Mapping[ServicePort, tuple[int, int]]
    # The endpoints at which old workers still have a request or a WebSocket.
    busy_before: frozenset[Address] = frozenset()


def host_key(host: routes.Host) -> HostKey:
    """What names a host."""
    return host.front, host.name, host.one_label


def service_ports(host: routes.Host) -> set[ServicePort]:
    """The ports whose endpoints a host needs."""
    return {
        (backend.namespace, backend.service, backend.port)
        for rule in host.rules
        for backend in rule.backends
        if backend.service
    }
