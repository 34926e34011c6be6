"""Validates Services when they are created or updated, and warns of settings that have no effect.

Source: Kubernetes' validateService, ValidateLoadBalancerStatus and GetWarningsForService.
"""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.validation.addresses import (
    cidr_field_problem,
    cidr_warnings,
    endpoint_problem,
    ip_field_problem,
    ip_problem,
    ip_warnings,
)
from orchestra.objects.validation.metadata import validate_labels
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number, validate_port_reference
from orchestra.objects.validation.service_addresses import HEADLESS, validate_addresses
from orchestra.objects.validation.violations import FieldErrors, WarningWithoutPath
from orchestra.pb import core

NODE_PORT_TYPES = ("NodePort", "LoadBalancer")
_TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
_TRAFFIC_POLICIES = ("Cluster", "Local")
_NODE_PORT_MIN = 30_000
_NODE_PORT_MAX = 32_767
_AFFINITY_SECONDS_MAX = 86_400
_TRAFFIC_DISTRIBUTIONS = ("PreferClose", "PreferSameNode", "PreferSameZone")
_ONLY_LOAD_BALANCER = "may only be used when `type` is 'LoadBalancer'"
_SOURCE_RANGES_ANNOTATION = "service.beta.kubernetes.io/load-balancer-source-ranges"
_TOPOLOGY_HINTS = "service.kubernetes.io/topology-aware-hints"
_TOPOLOGY_MODE = "service.kubernetes.io/topology-mode"


def is_external(spec: core.ServiceSpec) -> bool:
    """Whether the Service takes traffic from outside the cluster, and so has an externalTrafficPolicy."""
    return spec.type in NODE_PORT_TYPES or (spec.type == "ClusterIP" and bool(spec.externalIPs))


def has_health_check(spec: core.ServiceSpec) -> bool:
    """Whether the Service needs a healthCheckNodePort."""
    return spec.type == "LoadBalancer" and spec.externalTrafficPolicy == "Local"


def validate_service(errors: FieldErrors, service: core.Service) -> None:
    """Checks a Service's spec, and the legacy annotations that are equivalent to some of its fields."""
    spec = service.spec
    errors.one_of("spec.type", spec.type, _TYPES, optional=False)
    if not spec.ports and spec.clusterIP != HEADLESS and spec.type != "ExternalName":
        errors.required("spec.ports", "a service needs at least one port")
    validate_addresses(errors, spec)
    _validate_load_balancer(errors, spec)
    errors.one_of_if_set("spec", spec, "trafficDistribution", _TRAFFIC_DISTRIBUTIONS)
    _validate_ports(errors, spec)
    validate_labels(errors, spec.selector, "spec.selector")
    _validate_session_affinity(errors, spec)
    errors.one_of("spec.internalTrafficPolicy", spec.internalTrafficPolicy, _TRAFFIC_POLICIES)
    errors.one_of("spec.externalTrafficPolicy", spec.externalTrafficPolicy, _TRAFFIC_POLICIES)
    if spec.externalTrafficPolicy and not is_external(spec):
        why = "may only be set for externally-accessible services (type NodePort or LoadBalancer)"
        errors.invalid("spec.externalTrafficPolicy", spec.externalTrafficPolicy, why)
    for index, address in enumerate(spec.externalIPs):
        if errors.check(f"spec.externalIPs[{index}]", address, ip_field_problem):
            errors.check(f"spec.externalIPs[{index}]", address, endpoint_problem)
    _validate_annotations(errors, service)


def _validate_load_balancer(errors: FieldErrors, spec: core.ServiceSpec) -> None:
    errors.check_if_set("spec", spec, "loadBalancerClass", names.qualified_name)
    # Kubernetes capitalizes this field in its error paths, so do the same for REST clients.
    errors = errors.with_kubernetes_path("spec.loadBalancerSourceRanges", "spec.LoadBalancerSourceRanges")
    for index, block in enumerate(spec.loadBalancerSourceRanges):
        errors.check(f"spec.loadBalancerSourceRanges[{index}]", block.strip(), cidr_field_problem)
    if spec.type != "LoadBalancer":
        for field, _ in spec.ListFields():
            if field.name in (
                "loadBalancerClass",
                "loadBalancerSourceRanges",
                "allocateLoadBalancerNodePorts",
            ):
                errors.forbidden(f"spec.{field.name}", _ONLY_LOAD_BALANCER)
    path = "spec.healthCheckNodePort"
    number = spec.healthCheckNodePort
    if number and not has_health_check(spec):
        why = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        errors.invalid(path, number, why)
    elif number and any(port.nodePort == number for port in spec.ports):
        errors.duplicate(path, number)


def _validate_annotations(errors: FieldErrors, service: core.Service) -> None:
    annotations = service.metadata.annotations
    hints = annotations.get(_TOPOLOGY_HINTS)
    mode = annotations.get(_TOPOLOGY_MODE)
    if None not in (hints, mode) and hints != mode:
        why = f"must match annotations[{_TOPOLOGY_HINTS}] when both are specified"
        errors.invalid(f"metadata.annotations[{_TOPOLOGY_MODE}]", mode, why)
    if _SOURCE_RANGES_ANNOTATION in annotations and not service.spec.loadBalancerSourceRanges:
        path = f"metadata.annotations[{_SOURCE_RANGES_ANNOTATION}]"
        text = annotations[_SOURCE_RANGES_ANNOTATION].strip()
        if service.spec.type != "LoadBalancer":
            errors.forbidden(path, _ONLY_LOAD_BALANCER)
        if text:
            for block in text.split(","):
                errors.check(path, block.strip(), cidr_field_problem)


def _validate_session_affinity(errors: FieldErrors, spec: core.ServiceSpec) -> None:
    errors.one_of("spec.sessionAffinity", spec.sessionAffinity, ("ClientIP", "None"))
    client_ip = spec.sessionAffinityConfig.clientIP
    if client_ip.HasField("timeoutSeconds") and not 1 <= client_ip.timeoutSeconds <= _AFFINITY_SECONDS_MAX:
        errors.invalid(
            "spec.sessionAffinityConfig.clientIP.timeoutSeconds",
            client_ip.timeoutSeconds,
            f"must be between 1 and {_AFFINITY_SECONDS_MAX}, inclusive",
        )
    if spec.HasField("sessionAffinityConfig") and spec.sessionAffinity == "None":
        errors.forbidden("spec.sessionAffinityConfig", "must not be set when session affinity is None")


def _validate_ports(errors: FieldErrors, spec: core.ServiceSpec) -> None:
    seen_names = set[str]()
    seen_ports = set[tuple[int, str]]()
    seen_node_ports = set[tuple[int, str]]()
    for index, port in enumerate(spec.ports):
        path = f"spec.ports[{index}]"
        if port.name:
            if errors.check(f"{path}.name", port.name, names.dns_label):
                errors.unique(f"{path}.name", port.name, seen_names)
        elif len(spec.ports) > 1:
            errors.required(f"{path}.name", "a service with several ports needs a name for each")
        validate_port_number(errors, f"{path}.port", port.port)
        errors.one_of(f"{path}.protocol", port.protocol, PROTOCOLS, optional=False)
        validate_port_reference(errors, port.targetPort, f"{path}.targetPort")
        errors.check_if_set(path, port, "appProtocol", names.qualified_name)
        key = (port.port, port.protocol)
        if key in seen_ports:
            errors.duplicate(path, f"{port.port}/{port.protocol}")
        seen_ports.add(key)
        if port.nodePort:
            _validate_node_port(errors, spec, port, f"{path}.nodePort", seen_node_ports)


def _validate_node_port(
    errors: FieldErrors, spec: core.ServiceSpec, port: core.ServicePort, path: str, seen: set[tuple[int, str]]
) -> None:
    if spec.type in _TYPES and spec.type not in NODE_PORT_TYPES:
        errors.forbidden(path, f"may not be used when `type` is '{spec.type}'")
    if not _NODE_PORT_MIN <= port.nodePort <= _NODE_PORT_MAX:
        errors.invalid(
            path,
            port.nodePort,
            "provided port is not in the valid range. "
            f"The range of valid ports is {_NODE_PORT_MIN}-{_NODE_PORT_MAX}",
        )
    key = (port.nodePort, port.protocol)
    if key in seen:
        errors.duplicate(path, port.nodePort)
    seen.add(key)


def validate_service_status(errors: FieldErrors, new: core.Service, old: core.Service) -> None:
    """Checks the new entries in status.loadBalancer.ingress."""
    ingress_points = new.status.loadBalancer.ingress
    path = "status.loadBalancer.ingress"
    if ingress_points and new.spec.type != "LoadBalancer":
        errors.forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'")
    for index, ingress in enumerate(ingress_points):
        item_path = f"{path}[{index}]"
        if ingress in old.status.loadBalancer.ingress:
            continue
        if ingress.ip:
            errors.check(f"{item_path}.ip", ingress.ip, ip_field_problem)
            errors.one_of_if_set(item_path, ingress, "ipMode", ("Proxy", "VIP"))
        elif ingress.HasField("ipMode"):
            errors.forbidden(f"{item_path}.ipMode", "may not be specified when `ip` is not set")
        if ingress.hostname and not ip_problem(ingress.hostname):
            errors.invalid(f"{item_path}.hostname", ingress.hostname, "must be a DNS name, not an IP address")
        elif ingress.hostname:
            errors.check(f"{item_path}.hostname", ingress.hostname, names.dns_subdomain)


def service_warnings(service: core.Service) -> Iterator[Violation]:
    """Warns of the settings that are deprecated, or have no effect on this Service."""
    spec = service.spec
    if _SOURCE_RANGES_ANNOTATION in service.metadata.annotations and not spec.loadBalancerSourceRanges:
        message = "it is ignored, and blocks no client: use spec.loadBalancerSourceRanges"
        yield Violation(f"metadata.annotations[{_SOURCE_RANGES_ANNOTATION}]", message)
    if _TOPOLOGY_HINTS in service.metadata.annotations:
        yield WarningWithoutPath(
            f"metadata.annotations[{_TOPOLOGY_HINTS}]",
            f"annotation {_TOPOLOGY_HINTS} is deprecated, please use {_TOPOLOGY_MODE} instead",
        )
    if spec.clusterIP == HEADLESS:
        for field, is_set in (
            ("loadBalancerIP", bool(spec.loadBalancerIP)),
            ("externalIPs", bool(spec.externalIPs)),
            # Kubernetes' warning has this capital letter.
            ("SessionAffinity", spec.sessionAffinity not in ("", "None")),
        ):
            if is_set:
                yield WarningWithoutPath(
                    f"spec.{field[0].lower()}{field[1:]}", f"spec.{field} is ignored for headless services"
                )
    for field in ("clusterIPs", "externalIPs"):
        for index, address in enumerate(getattr(spec, field)):
            yield from ip_warnings(address, f"spec.{field}[{index}]")
    yield from ip_warnings(spec.loadBalancerIP, "spec.loadBalancerIP")
    for index, block in enumerate(spec.loadBalancerSourceRanges):
        yield from cidr_warnings(block.strip(), f"spec.loadBalancerSourceRanges[{index}]")
    if spec.externalIPs and spec.clusterIP != HEADLESS and spec.type != "ExternalName":
        yield WarningWithoutPath(
            "spec.externalIPs",
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        )
    if spec.trafficDistribution == "PreferClose":
        yield Violation("spec.trafficDistribution", '"PreferClose" is deprecated; use "PreferSameZone"')
    if spec.type == "ExternalName" and spec.externalIPs:
        yield WarningWithoutPath(
            "spec.externalIPs", 'spec.externalIPs is ignored when spec.type is "ExternalName"'
        )
    elif spec.type != "ExternalName" and spec.externalName:
        yield WarningWithoutPath(
            "spec.externalName", 'spec.externalName is ignored when spec.type is not "ExternalName"'
        )
