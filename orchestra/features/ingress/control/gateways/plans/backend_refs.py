"""Resolves a backendRef of a Gateway API route to a port of a Service."""

from typing import NamedTuple

from orchestra.features.ingress.control.gateways.plans.inputs import (
    Json,
    PlanInputs,
    ResourceRef,
    UnresolvedReference,
)
from orchestra.pb import core


class BackendPort(NamedTuple):
    namespace: str
    service: str
    port: core.ServicePort


def resolve_backend_ref(
    route: ResourceRef, spec: Json, inputs: PlanInputs, protocol: str = "TCP"
) -> BackendPort:
    """Returns the port that a backendRef names, if the route may use it. Raises: UnresolvedReference."""
    namespace = spec.get("namespace") or route.namespace
    name = spec["name"]
    group = spec.get("group", "")
    kind = spec.get("kind", "Service")
    number = spec.get("port", 0)
    if (group, kind) != ("", "Service"):
        raise UnresolvedReference(
            "InvalidKind", f'The backend "{name}" is a {kind}: only Services are supported'
        )
    inputs.check_grant(route, ResourceRef(kind, namespace, name))
    service = inputs.backend(namespace, name)
    ports = {each.protocol: each for each in service.spec.ports if each.port == number}
    if (port := ports.get(protocol)) is None:
        reason = "UnsupportedProtocol" if ports else "BackendNotFound"
        raise UnresolvedReference(reason, f'The Service "{name}" has no {protocol} port {number}')
    return BackendPort(namespace, name, port)
