"""Services that lead to fronts. They have no selector: their endpoints are the nodes that serve."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from ipaddress import ip_address

from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.edge.proxies import Proxies, ProxyNode
from orchestra.objects import intstr
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ENDPOINT_SLICE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.proxy_targets import SERVICE_NAME
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.pb import core, discovery, meta
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.store.informer import BY_CONTROLLER

_GIVEN = "orchestra.dev/given"
_MANAGED_BY = "app.kubernetes.io/managed-by"
_MANAGER = "orchestra-edge"


def is_ours(obj: ApiObject) -> bool:
    """Whether a Service or an EndpointSlice is one of `FrontServices`."""
    return bool(obj.metadata.labels.get(_MANAGED_BY) == _MANAGER)


def _port_name(front: routes.Front) -> str:
    return f"{'https' if front.tls else 'http'}-{front.port}"


class FrontServices:
    """Writes such Services and their EndpointSlices, when a part's reconcile asks for it.

    With a load-balancer pool they are LoadBalancers with the policy Local, so that the proxy sees the
    client's address. Else they have only a cluster IP.
    """

    def __init__(self, context: ControllerContext, proxies: Proxies) -> None:
        self._proxies = proxies
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._services = context.informers.of(SERVICE)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._cidrs = context.informers.of(SERVICE_CIDR)
        self.informers = (self._services, self._slices, self._cidrs)

    @property
    def has_pool(self) -> bool:
        """Whether the cluster has addresses for load balancers. `informers[2]` tells of a change."""
        default = self._cidrs.get("", KUBERNETES)
        return default is not None and bool(ranges_of(default).pool)

    def subscribe(self, changed: Callable[[Key], None]) -> list[Callable[[], None]]:
        """Calls `changed` with the key of each such Service when it or one of its slices changes.

        keep() is also due at `Edge.serving_changed`. Returns the functions that unsubscribe.
        """

        def handler(old: ApiObject | None, new: ApiObject | None) -> None:
            if (obj := next((each for each in (new, old) if each and is_ours(each)), None)) is not None:
                changed((obj.metadata.namespace, obj.metadata.labels.get(SERVICE_NAME, obj.metadata.name)))

        return [self._services.subscribe(handler), self._slices.subscribe(handler)]

    async def keep(
        self, metadata: meta.ObjectMeta, fronts: Sequence[routes.Front], address: str = ""
    ) -> core.Service:
        """Creates or corrects a Service with a port for each front, and returns it.

        metadata: its name, namespace, labels, annotations and owners. Labels and annotations of others stay.
        address: the load balancer's wished address. Without it, one that a user has set on the Service stays.
        Raises: AlreadyExists if a user's Service has the name, and what writes raise.
        """
        key = metadata.namespace, metadata.name
        await self._writes.wait_until_cached(key, self._services, self._slices)
        service: core.Service | None = self._services.get(*key)
        if service is not None and not is_ours(service):
            raise AlreadyExists(f'another Service has the name "{metadata.name}"')
        wanted = core.Service(metadata=metadata) if service is None else copy_of(service)
        self._correct(wanted, metadata, fronts, address)
        if service is None:
            service = await self._writes.create(key, wanted)
        elif wanted != service:
            service = await self._writes.update(key, wanted)
        assert service is not None
        await self._keep_slices(service, fronts)
        return service

    async def remove(self, namespace: str, name: str) -> None:
        """Deletes a Service that keep() has made, if there is one. Its slices go with their owner."""
        await self._writes.wait_until_cached((namespace, name), self._services)
        service = self._services.get(namespace, name)
        if service is not None and is_ours(service):
            await unless_gone(self._writes.delete((namespace, name), service))
            await self._writes.wait_until_cached((namespace, name), self._services)

    def _correct(
        self, service: core.Service, metadata: meta.ObjectMeta, fronts: Sequence[routes.Front], address: str
    ) -> None:
        _take_back(service, metadata, address)
        service.metadata.labels.update({**metadata.labels, _MANAGED_BY: _MANAGER})
        service.metadata.annotations.update(metadata.annotations)
        del service.metadata.ownerReferences[:]
        service.metadata.ownerReferences.extend(metadata.ownerReferences)
        spec = service.spec
        spec.ClearField("selector")
        if not spec.ipFamilyPolicy:
            spec.ipFamilyPolicy = "PreferDualStack"
        if self.has_pool:
            spec.type = "LoadBalancer"
            spec.externalTrafficPolicy = "Local"
            if not spec.HasField("allocateLoadBalancerNodePorts"):
                spec.allocateLoadBalancerNodePorts = False
            if address:
                spec.loadBalancerIP = address
        else:
            spec.type = "ClusterIP"
        node_ports = {port.port: port.nodePort for port in spec.ports if port.nodePort and self.has_pool}
        del spec.ports[:]
        for front in fronts:
            target = intstr.of(front.target_port or front.port)
            port = spec.ports.add(name=_port_name(front), protocol="TCP", port=front.port, targetPort=target)
            if front.port in node_ports:
                port.nodePort = node_ports[front.port]

    async def _keep_slices(self, service: core.Service, fronts: Sequence[routes.Front]) -> None:
        key = key_of(service)
        serving = {_port_name(front): self._proxies.serving(front.name) for front in fronts}
        found = self._slices.by_index(BY_CONTROLLER, service.metadata.uid)
        stale = {each.metadata.name: each for each in found if is_ours(each)}
        if stale and not all(each.is_known for each in serving.values()):
            return
        for wanted in _slices(service, {name: each.nodes for name, each in serving.items()}):
            if (live := stale.pop(wanted.metadata.name, None)) is None:
                await self._writes.create(key, wanted)
            elif (live.endpoints, live.ports) != (wanted.endpoints, wanted.ports):
                await self._writes.mutate(key, live, partial(_replace_endpoints, wanted))
        for live in stale.values():
            await unless_gone(self._writes.delete(key, live))


def _take_back(service: core.Service, metadata: meta.ObjectMeta, address: str) -> None:
    """Removes what keep() was given last time, and notes what it is given now. What users have set stays."""
    its = service.metadata
    for word in its.annotations.pop(_GIVEN, "").split():
        field, _, key = word.partition(":")
        if field == "address":
            service.spec.ClearField("loadBalancerIP")
        else:
            (its.labels if field == "label" else its.annotations).pop(key, None)
    given = [
        *(f"label:{key}" for key in metadata.labels),
        *(f"annotation:{key}" for key in metadata.annotations),
    ]
    if words := sorted(given) + ["address"] * bool(address):
        its.annotations[_GIVEN] = " ".join(words)


def _replace_endpoints(wanted: discovery.EndpointSlice, live: discovery.EndpointSlice) -> None:
    del live.endpoints[:], live.ports[:]
    live.endpoints.extend(wanted.endpoints)
    live.ports.extend(wanted.ports)


def _slices(
    service: core.Service, serving: Mapping[str, Sequence[ProxyNode]]
) -> Iterator[discovery.EndpointSlice]:
    """One slice for each IP family and each set of ports, because nodes may serve at different ones."""
    ports: dict[tuple[str, tuple[str, ...]], list[tuple[str, int]]] = {}
    for port_name, nodes in serving.items():
        for node in nodes:
            ports.setdefault((node.name, node.addresses), []).append((port_name, node.port))
    if service.spec.type == "LoadBalancer":
        # Any node with an endpoint may announce the address, and would refuse the ports that it lacks.
        most = max(map(len, ports.values()), default=0)
        ports = {node: its_ports for node, its_ports in ports.items() if len(its_ports) == most}
    slices: dict[str, discovery.EndpointSlice] = {}
    for (node_name, addresses), its_ports in sorted(ports.items()):
        # Only the nodes of `orchestra up`, which share a machine, use an endpoint on loopback.
        usable = {f"IPv{ip.version}": str(ip) for ip in map(ip_address, reversed(addresses))}
        for family in filter(usable.__contains__, service.spec.ipFamilies):
            digest = hashlib.sha256(repr((service.metadata.uid, family, its_ports)).encode()).hexdigest()
            name = f"{service.metadata.name}-{digest[:8]}"
            if name not in slices:
                slices[name] = _empty_slice(service, name, family, its_ports)
            ready = discovery.EndpointConditions(ready=True, serving=True, terminating=False)
            slices[name].endpoints.add(addresses=[usable[family]], nodeName=node_name, conditions=ready)
    yield from slices.values()


def _empty_slice(
    service: core.Service, name: str, family: str, ports: Sequence[tuple[str, int]]
) -> discovery.EndpointSlice:
    its = service.metadata
    labels = {
        SERVICE_NAME: its.name,
        _MANAGED_BY: _MANAGER,
        "endpointslice.kubernetes.io/managed-by": _MANAGER,
    }
    owner = meta.OwnerReference(apiVersion="v1", kind="Service", name=its.name, uid=its.uid, controller=True)
    return discovery.EndpointSlice(
        metadata=meta.ObjectMeta(namespace=its.namespace, name=name, labels=labels, ownerReferences=[owner]),
        addressType=family,
        ports=[discovery.EndpointPort(name=each, port=port, protocol="TCP") for each, port in ports],
    )
