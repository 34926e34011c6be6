"""Computes the endpoints of each port from Services and EndpointSlices. Pure.

Source: Kubernetes, "Virtual IPs and Service Proxies".
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from orchestra.base.records import dataclass
from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.objects.workloads.scale_to_zero import wakes
from orchestra.pb import core, discovery

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
# kube-proxy ignores a Service with one of these labels, so that another proxy can serve it.
_UNPROXIED_LABELS = ("service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless")
_AFFINITY_SECONDS_DEFAULT = 10_800
_ROUTED = ("NodePort", "LoadBalancer")


@dataclass(frozen=True, slots=True, order=True)
class Address:
    """Where an endpoint listens."""

    host: str
    port: int


class ProxyPort(NamedTuple):
    """A port on which the proxy listens."""

    port: int
    protocol: str = "TCP"
    # The address to listen at; "" for the node's address.
    host: str = ""


@dataclass(frozen=True, slots=True)
class ProxyRoute:
    """One port of the proxy and its endpoints."""

    proxy_port: ProxyPort
    service: tuple[str, str]
    addresses: frozenset[Address]
    # How long a client stays with its endpoint; 0 without session affinity.
    affinity_seconds: int = 0
    # False while the port is left to a pod. The route then serves only the connections that are held.
    listens: bool = True


def is_served_by_other_proxy(service: core.Service) -> bool:
    """Whether a label tells the nodes not to forward a Service's traffic. DNS still has its name."""
    return any(label in service.metadata.labels for label in _UNPROXIED_LABELS)


def proxied_ports(service: core.Service) -> list[core.ServicePort]:
    """The ports that the proxy may serve: those whose protocol it speaks."""
    if is_served_by_other_proxy(service):
        return []
    return [port for port in service.spec.ports if port.protocol in ("", "TCP", "UDP")]


def node_ports(service: core.Service) -> list[tuple[ProxyPort, core.ServicePort]]:
    """The node ports of a Service that the proxy can serve."""
    ports = proxied_ports(service) if service.spec.type in _ROUTED else []
    return [(ProxyPort(port.nodePort, port.protocol or "TCP"), port) for port in ports if port.nodePort]


def routes_of(
    service: core.Service,
    slices: Collection[discovery.EndpointSlice],
    node: str,
    *,
    places: Iterable[tuple[ProxyPort, core.ServicePort]] | None = None,
    zone: str = "",
    offline: bool = False,
) -> list[ProxyRoute]:
    """Returns a route for each of the places, which by default are the Service's node ports.

    `offline` is passed on to `endpoints_of`, which explains it.
    """
    spec = service.spec
    key = (service.metadata.namespace, service.metadata.name)
    routes = []
    for place, port in node_ports(service) if places is None else places:
        local = (spec.internalTrafficPolicy if place.host else spec.externalTrafficPolicy) == "Local"
        addresses = endpoints_of(port, slices, node, zone=zone, local_only=local, offline=offline)
        if local and not addresses and wakes(slices):
            # A pod may wake on another node than the one that holds its client.
            addresses = endpoints_of(port, slices, node, zone=zone, offline=offline)
        routes.append(ProxyRoute(place, key, addresses, affinity_seconds(service)))
    return routes


def affinity_seconds(service: core.Service) -> int:
    """How long a client stays with its endpoint; 0 without session affinity."""
    if service.spec.sessionAffinity != "ClientIP":
        return 0
    return service.spec.sessionAffinityConfig.clientIP.timeoutSeconds or _AFFINITY_SECONDS_DEFAULT


def endpoints_of(
    port: core.ServicePort,
    slices: Collection[discovery.EndpointSlice],
    node: str,
    *,
    zone: str = "",
    local_only: bool = False,
    offline: bool = False,
) -> frozenset[Address]:
    """Returns the endpoints to which a node sends new connections to a port of a Service.

    These are the ready ones. If there are none, they are the terminating ones that still serve, as with
    kube-proxy. The controller has already applied `publishNotReadyAddresses` to the conditions.

    `local_only` says that the traffic policy is Local. `offline` says that the objects come from this node's
    disk, so that readiness may have changed. A port without any ready endpoint then gets the unready ones.
    """
    wanted = (port.name, port.protocol or "TCP")
    # A Service that wakes holds connections for its next pod, which is safer than a pod that is stopping.
    uses_terminating = not wakes(slices)
    listed = [
        (endpoint, each.port)
        for slice_ in slices
        for each in slice_.ports
        if each.port and (each.name, each.protocol or "TCP") == wanted
        for endpoint in slice_.endpoints
        if endpoint.addresses and (uses_terminating or not endpoint.conditions.terminating)
        if not local_only or endpoint.nodeName == node
    ]
    chosen = [each for each in listed if is_ready(each[0])]
    if not chosen and offline:
        chosen = [each for each in listed if not each[0].conditions.terminating]
    if not chosen:
        chosen = [each for each in listed if is_last_resort(each[0])]
    elif not local_only:
        chosen = _nearest(chosen, node, zone)
    return frozenset(Address(endpoint.addresses[0], number) for endpoint, number in chosen)


def is_asleep(slices: Collection[discovery.EndpointSlice]) -> bool:
    """Returns whether a Service wakes, and no node has an endpoint that takes new connections."""
    return wakes(slices) and not has_ready_endpoints(slices)


def has_ready_endpoints(slices: Iterable[discovery.EndpointSlice]) -> bool:
    """Returns whether one of the slices has an endpoint that is ready and not terminating."""
    return any(
        is_ready(endpoint) and not endpoint.conditions.terminating
        for each in slices
        for endpoint in each.endpoints
    )


def _nearest(
    listed: list[tuple[discovery.Endpoint, int]], node: str, zone: str
) -> list[tuple[discovery.Endpoint, int]]:
    """Follows the topology hints. They count only when every endpoint has them."""
    for field, here in (("forNodes", node), ("forZones", zone)):
        if all(getattr(endpoint.hints, field) for endpoint, _ in listed):
            near = [each for each in listed if any(h.name == here for h in getattr(each[0].hints, field))]
            if near:
                return near
    return listed
