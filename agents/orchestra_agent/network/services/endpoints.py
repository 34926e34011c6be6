"""Chooses the endpoints to which a node sends a Service's new connections, as kube-proxy does.

The node's nftables rules, its ingress proxy and its userspace proxy all get their endpoints from
`endpoints_of`.

In a cluster of several sites, a node prefers the endpoints at its own site. By default they only get a higher
weight, because Kubernetes' conformance tests expect that a client reaches more than one endpoint.

Source: Kubernetes, "Virtual IPs and Service Proxies".
"""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.objects.network.endpoint_weights import SHARES_MAX, weight_of
from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import core, discovery

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
_MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by"
_SLICE_CONTROLLER = "endpointslice-controller.k8s.io"
_HEADLESS_LABEL = "service.kubernetes.io/headless"
# The nodes ignore a Service with one of these labels, so that another proxy can serve it.
_UNPROXIED_LABELS = ("service.kubernetes.io/service-proxy-name", _HEADLESS_LABEL)
# Kubernetes' default for sessionAffinityConfig.clientIP.timeoutSeconds: three hours.
_AFFINITY_SECONDS_DEFAULT = 10_800
_TYPES_WITH_NODE_PORTS = ("NodePort", "LoadBalancer")
# The weight of an endpoint at this node's site, where one at another site has the weight 1. Kubernetes'
# networking tests give a client about 35 attempts to reach every endpoint, so it cannot be much higher.
SITE_WEIGHT = 4
# By the name and the protocol of a Service's port: each slice that has the port, with its number there.
PortIndex = dict[tuple[str, str], list[tuple[discovery.EndpointSlice, int]]]


@dataclass(frozen=True, slots=True, order=True)
class Address:
    """A host and a port, usually those of an endpoint."""

    host: str
    port: int
    # An endpoint with the weight N is listed N times, with the shares 0 to N - 1.
    share: int = 0


class ProxyPort(NamedTuple):
    """A port on which the userspace proxy listens."""

    port: int
    protocol: str = "TCP"
    # The address to listen on; "" for the node's address, as with a node port.
    host: str = ""


@dataclass(frozen=True, slots=True)
class ProxyRoute:
    """One port of the userspace proxy, and the endpoints to which that port forwards."""

    proxy_port: ProxyPort
    # The namespace and name of the Service.
    service: tuple[str, str]
    # The addresses of the endpoints.
    addresses: frozenset[Address]
    # How long a client stays with its endpoint; 0 without session affinity.
    affinity_seconds: int = 0
    # False if the proxy has stopped listening, because a hostNetwork pod needs the same port number. Clients
    # that connected earlier, and are waiting for a pod to start, are still forwarded to `addresses`.
    listens: bool = True
    # Whether the port is the Service's own port number, which has its own default exposure.
    is_published: bool = False


def is_served_by_other_proxy(service: core.Service) -> bool:
    """Whether a label exempts a Service from forwarding by the nodes. DNS still resolves its name."""
    return any(label in service.metadata.labels for label in _UNPROXIED_LABELS)


def is_from_selector(slice_: discovery.EndpointSlice) -> bool:
    """Whether a slice lists the pods of a selector. Its controller reverts any change by a user.

    To save space, the masters may send these slices without the label. All other slices always have it.
    """
    return slice_.metadata.labels.get(_MANAGED_BY_LABEL, _SLICE_CONTROLLER) == _SLICE_CONTROLLER


def proxied_slices(
    service: core.Service, slices: Collection[discovery.EndpointSlice]
) -> Collection[discovery.EndpointSlice]:
    """Returns the slices to which a Service's addresses lead: as in kube-proxy, those not labelled headless.

    All slices of a headless Service have that label, and still serve the routes that name the Service.
    """
    if service.spec.clusterIP == "None":
        return slices
    return [each for each in slices if _HEADLESS_LABEL not in each.metadata.labels]


def proxied_ports(service: core.Service) -> list[core.ServicePort]:
    """Returns the ports that the userspace proxy can serve. It supports TCP and UDP, but not SCTP."""
    if is_served_by_other_proxy(service):
        return []
    return [port for port in service.spec.ports if port.protocol in ("", "TCP", "UDP")]


def node_ports(service: core.Service) -> list[tuple[ProxyPort, core.ServicePort]]:
    """Returns the node ports that the userspace proxy can serve, each with its port in the Service's spec."""
    ports = proxied_ports(service) if service.spec.type in _TYPES_WITH_NODE_PORTS else []
    return [(ProxyPort(port.nodePort, port.protocol or "TCP"), port) for port in ports if port.nodePort]


def routes_of(
    service: core.Service,
    slices: Collection[discovery.EndpointSlice],
    node: str,
    *,
    ports: Iterable[tuple[ProxyPort, core.ServicePort]] | None = None,
    zone: str = "",
    offline: bool = False,
    external: bool = False,
    site_nodes: Collection[str] = (),
) -> list[ProxyRoute]:
    """Returns the userspace proxy's route for each of `ports`, which default to the Service's node ports.

    `node`, `zone`, `offline` and `site_nodes` have the same meaning as for `endpoints_of`. `external` means
    that all `ports` are for clients outside the cluster, even those with a `host`.
    """
    spec = service.spec
    key = (service.metadata.namespace, service.metadata.name)
    if ports is None:
        ports = node_ports(service)
    slices = proxied_slices(service, slices)
    routes = []
    choose = partial(
        endpoints_of,
        slices=slices,
        node=node,
        zone=zone,
        offline=offline,
        index=index_ports(slices),
        site_nodes=site_nodes,
        site_only=stays_at_site(service),
    )
    for proxy_port, port in ports:
        # `host` is empty for a node port. Otherwise it is a loopback address that stands in for the cluster
        # IP, on a node where cluster IPs are unreachable, for example because the agent does not run as root.
        replaces_cluster_ip = bool(proxy_port.host) and not external
        policy = spec.internalTrafficPolicy if replaces_cluster_ip else spec.externalTrafficPolicy
        is_local = policy == "Local"
        addresses = choose(port, local_only=is_local)
        if is_local and not addresses and service_may_sleep(slices):
            # A client may be waiting on this node for a pod that then starts on another, so ignore "Local".
            addresses = choose(port)
        routes.append(ProxyRoute(proxy_port, key, addresses, affinity_seconds(service)))
    return routes


def affinity_seconds(service: core.Service) -> int:
    """Returns how long a client stays with its endpoint, or 0 without session affinity."""
    if service.spec.sessionAffinity != "ClientIP":
        return 0
    return service.spec.sessionAffinityConfig.clientIP.timeoutSeconds or _AFFINITY_SECONDS_DEFAULT


def stays_at_site(service: core.Service) -> bool:
    """Whether a Service uses endpoints at other sites only if it has none at the client's site.

    With session affinity, a client that was sent to another site once would stay there for hours.
    """
    return bool(service.spec.trafficDistribution or affinity_seconds(service))


def index_ports(slices: Iterable[discovery.EndpointSlice]) -> PortIndex:
    """Indexes the ports of a Service's slices. Without that, a thousand ports take a million comparisons."""
    index: PortIndex = {}
    for slice_ in slices:
        for port in slice_.ports:
            if port.port:
                index.setdefault((port.name, port.protocol or "TCP"), []).append((slice_, port.port))
    return index


def endpoints_of(
    port: core.ServicePort,
    slices: Collection[discovery.EndpointSlice],
    node: str,
    *,
    zone: str = "",
    local_only: bool = False,
    offline: bool = False,
    index: PortIndex | None = None,
    site_nodes: Collection[str] = (),
    site_only: bool = False,
) -> frozenset[Address]:
    """Returns the endpoints to which a node sends new connections to a port of a Service.

    These are the ready endpoints. If there are none, they are the terminating endpoints that still serve.
    The EndpointSlice controller has already applied `publishNotReadyAddresses` to the conditions.

    `node` and `zone` are this node's name and zone. `local_only` means that the traffic policy is Local.
    `offline` means that the objects were loaded from this node's disk, and no master has confirmed them yet.
    Readiness may have changed, so a port without a ready endpoint uses the unready ones. A caller that asks
    about many ports passes `index_ports(slices)` as `index`.

    Endpoints on the `site_nodes`, the nodes of this node's site, have the weight SITE_WEIGHT. With
    `site_only`, other endpoints are left out if there is one at this site.
    """
    if index is None:
        index = index_ports(slices)
    name_and_protocol = (port.name, port.protocol or "TCP")
    # A Service that scales to zero holds connections for its next pod, which is safer than sending them to a
    # pod that is stopping.
    uses_terminating = not service_may_sleep(slices)
    # Each candidate is an endpoint and its port number.
    candidates = [
        (endpoint, number)
        for slice_, number in index.get(name_and_protocol, ())
        for endpoint in slice_.endpoints
        if endpoint.addresses and (uses_terminating or not endpoint.conditions.terminating)
        if not local_only or endpoint.nodeName == node or weight_of(slice_)
    ]
    chosen = [each for each in candidates if is_ready(each[0])]
    if not chosen and offline:
        chosen = [each for each in candidates if not each[0].conditions.terminating]
    if not chosen:
        # Fall back to the endpoints that are terminating, but still serving.
        chosen = [each for each in candidates if is_last_resort(each[0])]
    elif not local_only:
        chosen = _apply_topology_hints(chosen, node, zone)
    addresses = frozenset(Address(endpoint.addresses[0], number) for endpoint, number in chosen)
    # The weights that a user has given to a route's backends take precedence over the site.
    if site_nodes and not any(weight_of(slice_) for slice_, _ in index.get(name_and_protocol, ())):
        nearby = [
            Address(each.addresses[0], number) for each, number in chosen if each.nodeName in site_nodes
        ]
        if not nearby or len(nearby) == len(chosen):
            return addresses
        if site_only:
            return frozenset(nearby)
        shares = range(1, min(SITE_WEIGHT, SHARES_MAX // len(nearby)))
        return addresses.union(Address(each.host, each.port, share) for each in nearby for share in shares)
    return addresses.union(_further_shares(addresses, index.get(name_and_protocol, ())))


def _further_shares(
    chosen: frozenset[Address], slices: Iterable[tuple[discovery.EndpointSlice, int]]
) -> Iterator[Address]:
    """Yields the copies of each chosen endpoint whose weight is above 1. Each slice comes with its port."""
    for slice_, number in slices:
        weight = weight_of(slice_)
        if weight <= 1:
            continue
        for endpoint in slice_.endpoints:
            if endpoint.addresses and Address(endpoint.addresses[0], number) in chosen:
                yield from (Address(endpoint.addresses[0], number, share) for share in range(1, weight))


def is_asleep(slices: Collection[discovery.EndpointSlice]) -> bool:
    """Returns whether the Service of these slices scales to zero, and has no ready endpoint on any node."""
    return service_may_sleep(slices) and not has_ready_endpoints(slices)


def has_ready_endpoints(slices: Iterable[discovery.EndpointSlice]) -> bool:
    """Returns whether one of the slices has an endpoint that is ready and not terminating."""
    return any(
        is_ready(endpoint) and not endpoint.conditions.terminating
        for each in slices
        for endpoint in each.endpoints
    )


def _apply_topology_hints(
    candidates: list[tuple[discovery.Endpoint, int]], node: str, zone: str
) -> list[tuple[discovery.Endpoint, int]]:
    """Returns the endpoints that are hinted for this node, or else for this zone, or else all of them.

    A type of hint applies only if every endpoint has a hint of that type.
    """
    for field, local_name in (("forNodes", node), ("forZones", zone)):
        if all(getattr(endpoint.hints, field) for endpoint, _ in candidates):
            hinted = [
                (endpoint, number)
                for endpoint, number in candidates
                if any(hint.name == local_name for hint in getattr(endpoint.hints, field))
            ]
            if hinted:
                return hinted
    return candidates
