"""The plan of EndpointSlices: the slices of a Service, with as few writes as possible.

All endpoints of a slice have the same IP family and ports. Pods that share their node's network have ports
of their own, so most of their slices hold one pod.

Source: Kubernetes' pkg/controller/endpointslice and staging/src/k8s.io/endpointslice.
"""

from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.base.steps import Steps, batches, finish
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.control.controllers.plans.pods import is_deleting, is_finished, is_ready
from orchestra.objects import intstr
from orchestra.objects.pods.network import long_running_containers
from orchestra.objects.validation.addresses import FAMILIES, family_of
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by"
MANAGED_BY = "endpointslice-controller.k8s.io"
ENDPOINTS_PER_SLICE_MAX = 100
# The annotations that ask for topology aware routing. The first one, which is deprecated, takes precedence.
_TOPOLOGY_ANNOTATIONS = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode")
# One step of a plan reads this many pods, and fewer for a Service with more than a few ports.
_STEP_PODS = 32
_FEW_PORTS = 20


@dataclass(frozen=True, slots=True)
class EndpointsObserved:
    """A Service, the pods that its selector matches, and its slices that this controller manages."""

    service: core.Service
    pods: Iterable[core.Pod]
    slices: Sequence[discovery.EndpointSlice]
    # By node name.
    zones: Mapping[str, str] = field(default_factory=dict)
    # Whether a workload behind the Service may sleep.
    wakes: bool = False
    # The uids of such a workload's pods that are to get no new connection, although they may be ready.
    withdrawn: Set[str] = frozenset()
    # The nodes whose pods count as unready, whatever they say themselves.
    cut_off: Container[str] = ()
    # If it is set, the slices are right but for the pods with these uids, and `pods` has only those.
    changed: Container[str] | None = None
    # For a Service that `balances_zones`, which is always planned as a whole: `topology_hints.cpu_by_zone`.
    zone_cpus: Mapping[str, int] | None = None


@dataclass(frozen=True, slots=True)
class SlicesPlan:
    """Slices to create, to update, and to delete."""

    create: tuple[discovery.EndpointSlice, ...] = ()
    update: tuple[discovery.EndpointSlice, ...] = ()
    delete: tuple[discovery.EndpointSlice, ...] = ()
    # For a Service that `balances_zones`, by address type: why its endpoints have no hints, or "" if they do.
    hint_problems: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Port:
    name: str
    protocol: str
    port: int
    app_protocol: str

    def message(self) -> discovery.EndpointPort:
        made = discovery.EndpointPort(name=self.name, protocol=self.protocol, port=self.port)
        if self.app_protocol:
            made.appProtocol = self.app_protocol
        return made


# The address type and the ports that all endpoints of a slice share.
_Group = tuple[str, tuple[_Port, ...]]


def keeps_slices(service: core.Service) -> bool:
    """Whether this controller manages the Service's slices: it has a selector and is no ExternalName."""
    return bool(service.spec.selector) and service.spec.type != "ExternalName"


def balances_zones(service: core.Service) -> bool:
    """Whether the Service asks for hints that give each zone its share of the endpoints."""
    annotations = service.metadata.annotations
    mode = next((annotations[key] for key in _TOPOLOGY_ANNOTATIONS if key in annotations), "")
    return mode in ("Auto", "auto")


def labels_of(service: core.Service) -> dict[str, str]:
    """The labels of the Service's slices."""
    labels = dict(service.metadata.labels)
    labels[SERVICE_NAME_LABEL] = service.metadata.name
    labels[MANAGED_BY_LABEL] = MANAGED_BY
    if service.spec.clusterIP == "None":
        labels["service.kubernetes.io/headless"] = ""
    return labels


def is_managed(found: discovery.EndpointSlice) -> bool:
    """Whether this controller manages the slice."""
    return found.metadata.labels.get(MANAGED_BY_LABEL) == MANAGED_BY


def pod_matters(old: core.Pod | None, new: core.Pod | None) -> bool:
    """Whether a change of a selected pod can change a slice. A pod without an address is in none."""
    was_listed = old is not None and old.status.podIP
    is_listed = new is not None and new.status.podIP
    if old is None or new is None or not was_listed or not is_listed:
        return bool(was_listed or is_listed)
    return _digest(old) != _digest(new)


def _digest(pod: core.Pod) -> tuple[object, ...]:
    return (
        pod.spec.nodeName,
        is_ready(pod),
        is_deleting(pod),
        is_finished(pod),
        pod.status.podIP,
        [each.ip for each in pod.status.podIPs],
        [(s.name, [(p.name, p.containerPort, p.hostPort, p.protocol) for p in s.ports])
         for s in _statuses(pod)],
    )  # fmt: skip


def plan(observed: EndpointsObserved) -> SlicesPlan:
    """The writes that make the slices show the pods."""
    return finish(planning(observed))


def planning(observed: EndpointsObserved) -> Steps[SlicesPlan]:
    """Computes `plan` in steps. That takes a single one for a small Service."""
    service = observed.service
    if not keeps_slices(service):
        return SlicesPlan()
    groups = yield from _wanted(observed)
    hint_problems = yield from _balance(groups, observed)
    alive = [found for found in observed.slices if not found.metadata.HasField("deletionTimestamp")]
    existing = sorted(alive, key=lambda s: s.metadata.name)
    placed, free, unchanged = yield from _keep(groups, existing, observed.changed)
    contents = _place(groups, placed)
    if not contents:
        # A Service without endpoints has one empty slice for each family, as in Kubernetes.
        families = [each for each in FAMILIES if each in service.spec.ipFamilies]
        contents = [
            (None, (family, ()), []) for family in families or [free[0].addressType if free else "IPv4"]
        ]
    create: list[discovery.EndpointSlice] = []
    update: list[discovery.EndpointSlice] = []
    for found, group, endpoints in contents:
        if found is not None and found.metadata.name in unchanged and len(endpoints) == len(found.endpoints):
            continue
        if len(contents) > 1:
            yield
        base = found
        if base is None:
            # Reusing an emptied slice is one write, deleting it and creating another is two.
            base = next((spare for spare in free if spare.addressType == group[0]), None)
            if base is not None:
                free.remove(base)
        written = _slice(service, base, group, endpoints)
        if observed.wakes:
            written.metadata.annotations[WAKES] = "true"
        elif WAKES in written.metadata.annotations:
            del written.metadata.annotations[WAKES]
        if base is None:
            create.append(written)
        elif written != base:
            update.append(written)
    return SlicesPlan(tuple(create), tuple(update), tuple(free), hint_problems)


def _balance(
    groups: Mapping[_Group, Mapping[str, discovery.Endpoint]], observed: EndpointsObserved
) -> Steps[dict[str, str]]:
    """Sets the hints of a Service that `balances_zones`. Returns `SlicesPlan.hint_problems`."""
    if not balances_zones(observed.service):
        return {}
    from orchestra.control.controllers.network.plans import topology_hints

    by_family: dict[str, list[discovery.Endpoint]] = {each: [] for each in observed.service.spec.ipFamilies}
    for (family, _), endpoints in groups.items():
        by_family.setdefault(family, []).extend(endpoints.values())
    problems = {}
    for family, listed in by_family.items():
        problems[family] = yield from topology_hints.add_hints(listed, observed.zone_cpus)
    return problems


def _wanted(observed: EndpointsObserved) -> Steps[dict[_Group, dict[str, discovery.Endpoint]]]:
    """The endpoints of each group, by pod uid, in the order of the pods' names."""
    service = observed.service
    families = observed.service.spec.ipFamilies[:]
    pods_per_step = max(1, _STEP_PODS // (1 + len(service.spec.ports) // _FEW_PORTS))
    found: dict[str, list[tuple[_Group, str, discovery.Endpoint]]] = {}
    for number, pods in enumerate(batches(observed.pods, pods_per_step)):
        if number:
            yield
        for pod in pods:
            if is_finished(pod) or not pod.status.podIP:
                continue
            ports = _ports(service, pod)
            own = (pod.status.podIP, *(each.ip for each in pod.status.podIPs[:]))
            by_address = {address: family_of(address) for address in dict.fromkeys(own)}
            # Node ports also reach a pod whose node has an address of another family only.
            addresses = [each for each, family in by_address.items() if family in families] or own[:1]
            found[pod.metadata.name] = [
                ((by_address[address], ports), pod.metadata.uid, _endpoint(observed, pod, address))
                for address in addresses
            ]
    groups: dict[_Group, dict[str, discovery.Endpoint]] = {}
    for number, names in enumerate(batches(sorted(found), 32 * _STEP_PODS)):
        if number:
            yield
        for name in names:
            for group, uid, endpoint in found[name]:
                groups.setdefault(group, {}).setdefault(uid, endpoint)
    return groups


def _endpoint(observed: EndpointsObserved, pod: core.Pod, address: str) -> discovery.Endpoint:
    service = observed.service
    zone = observed.zones.get(pod.spec.nodeName, "")
    is_withdrawn = pod.metadata.uid in observed.withdrawn
    serving = is_ready(pod) and not is_withdrawn and pod.spec.nodeName not in observed.cut_off
    terminating = is_deleting(pod)
    made = discovery.Endpoint(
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
        made.nodeName = pod.spec.nodeName
    if pod.spec.hostname and pod.spec.subdomain == service.metadata.name:
        made.hostname = pod.spec.hostname
    if zone:
        made.zone = zone
    distribution = service.spec.trafficDistribution
    if distribution and made.conditions.ready and not balances_zones(service):
        # PreferSameNode falls back on the zone.
        if zone:
            made.hints.forZones.add(name=zone)
        if distribution == "PreferSameNode" and made.nodeName:
            made.hints.forNodes.add(name=made.nodeName)
    return made


def _ports(service: core.Service, pod: core.Pod) -> tuple[_Port, ...]:
    found = []
    declared = _declared_ports(pod)
    for port in service.spec.ports:
        protocol = port.protocol or "TCP"
        number = _resolved(port, declared)
        if number:
            found.append(_Port(port.name, protocol, number, port.appProtocol))
    return tuple(found)


def resolve_port(pod: core.Pod, port: core.ServicePort) -> int | None:
    """The pod's port for a Service's port: the host port that the container was given, else the declared one.

    None for a target port name that no container or sidecar declares.
    """
    return _resolved(port, _declared_ports(pod))


def _resolved(port: core.ServicePort, declared: Mapping[tuple[str, str | int], int]) -> int | None:
    target = intstr.value_of(port.targetPort) if port.HasField("targetPort") else 0
    target = target or port.port
    return declared.get((port.protocol or "TCP", target), target if isinstance(target, int) else None)


def _declared_ports(pod: core.Pod) -> dict[tuple[str, str | int], int]:
    """The pod's port for each protocol and each name or number that it declares. The first one counts."""
    host_ports = _host_ports(pod)
    found: dict[tuple[str, str | int], int] = {}
    for container in long_running_containers(pod.spec):
        for declared in container.ports:
            protocol = declared.protocol or "TCP"
            host_port = host_ports.get((container.name, declared.containerPort, protocol))
            number = host_port or declared.hostPort or declared.containerPort
            found.setdefault((protocol, declared.name), number)
            found.setdefault((protocol, declared.containerPort), number)
    return found


def _statuses(pod: core.Pod) -> list[core.ContainerStatus]:
    return pod.status.containerStatuses[:] + pod.status.initContainerStatuses[:]


def _host_ports(pod: core.Pod) -> Mapping[tuple[str, int, str], int]:
    return {
        (status.name, port.containerPort, port.protocol or "TCP"): port.hostPort
        for status in _statuses(pod)
        for port in status.ports
        if port.hostPort
    }


def _group_of(found: discovery.EndpointSlice) -> _Group:
    return (
        found.addressType,
        tuple(_Port(p.name, p.protocol or "TCP", p.port, p.appProtocol) for p in found.ports),
    )


_Content = tuple[discovery.EndpointSlice | None, _Group, list[discovery.Endpoint]]


def _keep(
    groups: dict[_Group, dict[str, discovery.Endpoint]],
    existing: Sequence[discovery.EndpointSlice],
    changed: Container[str] | None,
) -> Steps[tuple[list[_Content], list[discovery.EndpointSlice], set[str]]]:
    """Keeps endpoints in the slices that hold them, and removes them from `groups`.

    Returns the slices with the endpoints that they keep, the slices that keep none, and the names of those
    that have none of the `changed` pods.
    """
    placed: list[_Content] = []
    free: list[discovery.EndpointSlice] = []
    unchanged: set[str] = set()
    for number, found in enumerate(existing, 1):
        if not number % 8:
            yield
        group = _group_of(found)
        wanted = groups.get(group, {})
        kept: list[discovery.Endpoint] = []
        is_touched = changed is None
        for endpoint in found.endpoints[:]:
            uid = endpoint.targetRef.uid
            if changed is not None and uid not in changed:
                kept.append(endpoint)
                continue
            is_touched = True
            if len(kept) < ENDPOINTS_PER_SLICE_MAX and uid in wanted:
                kept.append(wanted.pop(uid))
        if not is_touched:
            unchanged.add(found.metadata.name)
        if kept:
            placed.append((found, group, kept))
        else:
            free.append(found)
    return placed, free, unchanged


def _place(groups: dict[_Group, dict[str, discovery.Endpoint]], placed: Sequence[_Content]) -> list[_Content]:
    """Puts the remaining endpoints into slices of their group that have room, then into new ones."""
    contents = list(placed)
    by_group: dict[_Group, list[list[discovery.Endpoint]]] = {}
    for _, group, kept in placed:
        by_group.setdefault(group, []).append(kept)
    for group, endpoints in groups.items():
        rest = list(endpoints.values())
        for kept in by_group.get(group, ()):
            room = ENDPOINTS_PER_SLICE_MAX - len(kept)
            kept.extend(rest[:room])
            rest = rest[room:]
        for start in range(0, len(rest), ENDPOINTS_PER_SLICE_MAX):
            contents.append((None, group, rest[start : start + ENDPOINTS_PER_SLICE_MAX]))
    return contents


def _slice(
    service: core.Service,
    base: discovery.EndpointSlice | None,
    group: _Group,
    endpoints: Sequence[discovery.Endpoint],
) -> discovery.EndpointSlice:
    """A slice with this content. base: the slice to update, None for a new one."""
    made = discovery.EndpointSlice()
    if base is not None:
        made.CopyFrom(base)
    else:
        made.metadata.namespace = service.metadata.namespace
        made.metadata.generateName = f"{service.metadata.name}-"
    reference = controller_reference(service)
    if list(made.metadata.ownerReferences) != [reference]:
        del made.metadata.ownerReferences[:]
        made.metadata.ownerReferences.append(reference)
    labels = labels_of(service)
    if dict(made.metadata.labels) != labels:
        made.metadata.labels.clear()
        for key, value in labels.items():
            made.metadata.labels[key] = value
    made.addressType = group[0]
    del made.ports[:]
    made.ports.extend(port.message() for port in group[1])
    del made.endpoints[:]
    made.endpoints.extend(endpoints)
    return made
