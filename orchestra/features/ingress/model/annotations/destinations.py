"""Finds the server behind a URL to which the ingress proxy sends requests of its own, such as an `auth-url`.

The proxy does not use the cluster's DNS. A URL that names a Service is served from that Service's endpoints,
like any backend. A URL with the Ingress's own host is routed by the same proxy, without leaving the node. The
node resolves any other name.
"""

import ipaddress
import re
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.route_templates import template_parts
from orchestra.objects.kinds import SERVICE
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes

# A URL as a template. The groups are the scheme, the host, the port, and the path with its query.
_URL: Final = re.compile(
    r"(https?|\$\{scheme\})://(\$\{(?:http_)?host\}|\[[0-9a-f:.]+\]|[-\w.]+)(?::([0-9]{1,5}))?"
    r"((?:[/?]|\$\{request_uri\})[^\s#]*)?(?:#.*)?",
    re.ASCII | re.IGNORECASE,
)
_DNS_NAME: Final = re.compile(r"([-\w]{1,63}\.){0,126}[a-z][-\w]{0,62}", re.ASCII)
_USUAL_PORTS: Final = {"http": 80, "https": 443}


class ParsedUrl(NamedTuple):
    """Where to send a request."""

    destination: routes.Destination
    # Templates for the Host header, which has no port, and for the path with its query.
    host: str
    path: str


def parse_destination(reader: AnnotationReader, url: str) -> ParsedUrl:
    """Parses a URL that may have nginx's variables.

    Raises: ValueError, whose text completes "The annotation has to be ...".
    """
    found = _URL.fullmatch(reader.template(url))
    if found is None or not url.isprintable():
        raise ValueError(
            "an http or https URL without a user name, whose host is a fixed name, an IP address or $host"
        )
    scheme = found[1].lower()
    host = found[2].lower().removesuffix(".")
    path = found[4] or "/"
    if path.startswith("?"):
        path = "/" + path
    # Over which scheme the proxy asks itself makes no difference, except that HTTP may be redirected.
    port = int(found[3] or _USUAL_PORTS.get(scheme, 443))
    is_request_host = any(part.variable for part in template_parts(host))
    own_hosts = {rule.host for rule in reader.ingress.spec.rules}
    # Another Ingress's host is not routed internally, because any namespace could claim that name.
    is_own_host = is_request_host or host in own_hosts or host.endswith(".localhost")
    if is_own_host and port == _USUAL_PORTS.get(scheme, 443):
        return ParsedUrl(routes.Destination(front=f"nodes/{port}"), host, path)
    if is_request_host or scheme not in _USUAL_PORTS:
        raise ValueError("a URL with no port after $host, and with $scheme only before $host")
    if not 0 < port < 65536:
        raise ValueError("a URL with a port from 1 to 65535")
    protocol = routes.Backend.HTTPS if scheme == "https" else routes.Backend.HTTP
    destination = routes.Destination(backend=routes.Backend(port=port, protocol=protocol, weight=1))
    destination.is_approved = reader.global_settings.boolean("allow-cross-namespace-resources")
    if not _set_service(reader, host, destination.backend):
        destination.outside_host = _outside_host(host)
    return ParsedUrl(destination, host, path)


def _set_service(reader: AnnotationReader, host: str, backend: routes.Backend) -> bool:
    """Points `backend` to the Service that a host name stands for. Returns False if it stands for none."""
    name, *labels = host.split(".")
    if _ip_address(host) is not None or name == "localhost" or labels[1:2] not in ([], ["svc"]):
        if host.endswith(f".{DEFAULT_DOMAIN}"):
            raise ValueError(f"a URL with a Service's name, such as NAME.NAMESPACE.svc.{DEFAULT_DOMAIN}")
        return False
    namespace = labels[0] if labels else reader.namespace
    service = reader.objects.get(SERVICE, namespace, name) if reader.objects is not None else None
    if service is not None:
        backend.port = _service_port(service, backend.port)
    elif labels and ".".join(labels[1:]) not in ("svc", f"svc.{DEFAULT_DOMAIN}"):
        # A name such as example.com, or one in another cluster domain, is a Service's only if that exists.
        return False
    elif reader.objects is not None:
        raise ValueError(f'the URL of a Service that exists, and the namespace "{namespace}" has no "{name}"')
    backend.namespace = namespace
    backend.service = name
    return True


def _service_port(service: core.Service, port: int) -> int:
    """Returns the `port` of the Service that a URL's port leads to."""
    ports = service.spec.ports
    if service.spec.clusterIP == "None":
        # The name of a headless Service resolves to its pods, so a URL has the target port.
        port = next((each.port for each in ports if each.targetPort.intVal == port), port)
    if service.spec.type != "ExternalName" and all(each.port != port for each in ports):
        listed = ", ".join(str(each.port) for each in ports[:10]) or "none"
        raise ValueError(f'a URL with a port of the Service "{service.metadata.name}" ({listed}), not {port}')
    return port


def _outside_host(host: str) -> str:
    address = _ip_address(host)
    if address is None:
        if len(host) > 253 or not _DNS_NAME.fullmatch(host):
            raise ValueError("a URL with a valid host name")
        if host != "localhost":
            return host
    elif not (address.is_loopback or address.is_link_local or address.is_unspecified):
        return str(address)
    raise ValueError("a URL that does not lead to a loopback or link-local address of the node")


def _ip_address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return None
