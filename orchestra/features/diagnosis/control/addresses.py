"""Finds the URLs and addresses of an application, for its card in the overview. It does no I/O.

The addresses come from the Services that select its pods, and from the Ingresses and HTTPRoutes that lead to
those Services.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port, is_loopback
from orchestra.features.ingress.model.exposing import addresses_of, port_of, routes_of
from orchestra.features.ingress.model.path_patterns import literal_prefix
from orchestra.objects.network.http_routes import guessed_scheme
from orchestra.objects.network.published_ports import host_ip_of, publishes_ports
from orchestra.pb import core, networking

# The most entries in each of the two lists of `Addresses`.
ADDRESSES_MAX: Final = 6

# Takes a namespace and names of its Services, and returns the URLs at which Gateways lead to those Services.
GatewayUrlLookup = Callable[[str, Collection[str]], Iterable[str]]


class Addresses(NamedTuple):
    """The addresses of an application.

    Gateway URLs are separate, because only users who may list HTTPRoutes and Gateways get to see them.
    """

    # The addresses from Kubernetes' built-in kinds, Ingress and Service: first the URLs of Ingresses and load
    # balancers, then the addresses inside the cluster.
    built_in: list[str]
    of_gateways: list[str]
    # The Services that select its pods, as NAMESPACE/NAME.
    services: list[str]


def no_urls(namespace: str, services: Collection[str]) -> Iterable[str]:
    """A GatewayUrlLookup that finds nothing. The dashboard uses it while it does not watch Gateways."""
    return ()


def selects(service: core.Service, labels: Mapping[str, str]) -> bool:
    """Whether a Service's selector matches these labels. A Service without a selector matches no pod."""
    selector = service.spec.selector
    return bool(selector) and all(labels.get(key) == value for key, value in selector.items())


def addresses_for(
    labels: Mapping[str, str],
    services: Sequence[core.Service],
    ingresses: Sequence[networking.Ingress],
    gateway_urls: GatewayUrlLookup,
) -> Addresses:
    """Returns the addresses of the pods with these labels. All objects must be from the pods' namespace."""
    selecting = [each for each in services if selects(each, labels)]
    names = {each.metadata.name for each in selecting}
    return Addresses(
        _first_unique((*_ingress_urls(names, ingresses), *_service_addresses(selecting))),
        _first_unique(gateway_urls(selecting[0].metadata.namespace, names)) if selecting else [],
        [f"{each.metadata.namespace}/{each.metadata.name}" for each in selecting],
    )


def _first_unique(found: Iterable[str]) -> list[str]:
    return list(islice(dict.fromkeys(found), ADDRESSES_MAX))


def _ingress_urls(services: set[str], ingresses: Sequence[networking.Ingress]) -> Iterator[str]:
    if not services:
        return
    for ingress in ingresses:
        # An Ingress without an address in its status is not being served, so it gets no URL.
        for address in addresses_of(ingress)[:1]:
            for route in routes_of(ingress):
                if route.service in services and "*" not in route.host:
                    host = route.host or (f"[{address}]" if ":" in address else address)
                    linked = route._replace(host=host, path=_linked_path(route.path))
                    yield linked.url(port_of(ingress, has_tls=route.has_tls))


def _linked_path(path: str) -> str:
    """Returns the path for a link. Of a regular expression such as /app(/|$)(.*), that is its beginning."""
    is_pattern = any(character in path for character in "(*?[")
    return (literal_prefix(path) or "/") if is_pattern else path


def _service_addresses(services: Sequence[core.Service]) -> Iterator[str]:
    for service in services:
        for each in service.status.loadBalancer.ingress[:1]:
            host = each.ip or each.hostname
            if publishes_ports(service) and is_loopback(host_port(host, 0)):
                # A node of `orchestra up` has a loopback address, but publishes at all of the machine's.
                host = host_ip_of(service) or "0.0.0.0"
            for port in service.spec.ports:
                yield f"{guessed_scheme(port)}://{host_port(host, port.port)}"
    for service in services:
        name = f"{service.metadata.name}.{service.metadata.namespace}"
        for port in service.spec.ports:
            node_port = f" (node port {port.nodePort})" if port.nodePort else ""
            yield f"{name}:{port.port}{node_port}"
