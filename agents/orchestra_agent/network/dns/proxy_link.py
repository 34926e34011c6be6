"""Connects the VPN's gateway to the proxy and the DNS server of its node. Each of the three starts on demand.

The gateway says which routes each client may use, and the proxy confirms what it enforces. The gateway lets a
client through to the proxy only after that confirmation.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from orchestra.pb import routes_v1_pb2 as routes
    from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion, Name

# These three are as in `features/ingress/haproxy/desired.py`.
HostKey = tuple[str, str, bool]
ServicePort = tuple[str, str, int]
Address = tuple[str, int]
# A route as KIND/NAMESPACE/NAME, and a request's Service, or None if the proxy responds itself.
Target = tuple[str, ServicePort | None]
# Asks upstream DNS.
Ask = Callable[["DnsQuestion"], Awaitable["DnsAnswer"]]
# Returns the packed addresses at which a client reaches the proxy under a name. Without any, it gets the
# usual answer.
RouteAddresses = Callable[["Name", str, Ask], Awaitable[tuple[bytes, ...]]]
# Stands in place of the id of an access that covers all Services.
UNRESTRICTED: Final = "all"


class PermittedRoutes(NamedTuple):
    """What the clients with one access may use."""

    targets: frozenset[Target] = frozenset()
    # The hosts whose connections are forwarded whole.
    streams: frozenset[HostKey] = frozenset()


class VpnRestrictions(NamedTuple):
    """What the proxy enforces. An address in `ranges` that is no client gets nothing."""

    ranges: tuple[str, ...]
    # The id of each client's access, by each of the client's addresses.
    clients: Mapping[str, str]
    # By the id of the access. UNRESTRICTED has no entry.
    permitted: Mapping[str, PermittedRoutes]


class ServedByProxy(NamedTuple):
    """The configuration of the running proxy. Both fields are empty if none runs."""

    restrictions: VpnRestrictions | None
    # The addresses on which each front listens, by its name.
    listening: Mapping[str, tuple[Address, ...]]


class RouteName(NamedTuple):
    """What a route's host name means to one DNS client. The VPN decides whether that applies."""

    # The packed addresses at which the client reaches the proxy. Without any, it gets the usual answer.
    addresses: tuple[bytes, ...] = ()
    # Whether one of the name's routes refuses strangers.
    is_private: bool = False
    # The DNS names and IP addresses at which the internet reaches the gateway.
    gateway_hosts: frozenset[str] = frozenset()


class NodeRoutes(Protocol):
    """The routes that the node has."""

    fronts: "dict[str, routes.Front]"
    hosts: "dict[HostKey, routes.Host]"
    # Increases with each change.
    revision: int


class ProxyLink:
    """On a node that is no gateway, the callbacks keep their defaults, which do nothing."""

    def __init__(self) -> None:
        # The proxy's manager sets these three. `reconfigure` makes it call `restrictions` again.
        self.routes: NodeRoutes | None = None
        self.has_private_route: Callable[[routes.Host], bool] = lambda host: False
        self.reconfigure: Callable[[], None] = lambda: None
        # None while that is unknown, because the agent has restarted and no master has sent the routes yet.
        self.served: ServedByProxy | None = None
        # The gateway sets these three. See `features/vpn/route_guard.py`.
        self.restrictions: Callable[[], VpnRestrictions | None] = lambda: None
        self.resolve: Callable[[str, str], RouteName | None] = lambda name, client: None
        self.served_changed: Callable[[], None] = lambda: None

    def confirm(self, served: ServedByProxy) -> None:
        """Records what the proxy serves now."""
        if served != self.served:
            self.served = served
            self.served_changed()
