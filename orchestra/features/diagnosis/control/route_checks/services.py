"""Checks whether a port of a Service leads to a pod that accepts connections.

The checks rely on the EndpointSlices, which decide where traffic goes, and look at pods only to find the
cause of a fault. To "probe" a pod here means that its agent reports the ports on which it listens. For
GRACE_NS after a change, something that is missing counts as in progress, and not as a fault.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final, NamedTuple, TypeVar

from orchestra.aio.time_slicing import yield_if_due
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.scheduling.formatting import count_text
from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks import selectors, target_ports
from orchestra.features.diagnosis.control.route_checks.observations import (
    GRACE_NS,
    Cause,
    Observation,
    worst_first,
)
from orchestra.features.diagnosis.control.route_checks.policies import ProxyPolicies
from orchestra.features.diagnosis.control.route_checks.rules import RuleBackend
from orchestra.features.diagnosis.control.route_checks.sockets import PodId, SocketCache
from orchestra.features.diagnosis.control.route_checks.workloads import ServiceWorkloads, explain_no_pods
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.informers import Informers, Key
from orchestra.objects import kinds
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.network.dns_service import is_served_by_nodes
from orchestra.objects.network.published_ports import (
    PENDING_ADVICE,
    is_suspended,
    ports_condition,
    publishes_ports,
)
from orchestra.objects.network.ranges import KUBERNETES, ranges_of
from orchestra.objects.pods.lifecycle.states import is_idle_on_request
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.applications import ObjectName, application_of_pod
from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

T = TypeVar("T")

# The built-in kinds whose caches the checks in this package read.
_CHECKED_KINDS: Final = (
    kinds.INGRESS,
    kinds.INGRESS_CLASS,
    kinds.SERVICE,
    kinds.ENDPOINT_SLICE,
    kinds.POD,
    kinds.NETWORK_POLICY,
    kinds.NAMESPACE,
    kinds.NODE,
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
)
# The listening sockets of at most this many pods of a Service are read.
SAMPLE_MAX: Final = 8
# At most this many of a Service's pods, and this many of its ports, are checked.
_PODS_MAX: Final = 500
_PORTS_MAX: Final = 1000


class _Endpoint(NamedTuple):
    """A ready endpoint that is a pod of the Service's namespace."""

    pod: str
    address: str
    # The pod's port numbers, by the name of the Service's port.
    ports: dict[str, int]


@dataclass(slots=True)
class _Endpoints:
    """The ready endpoints of a Service, in one IP family."""

    # How many ready endpoints each port has, by the port's name.
    counts: dict[str, int] = field(default_factory=dict)
    # Up to SAMPLE_MAX of the ready endpoints.
    sample: list[_Endpoint] = field(default_factory=list)
    # Whether the Service's workload may sleep, which an annotation of its EndpointSlices says.
    may_sleep: bool = False
    # If no pod is ready: the cached explanation, which all ports share. It is None until it is first needed.
    no_ready_pods: Observation | None = None


async def wait_for_caches(informers: Informers) -> None:
    """Waits for the caches that the checks read. Each starts at its first use, and is empty until synced."""
    for kind in _CHECKED_KINDS:
        await informers.of(kind).synced.wait()


class ServiceChecks:
    """One pass over the Services. It caches its results, so create a new one for each pass."""

    def __init__(self, sources: InsightSources, sockets: SocketCache, now_ns: int) -> None:
        self._sources = sources
        self._informers = sources.hub.informers
        self._sockets = sockets
        self._policies = ProxyPolicies(sources)
        self._now_ns = now_ns
        self._slices = self._informers.of(kinds.ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._endpoints: dict[Key, _Endpoints] = {}
        # The results of `check_backend`, by its arguments.
        self._backends: dict[tuple[RuleBackend, bool], Observation] = {}
        self._workloads = ServiceWorkloads(self._informers, now_ns)

    async def pods_to_probe(self, service: core.Service) -> list[PodId]:
        """Returns the pods whose sockets the caller must load into the SocketCache before the checks."""
        sample = self._ready_pods(service, await self._endpoints_of(service))
        return [PodId(pod.spec.nodeName, pod.metadata.uid) for pod, _ in sample]

    async def pods_with_health(self, service: core.Service) -> list[tuple[core.Pod, health.Health]]:
        """Returns up to _PODS_MAX pods that a Service selects, each with its health."""
        namespace = service.metadata.namespace
        pods = []
        if service.spec.selector and service.spec.type != "ExternalName":
            names = self._sources.selections.names(namespace, selector_from_map(service.spec.selector))
            for name in list(islice(names, _PODS_MAX)):
                await yield_if_due(for_response=True)
                if (pod := self._informers.find(kinds.POD, namespace, name)) is not None:
                    pods.append((pod, health.of_pod(pod, self._now_ns)))
        return pods

    async def check_service(self, service: core.Service) -> list[Observation]:
        """Checks a Service by itself, whether or not a route leads to it. The worst observation is first.

        Helm charts often declare a port or a whole Service that nothing uses, so some faults are only
        warnings.
        """
        found = [await self._check_port(service, port) for port in service.spec.ports[:_PORTS_MAX]]
        if not found:
            found = [await self._check_port(service, None)]
        is_exposed = service.spec.type in ("NodePort", "LoadBalancer")
        has_working_port = any(each.state == pb.WELL for each in found)
        # A headless Service often exists only to give pods DNS names. A Service that an operator owns may
        # select a role, such as "replica", that no pod has yet.
        is_auxiliary = service.spec.clusterIP == "None" or bool(service.metadata.ownerReferences)

        def downgrade(each: Observation) -> Observation:
            may_be_unused = (each.cause is Cause.SELECTOR and not is_exposed) or (
                each.cause is Cause.TARGET_PORT and (has_working_port or service.spec.clusterIP == "None")
            )
            if each.is_problem and may_be_unused and each.intended is None:
                return replace(each, state=pb.BUSY, is_minor=is_auxiliary)
            return each

        return worst_first([*map(downgrade, found), *_check_load_balancer(service, self._informers)])

    async def check_backend(self, backend: RuleBackend, *, is_proxied: bool) -> Observation:
        """Checks the backend of a rule. `is_proxied` is true if the requests come from Orchestra's proxy."""
        await yield_if_due(for_response=True)
        if (result := self._backends.get((backend, is_proxied))) is None:
            found = await self._check_backend(backend, is_proxied)
            if found.cause is Cause.SCALED_TO_ZERO:
                # By itself, a Service whose workload wants no pods is only IDLE. As a route's backend it gets
                # a warning, because the route's requests fail with 503.
                found = replace(found, state=pb.BUSY)
            result = replace(
                found,
                required_permissions=(listing(kinds.SERVICE, backend.namespace), *found.required_permissions),
            )
            self._backends[backend, is_proxied] = result
        return result

    async def _check_backend(self, backend: RuleBackend, is_proxied: bool) -> Observation:
        service = self._informers.find(kinds.SERVICE, backend.namespace, backend.service)
        if service is None:
            return Observation(pb.BAD, "It does not exist.", advice="Create it, or correct its name.")
        ports = [
            port for port in service.spec.ports[:_PORTS_MAX] if (port.protocol or "TCP") == backend.protocol
        ]
        port = next((each for each in ports if backend.port in (each.port, each.name)), None)
        if port is None and service.spec.type != "ExternalName" and backend.may_name_target_port:
            targets = ((each, (each.targetPort.intVal, each.targetPort.strVal)) for each in ports)
            port = next((each for each, target in targets if backend.port in target), None)
        if port is None and not (service.spec.type == "ExternalName" and isinstance(backend.port, int)):
            if len(service.spec.ports) > _PORTS_MAX:
                return Observation(pb.WELL, f"Only its first {_PORTS_MAX} ports are checked.")
            return target_ports.missing_port(backend.port, ports, backend.protocol)
        found = await self._check_port(service, port)
        # Datagrams go straight to the pods, so NetworkPolicies need not admit the proxy.
        if is_proxied and backend.protocol == "TCP" and port is not None and found.state != pb.BAD:
            return await self._blocking_policies(service, port) or found
        return found

    async def _check_port(self, service: core.Service, port: core.ServicePort | None) -> Observation:
        """Checks one port, or with None a Service that has no ports."""
        await yield_if_due(for_response=True)
        namespace = service.metadata.namespace
        if service.spec.type == "ExternalName":
            return Observation(
                pb.WELL, f"It is another name for {service.spec.externalName}, which is not checked."
            )
        # Orchestra runs a DNS server on each node, so by default the Service kube-dns has no pods.
        if is_served_by_nodes(service):
            return Observation(pb.WELL, "It needs no endpoints: each node's own DNS server answers for it.")
        endpoints = await self._endpoints_of(service)
        count = 0 if port is None else endpoints.counts.get(port.name, 0)
        if not service.spec.selector:
            permissions = (listing(kinds.ENDPOINT_SLICE, namespace),)
            if port is None:
                return Observation(pb.WELL, "It has neither a selector nor ports.")
            if count:
                return Observation(
                    pb.WELL, f"Its port {port.port} has {count_text(count, 'ready endpoint')}.", permissions
                )
            mistake = None if endpoints.counts else await self._workloads.wrong_selector(service)
            if mistake is not None:
                return mistake
            named = f'the port name "{port.name}"' if port.name else "a port without a name"
            text = f"It has no selector, and no EndpointSlice has a ready endpoint with {named}."
            return Observation(pb.BAD, text, permissions, "Give it a selector, or an EndpointSlice.")
        sample = list(self._ready_pods(service, endpoints))
        if not sample:
            return await self._no_ready_pods_explanation(service, endpoints)
        permissions = (listing(kinds.POD, namespace),)
        if port is None:
            return Observation(pb.WELL, "It has ready pods.", permissions)
        if not count:
            return self._explain_missing_port(service, port, sample[0][0])
        text = f"Its port {port.port} leads to {count_text(count, 'ready pod')}."
        if port.protocol not in ("", "TCP"):
            return Observation(pb.WELL, text, permissions)
        probed = []
        for pod, endpoint in sample:
            pod_sockets = self._sockets.get(PodId(pod.spec.nodeName, pod.metadata.uid))
            if pod_sockets is not None and port.name in endpoint.ports:
                probed.append(
                    target_ports.ProbedEndpoint(pod, endpoint.address, endpoint.ports[port.name], pod_sockets)
                )
        if not probed:
            text += " Whether they listen on the targetPort is unknown, because no agent has reported it."
        return target_ports.not_listening(service, port, probed) or Observation(pb.WELL, text, permissions)

    def _explain_missing_port(
        self, service: core.Service, port: core.ServicePort, pod: core.Pod
    ) -> Observation:
        """Explains why the EndpointSlices have ready pods, but not this port."""
        if target_ports.is_declared(port, pod):
            return Observation(pb.BUSY, f"Its port {port.port} is about to get its endpoints.", is_minor=True)
        # The targetPort is a name that no ready pod has.
        return target_ports.unknown_name(service, port, pod)

    async def _endpoints_of(self, service: core.Service) -> _Endpoints:
        key = service.metadata.namespace, service.metadata.name
        if (result := self._endpoints.get(key)) is not None:
            return result
        by_family: dict[str, _Endpoints] = {}
        may_sleep = False
        async for found in self._slices.iterate_by_index(BY_SERVICE, "/".join(key)):
            may_sleep = may_sleep or service_may_sleep([found])
            ready = [
                it for it in found.endpoints if it.conditions.ready or not it.conditions.HasField("ready")
            ]
            if not ready:
                continue
            endpoints = by_family.setdefault(found.addressType, _Endpoints())
            ports = {each.name: each.port for each in found.ports if each.port}
            for name in ports:
                endpoints.counts[name] = endpoints.counts.get(name, 0) + len(ready)
            for each in _evenly_spaced(ready):
                if each.targetRef.kind == "Pod" and each.targetRef.namespace == key[0] and each.addresses:
                    endpoints.sample.append(_Endpoint(each.targetRef.name, each.addresses[0], ports))
        # Only the first IP family that has endpoints is checked.
        families = [*service.spec.ipFamilies, *sorted(by_family)]
        result = next((by_family[each] for each in families if each in by_family), _Endpoints())
        result.sample = _evenly_spaced(result.sample)
        result.may_sleep = may_sleep
        self._endpoints[key] = result
        return result

    def _ready_pods(
        self, service: core.Service, endpoints: _Endpoints
    ) -> Iterator[tuple[core.Pod, _Endpoint]]:
        """Yields the sample's pods. With publishNotReadyAddresses, a ready endpoint may be an unready pod."""
        if service.spec.selector:
            for endpoint in endpoints.sample:
                pod = self._informers.find(kinds.POD, service.metadata.namespace, endpoint.pod)
                if pod is not None and is_ready(pod):
                    yield pod, endpoint

    async def _no_ready_pods_explanation(self, service: core.Service, endpoints: _Endpoints) -> Observation:
        if endpoints.no_ready_pods is None:
            endpoints.no_ready_pods = await self._explain_no_ready_pods(
                service, may_sleep=endpoints.may_sleep
            )
        return endpoints.no_ready_pods

    async def _explain_no_ready_pods(self, service: core.Service, *, may_sleep: bool) -> Observation:
        """Explains why a Service with a selector has no ready endpoint."""
        permissions = (listing(kinds.POD, service.metadata.namespace),)
        pods = await self.pods_with_health(service)
        healths = [pod_health for _, pod_health in pods]
        states = {each.state for each in healths}
        if pb.WELL in states:
            return Observation(
                pb.BUSY, "Its pods are about to become its endpoints.", permissions, is_minor=True
            )
        if pb.BAD in states:
            status = next(each.status for each in healths if each.state == pb.BAD)
            return Observation(
                pb.BAD,
                f"None of its pods is ready ({status}), so it cannot answer.",
                permissions,
                cause=Cause.UNREADY_PODS,
            )
        if may_sleep:
            return Observation(pb.IDLE, "Its pods sleep, and wake at a connection.", permissions)
        if pb.BUSY in states:
            since_ns = min(health.unready_since_ns(pod) for pod, each in pods if each.state == pb.BUSY)
            is_recent = self._now_ns < since_ns + GRACE_NS
            text = "None of its pods is ready yet, so it cannot answer."
            return Observation(pb.BUSY, text, permissions, is_minor=is_recent, cause=Cause.UNREADY_PODS)
        if any(is_idle_on_request(pod) for pod, _ in pods):
            text = "Its containers are stopped or paused, so it cannot answer."
            return Observation(pb.IDLE, text, permissions, cause=Cause.SCALED_TO_ZERO)
        if workloads := await self._workloads.selected_by(service):
            return explain_no_pods(workloads)
        mistake = None if states else await self._workloads.wrong_selector(service)
        if mistake is not None:
            return mistake
        which = "No running pod" if states else "No pod"
        text = f"{which} has the labels {selectors.labels_text(service.spec.selector)}, so it cannot answer."
        is_recent = (
            pb.LEAVING in states or self._now_ns < ns_of(service.metadata.creationTimestamp) + GRACE_NS
        )
        advice = "Compare its selector with the labels of the pods in its own namespace."
        command_line = f"orchestra get pods --show-labels -n {service.metadata.namespace}"
        if states and SERVICE_LABEL in service.metadata.labels:
            name = service.metadata.labels[SERVICE_LABEL]
            text = f"The Compose service {name} has exited, so it cannot answer."
            advice = "Read its log. To keep it running, give it `restart: always`."
            command_line = ""
        return Observation(
            pb.BUSY if is_recent else pb.BAD,
            text,
            permissions,
            advice,
            command_line,
            is_minor=is_recent,
            cause=Cause.SELECTOR,
        )

    async def is_meant_for(self, service: core.Service, application: ObjectName) -> bool:
        """Whether a Service has no pods, and was evidently meant for this application."""
        if (await self._endpoints_of(service)).counts:
            return False
        found = await self._check_port(service, next(iter(service.spec.ports), None))
        return found.intended == application

    async def cut_off_by(self, key: Key, fault: Observation) -> frozenset[ObjectName]:
        """Returns the applications whose requests fail because of a Service's fault."""
        service = self._informers.find(kinds.SERVICE, *key)
        if service is None or fault.state != pb.BAD:
            return frozenset()
        if fault.intended is not None:
            return frozenset([fault.intended])
        pods = await self.pods_with_health(service)
        # A Service may select the pods of several applications, of which only one has the port closed.
        return frozenset(
            application_of_pod(pod, self._informers.find)
            for pod, _ in pods
            if fault.pod in ("", pod.metadata.name)
        )

    async def _blocking_policies(self, service: core.Service, port: core.ServicePort) -> Observation | None:
        """Returns a fault if NetworkPolicies block the proxy from the first sampled pod with this port."""
        for pod, endpoint in self._ready_pods(service, await self._endpoints_of(service)):
            if port.name in endpoint.ports:
                return await self._policies.check(pod, endpoint.address, endpoint.ports[port.name])
        return None


def _evenly_spaced(items: Sequence[T]) -> list[T]:
    """Returns up to SAMPLE_MAX evenly spaced items, so that a sample has both old and new pods."""
    count = min(len(items), SAMPLE_MAX)
    return [items[index * len(items) // count] for index in range(count)]


def _check_load_balancer(service: core.Service, informers: Informers) -> Iterator[Observation]:
    """Yields an observation if a published port is unavailable, or if the cluster has no address pool."""
    spec = service.spec
    if publishes_ports(service):
        condition = ports_condition(service)
        if condition is not None and condition.status != "True" and not is_suspended(service):
            is_taken = condition.reason == "PortUnavailable"
            yield Observation(
                pb.BAD if condition.status == "False" else pb.BUSY,
                condition.message,
                advice="Publish another port, or free this one: the node takes it as soon as it is free."
                if is_taken
                else "",
                cause=Cause.PUBLISHED_PORT,
            )
    elif (
        spec.type == "LoadBalancer" and not spec.loadBalancerClass and not service.status.loadBalancer.ingress
    ):
        cidr = informers.find(SERVICE_CIDR, "", KUBERNETES)
        if cidr is not None and not ranges_of(cidr).pool:
            yield Observation(
                pb.BUSY,
                "It has no external address, because the cluster has no addresses for load balancers.",
                advice=f"Start a master with --load-balancer-pool. {PENDING_ADVICE}.",
                is_minor=True,
            )
