"""The strategy for Service."""

from collections.abc import Iterable, Iterator, Sequence

from orchestra.base.addresses import host_port
from orchestra.base.errors import Violation
from orchestra.objects import intstr
from orchestra.objects.copying import copy_field
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ENDPOINT_SLICE
from orchestra.objects.network.dns_aliases import ALIASES_MAX, DNS_ALIASES, alias_problem, split_aliases
from orchestra.objects.network.published_ports import (
    HOST_IP,
    HOST_PORTS_CLASS,
    PENDING_ADVICE,
    PUBLISHED_PORTS_MAX,
    host_ip_problem,
    ports_condition,
    publishes_ports,
)
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import labels_text
from orchestra.objects.strategies.endpoint_slice import truncated_list_text
from orchestra.objects.strategies.strategy import RelatedQuery, Strategy
from orchestra.objects.validation.addresses import ip_warnings
from orchestra.objects.validation.service_addresses import (
    keep_addresses,
    normalize_addresses,
    validate_addresses_update,
)
from orchestra.objects.validation.services import (
    NODE_PORT_TYPES,
    has_health_check,
    is_external,
    service_warnings,
    validate_service,
    validate_service_status,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.scale_to_zero import are_connections_held
from orchestra.pb import core, discovery

DOCS = {
    "Service": {
        "": "A stable address for a changing set of pods. Connections are balanced over the ready ones.",
        "spec": "The pods and ports of the service.",
        "status": "The external addresses of the service.",
    },
    "ServiceSpec": {
        "": "The pods and ports of the service.",
        "allocateLoadBalancerNodePorts": "Whether a LoadBalancer service also gets node ports. Default true.",
        "clusterIP": "The service's address inside the cluster, or None for a headless service, whose DNS "
        "name resolves to its pods. Default: a free address of the service range.",
        "clusterIPs": "The service's address in each of its IP families. The first is clusterIP.",
        "externalIPs": "Additional addresses of the service.",
        "externalName": "The DNS name that a service of type ExternalName is an alias for.",
        "externalTrafficPolicy": "Cluster routes external traffic to pods of all nodes, Local only to pods "
        "of the receiving node.",
        "healthCheckNodePort": "For type LoadBalancer with externalTrafficPolicy Local: the port on which a "
        "node reports whether it has ready pods. Default: a free port.",
        "internalTrafficPolicy": "Like externalTrafficPolicy, for traffic from inside the cluster.",
        "ipFamilies": "IPv4, IPv6 or both. The default depends on ipFamilyPolicy, and begins with the "
        "cluster's primary family.",
        "ipFamilyPolicy": "SingleStack (the default), PreferDualStack or RequireDualStack.",
        "loadBalancerClass": "Assigns a LoadBalancer service to another controller. Orchestra then allocates "
        "no address from its load balancer pool. With orchestra.dev/host-ports, the service answers at its "
        "ports on every address of every node.",
        "loadBalancerIP": "The address that a LoadBalancer service requests from the cluster's load balancer "
        "pool.",
        "ports": "The service's ports.",
        "publishNotReadyAddresses": "Also publish pods that are not ready.",
        "selector": "The labels of the service's pods. Without it, no controller creates EndpointSlices.",
        "sessionAffinity": "ClientIP sends all connections of a client to the same pod. Default None.",
        "trafficDistribution": "PreferSameZone (or PreferClose) or PreferSameNode: use nearby pods if any.",
        "type": "ClusterIP, NodePort (also a port on every node), LoadBalancer or ExternalName.",
    },
    "ServicePort": {
        "": "A port of a service.",
        "appProtocol": "The application protocol.",
        "name": "The port's name. Required if the service has several ports.",
        "nodePort": "The port on every node, for type NodePort. Default: a free port.",
        "port": "The port that clients use.",
        "protocol": "TCP (the default), UDP or SCTP.",
        "targetPort": "The pods' port: a number, or the name of a container's port. Default: port.",
    },
}
_AFFINITY_SECONDS_DEFAULT = 10_800
_HOST_IP_PATH = f"metadata.annotations[{HOST_IP}]"


class ServiceStrategy(Strategy[core.Service]):
    """Cluster IPs and node ports are allocated later in the write, by `orchestra.apiserver.allocators`.
    An update that omits them keeps the allocated values.
    """

    allows_create_on_update = True
    name_syntax = "dns_label"
    has_generation = False
    columns = ("NAME", "TYPE", "CLUSTER-IP", "EXTERNAL-IP", "PORT(S)", "AGE")
    wide_columns = ("SELECTOR",)
    docs = DOCS

    def set_defaults(self, obj: core.Service) -> None:
        spec = obj.spec
        set_if_empty(spec, "type", "ClusterIP")
        set_if_empty(spec, "sessionAffinity", "None")
        affinity = spec.sessionAffinityConfig.clientIP
        if spec.sessionAffinity == "ClientIP" and not affinity.HasField("timeoutSeconds"):
            spec.sessionAffinityConfig.clientIP.timeoutSeconds = _AFFINITY_SECONDS_DEFAULT
        if spec.sessionAffinity == "None":
            spec.ClearField("sessionAffinityConfig")
        for port in spec.ports:
            set_if_empty(port, "protocol", "TCP")
            if not port.targetPort.strVal and not port.targetPort.intVal:
                port.targetPort.CopyFrom(intstr.of(port.port))
        if is_external(spec):
            set_if_empty(spec, "externalTrafficPolicy", "Cluster")
        if spec.type in ("ClusterIP", *NODE_PORT_TYPES):
            set_if_empty(spec, "internalTrafficPolicy", "Cluster")
        if spec.type == "LoadBalancer" and not spec.HasField("allocateLoadBalancerNodePorts"):
            spec.allocateLoadBalancerNodePorts = True

    def prepare_create(self, obj: core.Service, now_ns: int) -> None:
        normalize_addresses(obj.spec)

    def prepare_update(self, new: core.Service, old: core.Service, now_ns: int) -> None:
        """Keeps the allocated values that an update omits, and drops those that the new type cannot have.

        The allocated values are the cluster IPs, the IP families, the node ports and healthCheckNodePort.
        Source: Kubernetes' patchAllocatedValues and dropTypeDependentFields.
        """
        keep_addresses(new.spec, old.spec)
        _keep_load_balancer(new, old)
        _keep_node_ports(new.spec, old.spec)

    def prepare_status_update(self, new: core.Service, old: core.Service) -> None:
        for ingress in new.status.loadBalancer.ingress:
            if ingress.ip and new.spec.type == "LoadBalancer":
                set_if_empty(ingress, "ipMode", "VIP")

    def validate_before_defaults(
        self, errors: FieldErrors, obj: core.Service, old: core.Service | None
    ) -> None:
        # An explicit "" is an error. Only an absent field gets the default.
        errors.not_empty_if_set(path="spec", message=obj.spec, field="internalTrafficPolicy")
        if obj.spec.type != "ExternalName":
            return
        # These fields must be checked now, because `prepare_create` and `prepare_update` clear them.
        for field in ("ipFamilies", "ipFamilyPolicy"):
            value = getattr(obj.spec, field)
            if value and (old is None or value != getattr(old.spec, field)):
                errors.forbidden(f"spec.{field}", "may not be set for ExternalName services")

    def validate(self, errors: FieldErrors, obj: core.Service) -> None:
        validate_service(errors, obj)
        _validate_own_settings(errors, obj)

    def validate_update(self, errors: FieldErrors, new: core.Service, old: core.Service) -> None:
        validate_addresses_update(errors, new.spec, old.spec)
        port = new.spec.healthCheckNodePort
        if (
            has_health_check(new.spec)
            and has_health_check(old.spec)
            and old.spec.healthCheckNodePort not in (0, port)
        ):
            errors.forbidden("spec.healthCheckNodePort", "field is immutable")
        stays_load_balancer = new.spec.type == old.spec.type == "LoadBalancer"
        # Unlike in Kubernetes, a Service that waits for an address may still switch to published ports.
        may_switch = _is_pending(old) and publishes_ports(new)
        if (
            stays_load_balancer
            and new.spec.loadBalancerClass != old.spec.loadBalancerClass
            and not may_switch
        ):
            errors.immutable("spec.loadBalancerClass", new.spec.loadBalancerClass)

    def validate_status_update(self, errors: FieldErrors, new: core.Service, old: core.Service) -> None:
        validate_service_status(errors, new, old)

    def warnings(self, obj: core.Service) -> Iterable[Violation]:
        return [*service_warnings(obj), *_own_settings_warnings(obj)]

    def pod_selector(self, obj: core.Service) -> str:
        from orchestra.objects.selectors import selector_from_map

        return str(selector_from_map(obj.spec.selector))

    def status_warnings(self, obj: core.Service) -> Iterator[Violation]:
        """Warns of load balancer IPs that are valid, but not in their canonical form."""
        for index, ingress in enumerate(obj.status.loadBalancer.ingress):
            yield from ip_warnings(ingress.ip, f"status.loadBalancer.ingress[{index}]")

    def table_row(self, obj: core.Service, now_ns: int) -> list[str]:
        return [
            obj.metadata.name,
            obj.spec.type or "ClusterIP",
            obj.spec.clusterIP or "<none>",
            _external_addresses(obj),
            _ports_text(obj.spec.ports),
            age(obj.metadata, now_ns),
            labels_text(obj.spec.selector),
        ]

    def related_queries(self, obj: core.Service) -> RelatedQuery:
        """Returns the query for the Service's EndpointSlices."""
        labels = f"kubernetes.io/service-name={obj.metadata.name}"
        return RelatedQuery(ENDPOINT_SLICE, obj.metadata.namespace, labels=labels)

    def describe(
        self, out: Description, obj: core.Service, related: Sequence[discovery.EndpointSlice]
    ) -> None:
        from orchestra.objects.printers.containers import int_or_string_text

        spec = obj.spec
        out.metadata(obj.metadata)
        out.field("Selector", labels_text(spec.selector))
        out.field("Type", spec.type)
        if spec.ipFamilyPolicy:
            out.field("IP Family Policy", spec.ipFamilyPolicy)
        out.field("IP Families", ",".join(spec.ipFamilies) or "<none>")
        out.field("IP", spec.clusterIP)
        out.field("IPs", ",".join(spec.clusterIPs) or "<none>")
        if spec.externalIPs:
            out.field("External IPs", ",".join(spec.externalIPs))
        if spec.externalName:
            out.field("External Name", spec.externalName)
        if obj.status.loadBalancer.ingress:
            ingress = ", ".join(each.ip or each.hostname for each in obj.status.loadBalancer.ingress)
            out.field("LoadBalancer Ingress", ingress)
        elif _is_pending(obj):
            out.field("LoadBalancer Ingress", f"<pending>. {PENDING_ADVICE}")
        if (published := ports_condition(obj)) is not None:
            out.field("Ports Published", f"{published.status}. {published.message}")
        for port in spec.ports:
            name = port.name or "<unset>"
            protocol = port.protocol or "TCP"
            out.line(f"Port:\t{name}\t{port.port}/{protocol}")
            out.field("TargetPort", f"{int_or_string_text(port.targetPort)}/{protocol}")
            if port.appProtocol:
                out.field("AppProtocol", port.appProtocol)
            if port.nodePort:
                out.line(f"NodePort:\t{name}\t{port.nodePort}/{protocol}")
            out.field("Endpoints", endpoints_text(related, port.name) if related else "<none>")
        out.field("Session Affinity", spec.sessionAffinity)
        if spec.externalTrafficPolicy:
            out.field("External Traffic Policy", spec.externalTrafficPolicy)
        if spec.internalTrafficPolicy:
            out.field("Internal Traffic Policy", spec.internalTrafficPolicy)
        if spec.healthCheckNodePort:
            out.field("HealthCheck NodePort", str(spec.healthCheckNodePort))
        if spec.trafficDistribution:
            out.field("Traffic Distribution", spec.trafficDistribution)


def allocates_node_ports(spec: core.ServiceSpec) -> bool:
    """Whether a node port is allocated for each port that does not specify one."""
    if spec.type == "LoadBalancer" and spec.HasField("allocateLoadBalancerNodePorts"):
        return spec.allocateLoadBalancerNodePorts
    return spec.type in NODE_PORT_TYPES


def _is_pending(service: core.Service) -> bool:
    """Whether a Service waits for an address from the cluster's load balancer pool."""
    spec = service.spec
    return (
        spec.type == "LoadBalancer" and not spec.loadBalancerClass and not service.status.loadBalancer.ingress
    )


def _keep_load_balancer(new: core.Service, old: core.Service) -> None:
    """Keeps healthCheckNodePort while it is needed, and clears the fields of a former LoadBalancer."""
    spec = new.spec
    if has_health_check(old.spec) and spec.healthCheckNodePort in (0, old.spec.healthCheckNodePort):
        copy_field("healthCheckNodePort", target=spec, source=old.spec)
        if not has_health_check(spec):
            spec.ClearField("healthCheckNodePort")
    if old.spec.type == "LoadBalancer" and spec.type != "LoadBalancer":
        spec.ClearField("allocateLoadBalancerNodePorts")
        spec.ClearField("loadBalancerClass")
        new.status.ClearField("loadBalancer")
        if (published := ports_condition(new)) is not None:
            new.status.conditions.remove(published)


def _keep_node_ports(new: core.ServiceSpec, old: core.ServiceSpec) -> None:
    """Keeps the node ports that an update omits, and clears the fields that the new spec cannot have.

    Those fields are the node ports and externalTrafficPolicy. They are cleared only if they still have their
    old values. If the update sets a new value there, it stays, and validation checks it.
    """
    had_node_ports = old.type in NODE_PORT_TYPES
    has_node_ports = new.type in NODE_PORT_TYPES
    requested = {port.nodePort for port in new.ports if port.nodePort}
    old_by_name = {port.name: port.nodePort for port in old.ports if port.nodePort}
    if had_node_ports and has_node_ports:
        for port in new.ports:
            old_port = old_by_name.get(port.name, 0)
            # With allocateLoadBalancerNodePorts false, omitting a node port releases it.
            if not port.nodePort and old_port and old_port not in requested and allocates_node_ports(new):
                port.nodePort = old_port
    elif had_node_ports and requested <= set(old_by_name.values()):
        for port in new.ports:
            port.ClearField("nodePort")
    if is_external(old) and not is_external(new) and new.externalTrafficPolicy == old.externalTrafficPolicy:
        new.ClearField("externalTrafficPolicy")


def _external_addresses(service: core.Service) -> str:
    spec = service.spec
    if spec.type == "ExternalName":
        return spec.externalName
    addresses = list(spec.externalIPs)
    if spec.type == "LoadBalancer":
        addresses = [each.ip or each.hostname for each in service.status.loadBalancer.ingress] + addresses
        return ",".join(addresses) or "<pending>"
    return ",".join(addresses) or "<none>"


def _ports_text(ports: Sequence[core.ServicePort]) -> str:
    """Formats ports as `80/TCP,443:30443/TCP`: each port, followed by its node port if it has one."""
    texts = (
        f"{port.port}{f':{port.nodePort}' if port.nodePort else ''}/{port.protocol or 'TCP'}"
        for port in ports
    )
    return ",".join(texts) or "<none>"


def endpoints_text(slices: Sequence[discovery.EndpointSlice], port_name: str) -> str:
    """Formats the first few ready addresses behind the Service's port with this name."""
    addresses = [
        host_port(address, port.port)
        for endpoint_slice in slices
        for port in endpoint_slice.ports
        if port.name == port_name
        for endpoint in endpoint_slice.endpoints
        if not endpoint.conditions.HasField("ready") or endpoint.conditions.ready
        for address in endpoint.addresses
    ]
    # A workload that is scaled to zero is "asleep". Nodes then hold new connections to its Service until a
    # pod is ready again.
    return (
        "<asleep or waking: connections are held>"
        if are_connections_held(slices)
        else truncated_list_text(addresses)
    )


STRATEGY = ServiceStrategy()


def _validate_own_settings(errors: FieldErrors, service: core.Service) -> None:
    """Checks the annotations DNS_ALIASES and HOST_IP, and the ports of a Service that publishes them."""
    annotations = service.metadata.annotations
    if DNS_ALIASES in annotations:
        path = f"metadata.annotations[{DNS_ALIASES}]"
        aliases = split_aliases(annotations[DNS_ALIASES])
        errors.max_items(path, len(aliases), ALIASES_MAX)
        for alias in aliases[:ALIASES_MAX]:
            errors.check(path, alias, alias_problem)
    if HOST_IP in annotations:
        errors.check(_HOST_IP_PATH, annotations[HOST_IP], host_ip_problem)
    if publishes_ports(service):
        errors.max_items("spec.ports", len(service.spec.ports), PUBLISHED_PORTS_MAX)
        if service.spec.loadBalancerSourceRanges:
            why = f"the loadBalancerClass {HOST_PORTS_CLASS} cannot enforce it: use {HOST_IP} or a firewall"
            errors.forbidden("spec.loadBalancerSourceRanges", why)
        for index, port in enumerate(service.spec.ports):
            if port.protocol == "SCTP":
                why = f"the loadBalancerClass {HOST_PORTS_CLASS} supports only TCP and UDP"
                errors.invalid(f"spec.ports[{index}].protocol", port.protocol, why)


def _own_settings_warnings(service: core.Service) -> Iterator[Violation]:
    """Warns of an annotation that has no effect on this Service."""
    if HOST_IP in service.metadata.annotations and not publishes_ports(service):
        yield Violation(_HOST_IP_PATH, f"it is ignored without the loadBalancerClass {HOST_PORTS_CLASS}")
