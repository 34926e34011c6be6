"""Finds the addresses at which an application answers. Pure."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.objects.network.exposing import addresses_of, guessed_scheme, port_of, routes_of
from orchestra.pb import core, networking

ADDRESSES_MAX: Final = 6

# Returns the URLs at which Gateways lead to some Services of a namespace.
UrlsOf = Callable[[str, Collection[str]], Iterable[str]]


class Addresses(NamedTuple):
    """The addresses of an application. Those of Gateways stand apart, because they need other rights."""

    # Its URLs, and then its addresses inside the cluster.
    built_in: list[str]
    of_gateways: list[str]


def no_urls(namespace: str, services: Collection[str]) -> Iterable[str]:
    """The UrlsOf of a cluster whose Gateways are not known."""
    return ()


def selects(service: core.Service, labels: Mapping[str, str]) -> bool:
    """Whether a Service leads to pods with these labels."""
    selector = service.spec.selector
    return bool(selector) and all(labels.get(key) == value for key, value in selector.items())


def addresses_for(
    labels: Mapping[str, str],
    services: Sequence[core.Service],
    ingresses: Sequence[networking.Ingress],
    gateway_urls: UrlsOf,
) -> Addresses:
    """Returns the addresses of the pods with these labels. The objects are those of their namespace."""
    own = [each for each in services if selects(each, labels)]
    names = {each.metadata.name for each in own}
    return Addresses(
        _first((*_urls(names, ingresses), *_of_services(own))),
        _first(gateway_urls(own[0].metadata.namespace, names)) if own else [],
    )


def _first(found: Iterable[str]) -> list[str]:
    return list(islice(dict.fromkeys(found), ADDRESSES_MAX))


def _urls(services: set[str], ingresses: Sequence[networking.Ingress]) -> Iterator[str]:
    for ingress in ingresses if services else ():
        # An Ingress without an address is served by nobody.
        for address in addresses_of(ingress)[:1]:
            for route in routes_of(ingress):
                if route.service in services and "*" not in route.host:
                    host = route.host or (f"[{address}]" if ":" in address else address)
                    yield route._replace(host=host).url(port_of(ingress, has_tls=route.has_tls))


def _of_services(services: Sequence[core.Service]) -> Iterator[str]:
    for service in services:
        for each in service.status.loadBalancer.ingress[:1]:
            for port in service.spec.ports:
                yield f"{guessed_scheme(port)}://{host_port(each.ip or each.hostname, port.port)}"
    for service in services:
        name = f"{service.metadata.name}.{service.metadata.namespace}"
        for port in service.spec.ports:
            yield f"{name}:{port.port}" + f" (node port {port.nodePort})" * bool(port.nodePort)
