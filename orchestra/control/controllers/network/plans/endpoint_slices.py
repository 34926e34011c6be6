"""Computes the writes that bring a Service's EndpointSlices up to date, with as few writes as possible.

Functions that return `Steps` are generators that yield regularly, so that a large Service does not block the
event loop.

All endpoints of a slice have the same IP family and ports, which together are called the slice's *group*.

Unlike in Kubernetes, pods without hostNetwork may also run on their node's IP address, for example if the
node has no pod network. The node then assigns a free host port to each containerPort. It reports that port in
`ports`, a field that Orchestra adds to a container's status. Such pods usually listen on different ports, so
most of them need a slice of their own.

Source: Kubernetes' pkg/controller/endpointslice and staging/src/k8s.io/endpointslice.
"""

from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field

from orchestra.base.steps import Steps, batches, finish
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.objects import intstr
from orchestra.objects.components import COMPONENTS_NAMESPACE
from orchestra.objects.pods.lifecycle.states import is_stopped
from orchestra.objects.pods.network import long_running_containers
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.validation.addresses import FAMILIES, family_of
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by"
HEADLESS_LABEL = "service.kubernetes.io/headless"
MANAGED_BY = "endpointslice-controller.k8s.io"
# The manager of the slices that list masters and nodes as Kubernetes' components.
COMPONENTS_MANAGED_BY = "component-endpoints.orchestra.dev"
ENDPOINTS_PER_SLICE_MAX = 100
# The annotations that ask for topology aware routing. The first one, which is deprecated, takes precedence.
_TOPOLOGY_ANNOTATIONS = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode")
# The number of pods that are read between two yields. It is lowered for a Service with many ports, by
# counting each pod once more for every _PORTS_AS_COSTLY_AS_POD ports of the Service.
_PODS_PER_STEP = 32
_PORTS_AS_COSTLY_AS_POD = 20


@dataclass(frozen=True, slots=True)
class EndpointsObserved:
    """The inputs of a plan: a Service, the pods that it selects, and the slices that it has now."""

    service: core.Service
    pods: Iterable[core.Pod]
    slices: Sequence[discovery.EndpointSlice]
    # The zone of each node, by node name.
    zones: Mapping[str, str] = field(default_factory=dict)
    # Whether the Service selects a workload that uses scale to zero.
    may_scale_to_zero: bool = False
    # The uids of pods that must get no new connection, even if they are ready, because they will soon stop.
    # An example is the pods of an idle workload that is about to be scaled to zero.
    withdrawn: Set[str] = frozenset()
    # The names of unreachable nodes, if many became unreachable at once. Updating the statuses of all their
    # pods takes long, so these pods count as not ready before their statuses show it.
    cut_off_nodes: Container[str] = ()
    # For an incremental plan, the uids of the pods that have changed. The slices are up to date for all other
    # pods, and `pods` has only the changed ones. None for a full plan.
    changed: Container[str] | None = None
    # The allocatable CPU of each zone's nodes, in millicores, or None if it is unknown. Only a Service with
    # topology aware routing needs it. Such a Service always gets a full plan.
    zone_cpus: Mapping[str, int] | None = None


@dataclass(frozen=True, slots=True)
class SlicesPlan:
    """Slices to create, to update, and to delete."""

    create: tuple[discovery.EndpointSlice, ...] = ()
    update: tuple[discovery.EndpointSlice, ...] = ()
    delete: tuple[discovery.EndpointSlice, ...] = ()
    # With topology aware routing, by address type: why the endpoints have no hints, or "" if they have.
    hint_problems: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Port:
    name: str
    protocol: str
    port: int
    app_protocol: str

    def message(self) -> discovery.EndpointPort:
        result = discovery.EndpointPort(name=self.name, protocol=self.protocol, port=self.port)
        if self.app_protocol:
            result.appProtocol = self.app_protocol
        return result


# The address type and the ports that all endpoints of a slice share.
_Group = tuple[str, tuple[_Port, ...]]


def needs_managed_slices(service: core.Service) -> bool:
    """Whether the controller maintains slices for the Service: it has a selector and is no ExternalName."""
    return bool(service.spec.selector) and service.spec.type != "ExternalName"


def has_topology_aware_routing(service: core.Service) -> bool:
    """Whether the Service asks for topology aware routing."""
    annotations = service.metadata.annotations
    mode = next((annotations[key] for key in _TOPOLOGY_ANNOTATIONS if key in annotations), "")
    return mode in ("Auto", "auto")


def slice_labels(service: core.Service) -> dict[str, str]:
    """Returns the labels of the Service's slices."""
    labels = dict(service.metadata.labels)
    labels[SERVICE_NAME_LABEL] = service.metadata.name
    labels[MANAGED_BY_LABEL] = MANAGED_BY
    if service.spec.clusterIP == "None":
        labels[HEADLESS_LABEL] = ""
    return labels


def is_managed(endpoint_slice: discovery.EndpointSlice) -> bool:
    """Whether the EndpointSlice controller manages the slice."""
    return endpoint_slice.metadata.labels.get(MANAGED_BY_LABEL) == MANAGED_BY


def lists_components(endpoint_slice: discovery.EndpointSlice) -> bool:
    """Whether the slice lists masters or nodes in place of the pods of Kubernetes' components."""
    metadata = endpoint_slice.metadata
    return (
        metadata.namespace == COMPONENTS_NAMESPACE
        and metadata.labels.get(MANAGED_BY_LABEL) == COMPONENTS_MANAGED_BY
    )


def pod_change_affects_slices(old: core.Pod | None, new: core.Pod | None) -> bool:
    """Whether a change of a selected pod can change a slice. A pod without an IP address is in no slice."""
    was_listed = old is not None and old.status.podIP
    is_listed = new is not None and new.status.podIP
    if old is None or new is None or not was_listed or not is_listed:
        return bool(was_listed or is_listed)
    return _endpoint_inputs(old) != _endpoint_inputs(new)


def _endpoint_inputs(pod: core.Pod) -> tuple[object, ...]:
    """Returns the changeable parts of a pod that its endpoints depend on."""
    return (
        pod.spec.nodeName,
        is_ready(pod),
        is_deleting(pod),
        is_finished(pod) or is_stopped(pod),
        pod.status.podIP,
        [each.ip for each in pod.status.podIPs],
        [(s.name, [(p.name, p.containerPort, p.hostPort, p.protocol) for p in s.ports])
         for s in _statuses(pod)],
    )  # fmt: skip


def plan(observed: EndpointsObserved) -> SlicesPlan:
    """Returns the writes that bring the slices up to date. Unlike `plan_in_steps`, it never yields."""
    return finish(plan_in_steps(observed))


def plan_in_steps(observed: EndpointsObserved) -> Steps[SlicesPlan]:
    """Computes the same result as `plan`, in steps. A small Service takes a single step."""
    service = observed.service
    if not needs_managed_slices(service):
        return SlicesPlan()
    groups = yield from _desired_endpoints(observed)
    hint_problems = yield from _add_zone_hints(groups, observed)
    alive = [
        endpoint_slice
        for endpoint_slice in observed.slices
        if not endpoint_slice.metadata.HasField("deletionTimestamp")
    ]
    existing = sorted(alive, key=lambda s: s.metadata.name)
    placed, emptied, unchanged = yield from _keep_in_place(groups, existing, observed.changed)
    contents = _place_remaining(groups, placed)
    if not contents:
        # A Service without endpoints has one empty slice for each family, as in Kubernetes.
        families = [each for each in FAMILIES if each in service.spec.ipFamilies]
        if not families:
            families = [emptied[0].addressType if emptied else "IPv4"]
        contents = [(None, (family, ()), []) for family in families]
    create: list[discovery.EndpointSlice] = []
    update: list[discovery.EndpointSlice] = []
    for endpoint_slice, group, endpoints in contents:
        # Skip a slice that holds no changed pod and has gained no endpoint.
        if (
            endpoint_slice is not None
            and endpoint_slice.metadata.name in unchanged
            and len(endpoints) == len(endpoint_slice.endpoints)
        ):
            continue
        if len(contents) > 1:
            yield
        base = endpoint_slice
        if base is None:
            # Reusing an emptied slice is one write, deleting it and creating another is two.
            base = next((spare for spare in emptied if spare.addressType == group[0]), None)
            if base is not None:
                emptied.remove(base)
        written = _build_slice(service, base, group, endpoints)
        if observed.may_scale_to_zero:
            # WAKES tells nodes to hold the Service's new connections while its workload scales up from zero.
            written.metadata.annotations[WAKES] = "true"
        elif WAKES in written.metadata.annotations:
            del written.metadata.annotations[WAKES]
        if base is None:
            create.append(written)
        elif written != base:
            update.append(written)
    return SlicesPlan(tuple(create), tuple(update), tuple(emptied), hint_problems)


def _add_zone_hints(
    groups: Mapping[_Group, Mapping[str, discovery.Endpoint]], observed: EndpointsObserved
) -> Steps[dict[str, str]]:
    """Sets the hints for topology aware routing in place, and returns `SlicesPlan.hint_problems`."""
    if not has_topology_aware_routing(observed.service):
        return {}
    from orchestra.control.controllers.network.plans import topology_hints

    by_family: dict[str, list[discovery.Endpoint]] = {each: [] for each in observed.service.spec.ipFamilies}
    for (family, _), endpoints in groups.items():
        by_family.setdefault(family, []).extend(endpoints.values())
    problems = {}
    for family, listed in by_family.items():
        problems[family] = yield from topology_hints.add_hints(listed, observed.zone_cpus)
    return problems


def _desired_endpoints(observed: EndpointsObserved) -> Steps[dict[_Group, dict[str, discovery.Endpoint]]]:
    """Returns the desired endpoints of each group, by pod uid, in the order of the pods' names."""
    service = observed.service
    families = observed.service.spec.ipFamilies[:]
    pods_per_step = max(1, _PODS_PER_STEP // (1 + len(service.spec.ports) // _PORTS_AS_COSTLY_AS_POD))
    # By pod name: the group, the pod's uid and the endpoint, for each of the pod's addresses.
    by_pod: dict[str, list[tuple[_Group, str, discovery.Endpoint]]] = {}
    for number, pods in enumerate(batches(observed.pods, pods_per_step)):
        if number:
            yield
        for pod in pods:
            if is_finished(pod) or not pod.status.podIP or is_stopped(pod):
                continue
            ports = _ports(service, pod)
            pod_ips = (pod.status.podIP, *(each.ip for each in pod.status.podIPs[:]))
            family_by_address = {address: family_of(address) for address in dict.fromkeys(pod_ips)}
            # A pod may have no address of the Service's IP families, such as an IPv4-only pod of an IPv6
            # Service. Unlike in Kubernetes, it is then listed anyway, so that NodePort traffic can reach it.
            addresses = [each for each, family in family_by_address.items() if family in families]
            if not addresses:
                addresses = [pod.status.podIP]
            by_pod[pod.metadata.name] = [
                ((family_by_address[address], ports), pod.metadata.uid, _endpoint(observed, pod, address))
                for address in addresses
            ]
    groups: dict[_Group, dict[str, discovery.Endpoint]] = {}
    # Grouping costs much less for each pod than building its endpoints, so these batches are larger.
    for number, names in enumerate(batches(sorted(by_pod), 32 * _PODS_PER_STEP)):
        if number:
            yield
        for name in names:
            for group, uid, endpoint in by_pod[name]:
                groups.setdefault(group, {}).setdefault(uid, endpoint)
    return groups


def _endpoint(observed: EndpointsObserved, pod: core.Pod, address: str) -> discovery.Endpoint:
    service = observed.service
    zone = observed.zones.get(pod.spec.nodeName, "")
    is_withdrawn = pod.metadata.uid in observed.withdrawn
    serving = is_ready(pod) and not is_withdrawn and pod.spec.nodeName not in observed.cut_off_nodes
    terminating = is_deleting(pod)
    result = discovery.Endpoint(
        addresses=[address],
        conditions=discovery.EndpointConditions(
            ready=(service.spec.publishNotReadyAddresses and not is_withdrawn)
            or (serving and not terminating),
            serving=serving,
            terminating=terminating,
        ),
        targetRef=core.ObjectReference(
            kind="Pod",
            namespace=pod.metadata.namespace,
            name=pod.metadata.name,
            uid=pod.metadata.uid,
        ),
    )
    if pod.spec.nodeName:
        result.nodeName = pod.spec.nodeName
    if pod.spec.hostname and pod.spec.subdomain == service.metadata.name:
        result.hostname = pod.spec.hostname
    if zone:
        result.zone = zone
    distribution = service.spec.trafficDistribution
    if distribution and result.conditions.ready and not has_topology_aware_routing(service):
        # PreferSameNode gets a zone hint too, for the clients whose own node has no endpoint.
        if zone:
            result.hints.forZones.add(name=zone)
        if distribution == "PreferSameNode" and result.nodeName:
            result.hints.forNodes.add(name=result.nodeName)
    return result


def _ports(service: core.Service, pod: core.Pod) -> tuple[_Port, ...]:
    ports = []
    declared = declared_ports(pod)
    for port in service.spec.ports:
        protocol = port.protocol or "TCP"
        number = resolve_port(port, declared)
        if number:
            ports.append(_Port(port.name, protocol, number, port.appProtocol))
    return tuple(ports)


def resolve_port(port: core.ServicePort, declared: Mapping[tuple[str, str | int], int]) -> int | None:
    """Returns the port at which a pod with these `declared_ports` serves a Service's port.

    That is the host port that the container was assigned, if any, and otherwise the target port. Returns None
    for a named target port that no container or sidecar declares.
    """
    target = intstr.value_of(port.targetPort) if port.HasField("targetPort") else 0
    target = target or port.port
    return declared.get((port.protocol or "TCP", target), target if isinstance(target, int) else None)


def declared_ports(pod: core.Pod) -> dict[tuple[str, str | int], int]:
    """Maps (protocol, port name or number) to the port that reaches it. The first declaration wins."""
    host_ports = _host_ports(pod)
    ports: dict[tuple[str, str | int], int] = {}
    for container in long_running_containers(pod.spec):
        for declared in container.ports:
            protocol = declared.protocol or "TCP"
            host_port = host_ports.get((container.name, declared.containerPort, protocol))
            number = host_port or declared.hostPort or declared.containerPort
            ports.setdefault((protocol, declared.name), number)
            ports.setdefault((protocol, declared.containerPort), number)
    return ports


def _statuses(pod: core.Pod) -> list[core.ContainerStatus]:
    return pod.status.containerStatuses[:] + pod.status.initContainerStatuses[:]


def _host_ports(pod: core.Pod) -> Mapping[tuple[str, int, str], int]:
    """Returns the assigned host ports, by container name, container port and protocol."""
    return {
        (status.name, port.containerPort, port.protocol or "TCP"): port.hostPort
        for status in _statuses(pod)
        for port in status.ports
        if port.hostPort
    }


def _group_of(endpoint_slice: discovery.EndpointSlice) -> _Group:
    return (
        endpoint_slice.addressType,
        tuple(_Port(p.name, p.protocol or "TCP", p.port, p.appProtocol) for p in endpoint_slice.ports),
    )


# The planned content of one slice: the existing slice or None for a new one, its group, and its endpoints.
_Content = tuple[discovery.EndpointSlice | None, _Group, list[discovery.Endpoint]]


def _keep_in_place(
    groups: dict[_Group, dict[str, discovery.Endpoint]],
    existing: Sequence[discovery.EndpointSlice],
    changed: Container[str] | None,
) -> Steps[tuple[list[_Content], list[discovery.EndpointSlice], set[str]]]:
    """Leaves each desired endpoint in the slice that already holds it, and removes it from `groups`.

    Returns the slices that keep some endpoints, the slices that become empty, and the names of the slices
    that hold none of the `changed` pods.
    """
    placed: list[_Content] = []
    emptied: list[discovery.EndpointSlice] = []
    unchanged: set[str] = set()
    for number, endpoint_slice in enumerate(existing, 1):
        if number % 8 == 0:
            yield
        group = _group_of(endpoint_slice)
        wanted = groups.get(group, {})
        kept: list[discovery.Endpoint] = []
        is_touched = changed is None
        for endpoint in endpoint_slice.endpoints[:]:
            uid = endpoint.targetRef.uid
            if changed is not None and uid not in changed:
                kept.append(endpoint)
                continue
            is_touched = True
            if len(kept) < ENDPOINTS_PER_SLICE_MAX and uid in wanted:
                kept.append(wanted.pop(uid))
        if not is_touched:
            unchanged.add(endpoint_slice.metadata.name)
        if kept:
            placed.append((endpoint_slice, group, kept))
        else:
            emptied.append(endpoint_slice)
    return placed, emptied, unchanged


def _place_remaining(
    groups: dict[_Group, dict[str, discovery.Endpoint]], placed: Sequence[_Content]
) -> list[_Content]:
    """Puts the remaining endpoints into slices of their group that have room, then into new ones."""
    contents = list(placed)
    by_group: dict[_Group, list[list[discovery.Endpoint]]] = {}
    for _, group, kept in placed:
        by_group.setdefault(group, []).append(kept)
    for group, endpoints in groups.items():
        rest = list(endpoints.values())
        for kept in by_group.get(group, ()):
            capacity = ENDPOINTS_PER_SLICE_MAX - len(kept)
            kept.extend(rest[:capacity])
            rest = rest[capacity:]
        for start in range(0, len(rest), ENDPOINTS_PER_SLICE_MAX):
            contents.append((None, group, rest[start : start + ENDPOINTS_PER_SLICE_MAX]))
    return contents


def _build_slice(
    service: core.Service,
    base: discovery.EndpointSlice | None,
    group: _Group,
    endpoints: Sequence[discovery.Endpoint],
) -> discovery.EndpointSlice:
    """Builds a slice with this content. `base` is the existing slice to update, or None for a new one."""
    result = discovery.EndpointSlice()
    if base is not None:
        result.CopyFrom(base)
    else:
        result.metadata.namespace = service.metadata.namespace
        result.metadata.generateName = f"{service.metadata.name}-"
    reference = controller_reference(service)
    if list(result.metadata.ownerReferences) != [reference]:
        del result.metadata.ownerReferences[:]
        result.metadata.ownerReferences.append(reference)
    labels = slice_labels(service)
    if dict(result.metadata.labels) != labels:
        result.metadata.labels.clear()
        for key, value in labels.items():
            result.metadata.labels[key] = value
    address_type, ports = group
    result.addressType = address_type
    del result.ports[:]
    result.ports.extend(port.message() for port in ports)
    del result.endpoints[:]
    result.endpoints.extend(endpoints)
    return result
