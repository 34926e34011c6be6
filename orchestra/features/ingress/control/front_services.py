"""Maintains the Services through which clients reach the nodes' proxies.

A *front Service* has one port for each front that is passed to `apply()`. It has no selector: this module
writes its EndpointSlices, whose endpoints are the nodes that serve these fronts. There is one such Service
for all Ingresses, and one for each Gateway. A Gateway's Service may also have UDP ports, whose endpoints are
not the proxies, but the pods of a UDPRoute's backends.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from ipaddress import ip_address

from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.features.ingress.control.proxies import Proxies, ProxyNode
from orchestra.features.ingress.control.udp_endpoints import UdpBackend, weighted_slices
from orchestra.informers import BY_CONTROLLER
from orchestra.objects import intstr
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ENDPOINT_SLICE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.endpoint_weights import BACKEND_NAMESPACE, ENDPOINT_WEIGHT
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.pb import core, discovery, meta
from orchestra.pb import routes_v1_pb2 as routes

# This annotation of a front Service lists the settings that the last `apply()` made, separated by spaces:
# "label:KEY", "annotation:KEY" and "address". They can then be removed without touching a user's settings.
_APPLIED_SETTINGS_ANNOTATION = "orchestra.dev/given"

# The backends of each UDP port of a Gateway.
UdpPorts = Mapping[int, Sequence[routes.Backend]]


def is_front_service(obj: ApiObject) -> bool:
    """Whether a Service or an EndpointSlice was created by `FrontServices`."""
    return bool(obj.metadata.labels.get(MANAGED_BY) == MANAGER)


def _port_name(front: routes.Front) -> str:
    if front.tcp:
        return f"tcp-{front.port}"
    return f"{'https' if front.tls else 'http'}-{front.port}"


class FrontServices:
    """Writes front Services and their EndpointSlices. Its callers decide when, in their own reconcilers.

    If the cluster has a pool of load-balancer addresses, the Services are LoadBalancers with
    `externalTrafficPolicy: Local`, so that the proxy sees the client's address. Otherwise they have only a
    cluster IP.
    """

    def __init__(self, context: ControllerContext, proxies: Proxies) -> None:
        self._proxies = proxies
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        # The caches that a controller which uses this class has to wait for.
        self.informers = (self._services, self._slices, self._cidrs)

    @property
    def has_pool(self) -> bool:
        """Whether the cluster has a pool of IPs that Orchestra itself assigns to LoadBalancer Services."""
        # The pool is stored in an annotation of the default ServiceCIDR.
        default = self._cidrs.get("", KUBERNETES)
        return default is not None and bool(ranges_of(default).pool)

    def subscribe(self, changed: Callable[[Key], None]) -> list[Callable[[], None]]:
        """Calls `changed` with the key of a front Service when it or one of its EndpointSlices changes.

        It is not called when the set of nodes that serve a front changes, so callers must watch for that
        separately. Returns the functions that unsubscribe.
        """

        def handler(old: ApiObject | None, new: ApiObject | None) -> None:
            obj = next((each for each in (new, old) if each and is_front_service(each)), None)
            if obj is not None:
                changed(
                    (obj.metadata.namespace, obj.metadata.labels.get(SERVICE_NAME_LABEL, obj.metadata.name))
                )

        return [self._services.subscribe(handler), self._slices.subscribe(handler)]

    async def apply(
        self,
        metadata: meta.ObjectMeta,
        fronts: Sequence[routes.Front],
        address: str = "",
        udp_ports: UdpPorts | None = None,
        *,
        publishes: bool = False,
    ) -> core.Service:
        """Creates or updates a Service with a port for each front and each UDP port, and returns it.

        metadata: its name, namespace, labels, annotations and owners. Labels and annotations that users
            have added are preserved.
        address: the requested `loadBalancerIP`. With "", a value that a user has set is preserved.
        publishes: whether the Service's ports answer at the nodes' own addresses.
        Raises: AlreadyExists if a user's Service has the name, and any ApiError of the writes.
        """
        key = metadata.namespace, metadata.name
        await self._writes.wait_until_cached(key, self._services, self._slices)
        service: core.Service | None = self._services.get(*key)
        if service is not None and not is_front_service(service):
            raise AlreadyExists(f'another Service has the name "{metadata.name}"')
        wanted = core.Service(metadata=metadata) if service is None else copy_of(service)
        udp_ports = udp_ports or {}
        _set_metadata(wanted, metadata, address)
        self._set_type(wanted.spec, address, has_fronts=bool(fronts), publishes=publishes)
        _set_ports(wanted.spec, fronts, udp_ports)
        if service is None:
            service = await self._writes.create(key, wanted)
        elif wanted != service:
            service = await self._writes.update(key, wanted)
        assert service is not None
        await self._reconcile_slices(service, fronts, udp_ports)
        return service

    async def remove(self, namespace: str, name: str) -> None:
        """Deletes a front Service if it exists. The garbage collector then deletes its EndpointSlices."""
        await self._writes.wait_until_cached((namespace, name), self._services)
        service = self._services.get(namespace, name)
        if service is not None and is_front_service(service):
            await unless_gone(self._writes.delete((namespace, name), service))
            await self._writes.wait_until_cached((namespace, name), self._services)

    def _set_type(self, spec: core.ServiceSpec, address: str, *, has_fronts: bool, publishes: bool) -> None:
        """Sets the fields that decide at which addresses a Service answers."""
        spec.ClearField("selector")
        if not spec.ipFamilyPolicy:
            spec.ipFamilyPolicy = "PreferDualStack"
        if not (publishes or self.has_pool):
            spec.type = "ClusterIP"
            return
        spec.type = "LoadBalancer"
        # With Local, only a node whose proxy is an endpoint gets the traffic. UDP ports have no such nodes.
        spec.externalTrafficPolicy = "Local" if has_fronts else "Cluster"
        if not spec.HasField("allocateLoadBalancerNodePorts"):
            spec.allocateLoadBalancerNodePorts = False
        if publishes:
            spec.loadBalancerClass = HOST_PORTS_CLASS
        elif address:
            spec.loadBalancerIP = address

    async def _reconcile_slices(
        self, service: core.Service, fronts: Sequence[routes.Front], udp_ports: UdpPorts
    ) -> None:
        key = key_of(service)
        statuses = {_port_name(front): self._proxies.front_status(front.name) for front in fronts}
        owned = self._slices.by_index(BY_CONTROLLER, service.metadata.uid)
        existing = {each.metadata.name: each for each in owned if is_front_service(each)}
        is_every_report_in = all(each.is_known for each in statuses.values())
        wanted_slices = list(self._udp_slices(service, udp_ports))
        if existing and not is_every_report_in:
            # Some nodes have not yet reported which fronts they serve, as when this controller has just
            # started. Updating the proxies' slices now would remove those nodes' endpoints.
            existing = {
                name: it for name, it in existing.items() if ENDPOINT_WEIGHT in it.metadata.annotations
            }
        else:
            wanted_slices += _desired_slices(service, {name: each.nodes for name, each in statuses.items()})
        for wanted in wanted_slices:
            if (live := existing.pop(wanted.metadata.name, None)) is None:
                await self._writes.create(key, wanted)
            elif _content(live) != _content(wanted):
                await self._writes.mutate(key, live, partial(_replace_endpoints, wanted))
        # The remaining slices are obsolete.
        for live in existing.values():
            await unless_gone(self._writes.delete(key, live))

    def _udp_slices(self, service: core.Service, udp_ports: UdpPorts) -> Iterator[discovery.EndpointSlice]:
        ready = discovery.EndpointConditions(ready=True, serving=True, terminating=False)
        for port, references in udp_ports.items():
            backends = [backend for each in references for backend in self._udp_backend(each)]
            for family in service.spec.ipFamilies:
                for content in weighted_slices(backends, family):
                    name = _slice_name(service, family, (port, content.identity))
                    ports = [(_udp_port_name(port), content.target_port)]
                    result = _empty_slice(service, name, family, ports, protocol="UDP")
                    result.metadata.annotations[ENDPOINT_WEIGHT] = str(content.weight)
                    result.metadata.annotations[BACKEND_NAMESPACE] = content.namespace
                    # Without a nodeName, an endpoint does not make its node a candidate for announcing the
                    # Service's address. That node might have no proxy for the other ports.
                    for address in content.addresses:
                        result.endpoints.add(addresses=[address], conditions=ready)
                    yield result

    def _udp_backend(self, reference: routes.Backend) -> Iterator[UdpBackend]:
        """Yields the UDP port of a Service that a route refers to, if it exists."""
        service = self._services.get(reference.namespace, reference.service)
        if service is None:
            return
        slices = self._slices.by_index(BY_SERVICE, f"{reference.namespace}/{reference.service}")
        for port in service.spec.ports:
            if (port.port, port.protocol) == (reference.port, "UDP"):
                yield UdpBackend(port.name, reference.weight, slices, reference.namespace)


def _udp_port_name(port: int) -> str:
    return f"udp-{port}"


def _set_metadata(service: core.Service, metadata: meta.ObjectMeta, address: str) -> None:
    _reset_applied_settings(service, metadata, address)
    service.metadata.labels.update({**metadata.labels, MANAGED_BY: MANAGER})
    service.metadata.annotations.update(metadata.annotations)
    del service.metadata.ownerReferences[:]
    service.metadata.ownerReferences.extend(metadata.ownerReferences)


def _set_ports(spec: core.ServiceSpec, fronts: Sequence[routes.Front], udp_ports: UdpPorts) -> None:
    """Replaces a Service's ports. The node ports that a LoadBalancer has been allocated are preserved."""
    node_ports = {(port.port, port.protocol): port.nodePort for port in spec.ports if port.nodePort}
    del spec.ports[:]
    for front in fronts:
        # Clients connect to `port` of the Service. The proxies listen on `target_port` for a Gateway's front,
        # and on `port` itself if `target_port` is 0.
        target = intstr.of(front.target_port or front.port)
        spec.ports.add(name=_port_name(front), protocol="TCP", port=front.port, targetPort=target)
    for number in udp_ports:
        spec.ports.add(name=_udp_port_name(number), protocol="UDP", port=number, targetPort=intstr.of(number))
    for port in spec.ports:
        if spec.type == "LoadBalancer" and (port.port, port.protocol) in node_ports:
            port.nodePort = node_ports[port.port, port.protocol]


def _reset_applied_settings(service: core.Service, metadata: meta.ObjectMeta, address: str) -> None:
    """Removes the settings of the previous `apply()` from a Service, and records those of this one.

    The caller then sets the labels and annotations of `metadata`, and the address.
    """
    live = service.metadata
    for setting in live.annotations.pop(_APPLIED_SETTINGS_ANNOTATION, "").split():
        field, _, key = setting.partition(":")
        if field == "address":
            service.spec.ClearField("loadBalancerIP")
        elif field == "label":
            live.labels.pop(key, None)
        else:
            live.annotations.pop(key, None)
    settings = [f"label:{key}" for key in metadata.labels]
    settings += [f"annotation:{key}" for key in metadata.annotations]
    settings.sort()
    if address:
        settings.append("address")
    if settings:
        live.annotations[_APPLIED_SETTINGS_ANNOTATION] = " ".join(settings)


def _content(endpoint_slice: discovery.EndpointSlice) -> tuple[object, ...]:
    annotations = [
        endpoint_slice.metadata.annotations.get(name) for name in (ENDPOINT_WEIGHT, BACKEND_NAMESPACE)
    ]
    return endpoint_slice.endpoints, endpoint_slice.ports, annotations


def _replace_endpoints(wanted: discovery.EndpointSlice, live: discovery.EndpointSlice) -> None:
    live.metadata.annotations.update(wanted.metadata.annotations)
    del live.endpoints[:], live.ports[:]
    live.endpoints.extend(wanted.endpoints)
    live.ports.extend(wanted.ports)


def _desired_slices(
    service: core.Service, nodes_by_port_name: Mapping[str, Sequence[ProxyNode]]
) -> Iterator[discovery.EndpointSlice]:
    """Yields an EndpointSlice for each IP family and each set of ports.

    All endpoints of a slice have the same ports, but nodes may serve a front on different port numbers.
    """
    # (node name, its addresses) -> (name of the Service's port, port number on the node) for each front.
    ports_by_node: dict[tuple[str, tuple[str, ...]], list[tuple[str, int]]] = {}
    for port_name, nodes in nodes_by_port_name.items():
        for node in nodes:
            ports_by_node.setdefault((node.name, node.addresses), []).append((port_name, node.port))
    if service.spec.type == "LoadBalancer":
        # As with MetalLB, one node with an endpoint announces the Service's IP, and so gets the traffic for
        # all its ports. It would refuse connections to a port that it does not serve. So only the nodes that
        # serve the most ports become endpoints.
        most = max(map(len, ports_by_node.values()), default=0)
        ports_by_node = {node: ports for node, ports in ports_by_node.items() if len(ports) == most}
    slices: dict[str, discovery.EndpointSlice] = {}
    for (node_name, addresses), ports in sorted(ports_by_node.items()):
        # The node's first address of each family. It is a loopback address only in a cluster that runs
        # entirely on one machine (`orchestra up`), where it works as an endpoint too.
        by_family = {f"IPv{ip.version}": str(ip) for ip in map(ip_address, reversed(addresses))}
        for family in service.spec.ipFamilies:
            if family not in by_family:
                continue
            name = _slice_name(service, family, ports)
            if name not in slices:
                slices[name] = _empty_slice(service, name, family, ports)
            ready = discovery.EndpointConditions(ready=True, serving=True, terminating=False)
            slices[name].endpoints.add(addresses=[by_family[family]], nodeName=node_name, conditions=ready)
    yield from slices.values()


def _slice_name(service: core.Service, family: str, identity: object) -> str:
    digest = hashlib.sha256(repr((service.metadata.uid, family, identity)).encode()).hexdigest()
    return f"{service.metadata.name}-{digest[:8]}"


def _empty_slice(
    service: core.Service, name: str, family: str, ports: Sequence[tuple[str, int]], protocol: str = "TCP"
) -> discovery.EndpointSlice:
    owner_meta = service.metadata
    labels = {
        SERVICE_NAME_LABEL: owner_meta.name,
        MANAGED_BY: MANAGER,
        "endpointslice.kubernetes.io/managed-by": MANAGER,
    }
    owner = meta.OwnerReference(
        apiVersion="v1", kind="Service", name=owner_meta.name, uid=owner_meta.uid, controller=True
    )
    return discovery.EndpointSlice(
        metadata=meta.ObjectMeta(
            namespace=owner_meta.namespace, name=name, labels=labels, ownerReferences=[owner]
        ),
        addressType=family,
        ports=[discovery.EndpointPort(name=each, port=port, protocol=protocol) for each, port in ports],
    )
