"""Leads the VPN's clients to the proxy of the gateway's node, and tells that proxy what each may use.

A client connects to the gateway's VPN address for a port of the nodes, and to the cluster IP of a Gateway's
Service for a port that only that Gateway has. The VPN's table leads both to this node's proxy, which so sees
the client's own address.

The table *admits* a client to the proxy only while the proxy has confirmed restrictions that give it no more
than its present grants. So a proxy with an older configuration, or with none for the VPN, is out of reach.
"""

import hashlib
import socket
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network, ip_address
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip
from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.objects.network import vpn
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.features.vpn.destinations import parse_resource_name
from orchestra_agent.features.vpn.route_access import (
    ALL_SERVICES,
    Grant,
    HostNames,
    RouteAccess,
    RouteIndex,
    resolve_routes,
)
from orchestra_agent.features.vpn.table import ProxyPort
from orchestra_agent.network.dns.proxy_link import (
    UNRESTRICTED,
    ProxyLink,
    RouteName,
    ServicePort,
    VpnRestrictions,
)
from orchestra_agent.network.netfilter import conntrack
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import parse_ip

_VERSIONS: Final = (4, 6)


class RoutePolicy:
    """The clients and their grants, in the form that the proxy needs.

    `public_host` is the host of the agent's --public-address, or "".
    """

    def __init__(self, config: pb.GatewayConfig, public_host: str = "") -> None:
        self.cidr = IPv4Network(config.cidr)
        # The DNS names and IP addresses that clients may dial.
        self.gateway_hosts = frozenset(filter(None, (config.endpoint_host.strip("[]"), public_host)))
        # The grants of each access, by its id, which depends only on them.
        self.accesses: dict[str, frozenset[Grant]] = {}
        ids = []
        for access in config.accesses:
            grants = frozenset(
                Grant(each.namespace, *parse_resource_name(each.resource_name)) for each in access.grants
            )
            digest = hashlib.sha256(access.SerializeToString(deterministic=True)).hexdigest()[:24]
            ids.append(UNRESTRICTED if ALL_SERVICES in grants else digest)
            self.accesses[ids[-1]] = grants
        # The id of each client's access, by each of its addresses.
        self.clients = {
            str(vpn.client_address(self.cidr, peer.address, version)): ids[peer.access]
            for peer in config.peers
            for version in _VERSIONS
        }

    def still_covers(self, address: str, grants: frozenset[Grant] | None) -> bool:
        """Whether a client has all that some grants give. None stands for unknown grants."""
        access = self.clients.get(address)
        if access is None or grants is None:
            return False
        return access == UNRESTRICTED or grants <= self.accesses[access]


class _Resolved(NamedTuple):
    """What follows from a policy and one revision of the routes."""

    revision: int
    restrictions: VpnRestrictions
    accesses: Mapping[str, RouteAccess]
    names: HostNames
    # The cluster IPs of the Service in front of each front, by the front's name.
    cluster_ips: Mapping[str, list[Ip]]


def _is_front_service(service: core.Service) -> bool:
    return service.metadata.labels.get(MANAGED_BY) == MANAGER


class RouteGuard:
    """`changed` is called when the result of `admitted` or `proxy_ports` may have changed."""

    def __init__(self, link: ProxyLink, catalog: ServiceCatalog, changed: Callable[[], None]) -> None:
        self._link = link
        self._catalog = catalog
        self._changed = changed
        # Called with the addresses of all clients.
        self.on_clients: Callable[[frozenset[str]], None] = lambda addresses: None
        self._policy: RoutePolicy | None = None
        # The IP versions of the node's pod network.
        self.versions: tuple[int, ...] = ()
        # The grants of the accesses that the proxy may have: the policy's, and those it last confirmed.
        self._known: dict[str, frozenset[Grant]] = {}
        self._resolved: _Resolved | None = None
        # The Services from which `_resolved` was computed, as they were then.
        self._used_services: dict[ServiceKey, core.Service | None] = {}
        link.restrictions = self._restrictions
        link.resolve = self._resolve
        link.served_changed = changed
        catalog.subscribe(self._service_changed)

    def set_policy(self, policy: RoutePolicy | None) -> None:
        """Hands a policy to the proxy. None lifts the restrictions, so the clients must be gone by then."""
        if policy is self._policy:
            return
        self._policy = policy
        self.on_clients(frozenset(policy.clients if policy else ()))
        confirmed = set(self._confirmed_clients().values())
        self._known = {access: grants for access, grants in self._known.items() if access in confirmed}
        self._known |= {} if policy is None else policy.accesses
        self._invalidate()

    def _invalidate(self) -> None:
        self._resolved = None
        self._link.reconfigure()

    def _service_changed(self, key: ServiceKey) -> None:
        if self._resolved is None:
            return
        service = self._catalog.service(key)
        is_used = key in self._used_services or (service is not None and _is_front_service(service))
        if is_used and service != self._used_services.get(key):
            self._invalidate()
            self._changed()

    def _confirmed_clients(self) -> Mapping[str, str]:
        served = self._link.served
        return {} if served is None or served.restrictions is None else served.restrictions.clients

    def admitted(self, policy: RoutePolicy) -> frozenset[str]:
        """Returns the addresses of the clients that may connect to the proxy under a policy."""
        confirmed = self._confirmed_clients().items()
        return frozenset(
            address for address, access in confirmed if policy.still_covers(address, self._known.get(access))
        )

    def demoted(self, policy: RoutePolicy) -> list[str]:
        """Returns the addresses of the clients that lose a grant if `policy` replaces the current one."""
        old = self._policy
        if old is None or old is policy:
            return []
        return [
            each
            for each, access in old.clients.items()
            if not policy.still_covers(each, old.accesses[access])
        ]

    def is_over_limit(self, address: str) -> bool:
        """Whether a client gets no route, because its access covers too many."""
        resolved = self._current()
        if resolved is None:
            return False
        access = resolved.accesses.get(resolved.restrictions.clients.get(address, ""))
        return access is not None and access.is_over_limit

    def proxy_ports(self) -> frozenset[ProxyPort]:
        """Returns where clients reach the fronts that the proxy serves."""
        if self._link.routes is None:
            return frozenset()
        return frozenset(
            port for front in self._link.routes.fronts.values() for port in self._ports_of(front)
        )

    def entry_addresses(self) -> set[str]:
        """Returns all addresses at which clients may have connected to the proxy."""
        resolved = self._current()
        if self._policy is None or resolved is None:
            return set()
        own = (vpn.gateway_address(self._policy.cidr, version) for version in _VERSIONS)
        return {*map(str, own), *(str(ip) for ips in resolved.cluster_ips.values() for ip in ips)}

    def _entry_ips(self, front: routes.Front) -> list[Ip]:
        resolved = self._current()
        if self._policy is None or resolved is None:
            return []
        if front.target_port:
            return resolved.cluster_ips.get(front.name, [])
        return [vpn.gateway_address(self._policy.cidr, version) for version in self.versions]

    def _ports_of(self, front: routes.Front) -> Iterator[ProxyPort]:
        served = self._link.served
        listening = () if served is None else served.listening.get(front.name, ())
        listeners = [(ip, port) for host, port in listening if (ip := parse_ip(host)) is not None]
        for entry in self._entry_ips(front):
            # The kernel translates neither between IP families, nor to ::1.
            for ip, port in listeners:
                if ip.version == entry.version and not (ip.version == 6 and ip.is_loopback):
                    yield ProxyPort(entry, front.port, entry if ip.is_unspecified else ip, port)
                    break

    def _restrictions(self) -> VpnRestrictions | None:
        resolved = self._current()
        return None if resolved is None else resolved.restrictions

    def _resolve(self, name: str, client: str) -> RouteName | None:
        """Returns what a name means to a DNS client, or None if it gets the usual answer."""
        resolved = self._current()
        if self._policy is None or resolved is None or self._link.routes is None:
            return None
        hosts = resolved.names.most_specific(name)
        # A client that looks its endpoint up again must not get an address inside the tunnel.
        if not hosts or name in self._policy.gateway_hosts:
            return None
        access = self._policy.clients.get(client)
        if access is None:
            return None
        if access != UNRESTRICTED:
            hosts = [each for each in hosts if each in resolved.accesses[access].hosts]
        node_routes = self._link.routes
        fronts = [node_routes.fronts[front] for front, _, _ in sorted(hosts) if front in node_routes.fronts]
        return RouteName(
            tuple(ip.packed for ip in self._common_entry_ips(fronts)),
            is_private=any(self._link.has_private_route(node_routes.hosts[each]) for each in hosts),
            gateway_hosts=self._policy.gateway_hosts,
        )

    def _common_entry_ips(self, fronts: Collection[routes.Front]) -> list[Ip]:
        """Returns the addresses for a name with routes at these fronts: the gateway's, or one Gateway's."""
        node_ports = {front.port for front in fronts if not front.target_port}
        # The nodes may serve only some ports of a Gateway.
        for front in sorted(fronts, key=lambda each: (each.port in node_ports, each.target_port)):
            if self._link.served is None:
                # The table and the proxy from before the agent's restart are still at work.
                return self._entry_ips(front)
            if addresses := [port.ip for port in self._ports_of(front)]:
                return addresses
        return []

    def _current(self) -> _Resolved | None:
        node_routes = self._link.routes
        if self._policy is None or node_routes is None:
            return None
        if self._resolved is None or self._resolved.revision != node_routes.revision:
            self._used_services = {}
            services = dict(self._front_services(node_routes.fronts.values()))
            restricted = {key: grants for key, grants in self._policy.accesses.items() if key != UNRESTRICTED}
            accesses = {}
            if restricted:
                ports = {
                    name: (each.metadata.namespace, each.metadata.name, node_routes.fronts[name].port)
                    for name, each in services.items()
                }
                accesses = resolve_routes(RouteIndex(node_routes.hosts, ports), restricted, self._port_name)
            ranges = tuple(str(vpn.client_range(self._policy.cidr, version)) for version in _VERSIONS)
            permitted = {key: access.permitted for key, access in accesses.items()}
            self._resolved = _Resolved(
                node_routes.revision,
                VpnRestrictions(ranges, self._policy.clients, permitted),
                accesses,
                HostNames(node_routes.hosts),
                {
                    name: list(filter(None, map(parse_ip, each.spec.clusterIPs)))
                    for name, each in services.items()
                },
            )
        return self._resolved

    def _port_name(self, port: ServicePort) -> str | None:
        service = self._used_services[port[:2]] = self._catalog.service(port[:2])
        ports = () if service is None else service.spec.ports
        return next(
            (each.name for each in ports if (each.port, each.protocol or "TCP") == (port[2], "TCP")), None
        )

    def _front_services(self, fronts: Iterable[routes.Front]) -> Iterator[tuple[str, core.Service]]:
        """Yields the name of each front that has a Service in front of it, with that Service."""
        # By (namespace, port, target port).
        services = {}
        for service in filter(_is_front_service, self._catalog.all_services()):
            namespace = service.metadata.namespace
            self._used_services[namespace, service.metadata.name] = service
            for port in service.spec.ports:
                if port.protocol == "TCP":
                    services[namespace, port.port, port.targetPort.intVal] = service
        for front in fronts:
            namespace = front.name.partition("/")[0] if front.target_port else "kube-system"
            key = namespace, front.port, front.target_port or front.port
            if key in services:
                yield front.name, services[key]


def forget_connections(clients: Collection[str], destinations: Collection[str]) -> None:
    """Deletes the tracking of some clients' TCP connections, which the table then resets. It blocks.

    Raises: OSError.
    """
    families = {socket.AF_INET if ip_address(each).version == 4 else socket.AF_INET6 for each in clients}
    # The dump is still being read during the deletions, so they use a second socket.
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in families:
            for flow in map(conntrack.decode_entry, conntrack.dump_entries(listing, family)):
                is_tcp = flow.protocol == socket.IPPROTO_TCP
                if is_tcp and flow.client.host in clients and flow.original_destination.host in destinations:
                    conntrack.delete(deleting, flow)
