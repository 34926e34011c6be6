"""Finds the Service port that a backend of an Ingress names, and applies that Service's annotations."""

from collections.abc import Mapping

from orchestra.features.ingress.control.ingresses.problems import Warn
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes


def find_port(service: core.Service, wanted: networking.ServiceBackendPort) -> core.ServicePort | None:
    """Returns the TCP port with this name or number, or else, as ingress-nginx does, with this targetPort."""
    ports = _tcp_ports(service)
    for port in ports:
        if (port.name == wanted.name) if wanted.name else (port.port == wanted.number):
            return port
    if service.spec.type == "ExternalName":
        # Such a Service need not list its ports.
        return None if wanted.name else core.ServicePort(port=wanted.number)
    for port in ports:
        target = port.targetPort
        if (target.strVal == wanted.name) if wanted.name else (target.intVal == wanted.number):
            return port
    return None


def backend_port(
    backend: networking.IngressBackend, namespace: str, services: Mapping[str, core.Service], warn: Warn
) -> core.ServicePort | None:
    """Returns the Service port of a backend, and warns if it is missing.

    A missing port that is given by number is returned anyway, so that creating the Service later changes no
    route. The result is None for a missing named port, and for a backend that is not a Service.
    """
    if not backend.HasField("service"):
        resource = backend.resource
        warn("UnsupportedBackend", f'The backend {resource.kind} "{resource.name}" is not a Service')
        return None
    name = backend.service.name
    wanted = backend.service.port
    service = services.get(name)
    if service is None:
        warn("BackendNotFound", f'The Service "{name}" does not exist in the namespace "{namespace}"')
    elif (found := find_port(service, wanted)) is not None:
        return found
    else:
        available = ", ".join(
            f"{port.port} ({port.name})" if port.name else str(port.port) for port in _tcp_ports(service)[:5]
        )
        missing = f'The Service "{name}" has no TCP port {wanted.name or wanted.number}'
        warn("BackendNotFound", f"{missing}: it has {available or 'none'}")
    return None if wanted.name else core.ServicePort(port=wanted.number)


def apply_port_settings(rule: routes.Rule, settings: IngressSettings) -> None:
    """Adds what the annotations of its Service ask for to a rule with one backend."""
    backend = rule.backends[0]
    port = settings.ports.get((backend.service, backend.port)) or settings.ports.get((backend.service, 0))
    if port is None:
        return
    rule.MergeFrom(port.rule)
    if port.protocol is not None:
        backend.protocol = port.protocol
    backend.MergeFrom(port.backend)
    # One ServersTransport applies to all ports of its Service, also to those without TLS.
    if backend.protocol != routes.Backend.HTTPS and not settings.backend.HasField("tls"):
        backend.ClearField("tls")


def _tcp_ports(service: core.Service) -> list[core.ServicePort]:
    return [port for port in service.spec.ports if port.protocol in ("", "TCP")]
