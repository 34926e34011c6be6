"""Keeps the routes of other namespaces from leading to the pods behind a protected Ingress.

A route may name only Services of its own namespace. But an ExternalName Service or a hand-written
EndpointSlice can lead anywhere, also by way of another Service's address or node port. The proxy would then
serve a protected application without its access control, and also past any NetworkPolicy that admits only the
proxy. So such a backend is "withheld": it gets no endpoints, and its rules respond with 500.

A Service protects only pods that it selects itself. Otherwise a tenant could take down another's application
by protecting an alias of it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from orchestra.pb import core, discovery
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.endpoints import resolve_alias
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    ProtectedPort,
    ServicePort,
    backends_of,
    service_ports,
)
from orchestra_agent.features.ingress.haproxy.tenancy import ADMIN_NAMESPACE
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import is_from_selector
from orchestra_agent.network.services.frontends import parse_ip


def withhold_protected_pods(
    desired: DesiredConfig, protected: Collection[ProtectedPort], catalog: ServiceCatalog, domain: str
) -> tuple[DesiredConfig, dict[str, str]]:
    """Returns the configuration without the withheld backends, and the reason for each affected route.

    A route is named KIND/NAMESPACE/NAME. `domain` is the cluster's DNS domain.
    """
    withheld = _withheld_backends(desired.endpoints, protected, catalog, domain) if protected else {}
    if not withheld:
        return desired, {}
    hosts = dict(desired.hosts)
    reasons = {}
    for key, host in desired.hosts.items():
        if withheld.keys().isdisjoint(service_ports(host)):
            continue
        hosts[key] = routes.Host()
        hosts[key].CopyFrom(host)
        stream = hosts[key].stream
        users = [(rule.source, list(backends_of(rule))) for rule in hosts[key].rules]
        for source, backends in (*users, (stream.source, stream.backends)):
            for backend in backends:
                owner = withheld.get((backend.namespace, backend.service, backend.port))
                if owner is not None:
                    reasons[source] = (
                        f'the Service "{backend.service}" leads to the pods of {owner[0]}/{owner[1]}, whose '
                        f"Ingress restricts access. To allow that, add {backend.namespace} to the annotation "
                        "orchestra.dev/trusted-namespaces of that Ingress"
                    )
        for rule in hosts[key].rules:
            for backend in rule.backends:
                if (backend.namespace, backend.service, backend.port) in withheld:
                    # This makes the reference invalid.
                    backend.service = ""
    endpoints = {**desired.endpoints, **dict.fromkeys(withheld, frozenset[Address]())}
    return replace(desired, hosts=hosts, endpoints=endpoints), reasons


def _withheld_backends(
    endpoints: Mapping[ServicePort, frozenset[Address]],
    protected: Collection[ProtectedPort],
    catalog: ServiceCatalog,
    domain: str,
) -> dict[ServicePort, ServicePort]:
    """Returns each backend to withhold, with the protected port to which it leads."""
    suspects = [
        each for each in endpoints if each[0] != ADMIN_NAMESPACE and may_lead_to_other_pods(catalog, each[:2])
    ]
    if not suspects:
        return {}
    by_pod = protected_ports_by_pod(catalog, protected)
    frontends = ServiceFrontends(catalog)
    withheld = {}
    for backend in suspects:
        target = resolve_alias(catalog, backend, domain)
        ports = [(*target.service, target.port)]
        ports += frontends.ports_at(endpoints[backend])
        pods = endpoints[backend].union(*(listed_endpoints(catalog, port) for port in ports))
        for each in (each for pod in sorted(pods) for each in by_pod.get(pod, ())):
            if each.port[0] != backend[0] and each.trusted_namespaces.isdisjoint(("*", backend[0])):
                withheld[backend] = each.port
                break
    return withheld


def protected_ports_by_pod(
    catalog: ServiceCatalog, protected: Collection[ProtectedPort]
) -> dict[Address, list[ProtectedPort]]:
    """Returns the protected Service ports that select each pod, by the pod's address and port."""
    by_pod: dict[Address, list[ProtectedPort]] = {}
    for each in protected:
        for pod in _selected_pods(catalog, each.port):
            by_pod.setdefault(pod, []).append(each)
    return by_pod


class ServiceFrontends:
    """Finds the Service ports to which a node forwards the connections to an address."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        # The host is "" for a node port. A node serves that at all its addresses, whatever name leads there.
        self._ports: dict[Address, list[ServicePort]] = {}
        for service in catalog.all_services():
            spec = service.spec
            balancers = (each.ip for each in service.status.loadBalancer.ingress)
            hosts = {spec.clusterIP, *spec.clusterIPs, *spec.externalIPs, *balancers} - {""}
            for port in spec.ports:
                target = service.metadata.namespace, service.metadata.name, port.port
                for host in hosts:
                    self._ports.setdefault((host, port.port), []).append(target)
                if port.nodePort:
                    self._ports.setdefault(("", port.nodePort), []).append(target)

    def ports_at(self, addresses: Iterable[Address]) -> Iterator[ServicePort]:
        for host, port in addresses:
            yield from self._ports.get((host, port), ())
            yield from self._ports.get(("", port), ())


def may_lead_to_other_pods(catalog: ServiceCatalog, key: ServiceKey) -> bool:
    """Whether a Service is an ExternalName, or may have hand-written endpoints."""
    service = catalog.service(key)
    if service is None:
        return False
    has_selector = service.spec.type != "ExternalName" and bool(service.spec.selector)
    return not has_selector or not all(map(is_from_selector, catalog.slices(key)))


def _selected_pods(catalog: ServiceCatalog, port: ServicePort) -> Iterator[Address]:
    """Yields the address and the port of each pod that a Service selects, whether it is ready or not."""
    service = catalog.service(port[:2])
    if service is not None and service.spec.selector:
        yield from _endpoints_in(filter(is_from_selector, catalog.slices(port[:2])), service, port[2])


def listed_endpoints(catalog: ServiceCatalog, port: ServicePort) -> Iterator[Address]:
    """Yields every endpoint of a Service's port, including the unready and the hand-written ones."""
    service = catalog.service(port[:2])
    if service is None:
        return
    for address, number in _endpoints_in(catalog.slices(port[:2]), service, port[2]):
        # A hand-written IPv6 address may have another spelling than the pod's.
        yield (str(parse_ip(address)) if ":" in address else address), number


def _endpoints_in(
    slices: Iterable[discovery.EndpointSlice], service: core.Service, port: int
) -> Iterator[Address]:
    if service.spec.type == "ExternalName":
        return
    names = {each.name for each in service.spec.ports if each.port == port}
    for slice_ in slices:
        for number in (each.port for each in slice_.ports if each.name in names):
            yield from ((address, number) for endpoint in slice_.endpoints for address in endpoint.addresses)
