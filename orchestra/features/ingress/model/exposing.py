"""Helpers to publish a Service under a host name through an Ingress, and to find an Ingress's URLs."""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.features.ingress.model import https
from orchestra.objects.network.http_routes import paths_of
from orchestra.objects.network.private_hosts import is_private_host
from orchestra.pb import core, networking

# The labels of the Ingresses that `orchestra up` creates automatically.
UP_LABELS: Final = {"app.kubernetes.io/managed-by": "orchestra-up"}
# The maximum length of a Secret's name.
_NAME_MAX: Final = 253


class IngressRoute(NamedTuple):
    """One host and path of an Ingress, and the name of the Service that gets its requests."""

    # "" matches every host.
    host: str
    path: str
    service: str
    has_tls: bool

    @property
    def scheme(self) -> str:
        return "https" if self.has_tls else "http"

    def url(self, port: int) -> str:
        """Returns the route's URL if it is served at `port`. A default port and the path "/" are omitted."""
        default_port = 443 if self.has_tls else 80
        port_suffix = "" if port == default_port else f":{port}"
        path = "" if self.path == "/" else self.path
        return f"{self.scheme}://{self.host}{port_suffix}{path}"


def is_made_by_up(ingress: networking.Ingress) -> bool:
    """Whether `orchestra up` created this Ingress."""
    return UP_LABELS.items() <= dict(ingress.metadata.labels).items()


def tls_of(ingress: networking.Ingress, host: str) -> networking.IngressTLS | None:
    """Returns the entry of spec.tls that names a host, or a wildcard for it."""
    names = {host, f"*.{host.partition('.')[2]}"}
    return next((each for each in ingress.spec.tls if not names.isdisjoint(each.hosts)), None)


def issuer_of(ingress: networking.Ingress, host: str) -> str:
    """Returns the issuer of a host's certificate, or "" if the user supplies the certificate.

    The issuer is `https.ACME`, or `https.CLUSTER` for the cluster's own certificate authority. If the
    annotation says "auto", it is CLUSTER for a host name without a dot or in a domain for private use, and
    ACME for any other.
    """
    requested = ingress.metadata.annotations.get(https.CERTIFICATE, "")
    if requested == https.AUTO:
        return https.CLUSTER if is_private_host(host) else https.ACME
    return requested


def failed_certificate(ingress: networking.Ingress, host: str) -> https.CertificateStatus | None:
    """Returns the status of a host's certificate if it reports a problem, and otherwise None.

    A status that is left over from before a switch between the cluster's CA and another issuer is ignored.
    """
    tls = tls_of(ingress, host)
    wants_cluster_ca = issuer_of(ingress, host) == https.CLUSTER
    for each in https.read_certificate_statuses(ingress.metadata.annotations):
        if (
            tls
            and each.secret == tls.secretName
            and each.problem
            and wants_cluster_ca == (each.issuer == https.CLUSTER)
        ):
            return each
    return None


def routes_of(ingress: networking.Ingress) -> Iterator[IngressRoute]:
    """Yields the paths of an Ingress's rules, and then its default backend."""
    for rule in ingress.spec.rules:
        has_tls = tls_of(ingress, rule.host) is not None
        for each in rule.ingressRuleValue.http.paths:
            yield IngressRoute(rule.host, each.path or "/", each.backend.service.name, has_tls)
    if ingress.spec.HasField("defaultBackend"):
        yield IngressRoute(host="", path="/", service=ingress.spec.defaultBackend.service.name, has_tls=False)


def add_route(ingress: networking.Ingress, host: str, path: str, service: str, port: int) -> None:
    """Routes a host's path prefix to a Service's port, replacing any backend that the prefix had."""
    paths = paths_of(ingress, host)
    same = (each for each in paths if each.pathType != "Exact" and is_same_prefix(each.path, path))
    route = next(same, None)
    if route is None:
        route = paths.add(path=path, pathType="Prefix")
    route.backend.Clear()
    route.backend.service.name = service
    route.backend.service.port.number = port


def is_same_prefix(one: str, other: str) -> bool:
    return one.rstrip("/") == other.rstrip("/")


def tls_secret_name(host: str) -> str:
    """Returns the name of the Secret for a host's certificate. Ingresses of one host share it."""
    name = f"{host.replace('*', 'wildcard')}-tls"
    return name if len(name) <= _NAME_MAX else f"{hashlib.sha256(host.encode()).hexdigest()[:32]}-tls"


def web_ports(ports: Sequence[core.ServicePort]) -> list[core.ServicePort]:
    """Returns the TCP ports that most likely speak HTTP. If there are several, the user has to choose."""

    def likelihood(port: core.ServicePort) -> tuple[bool, ...]:
        return port.name in ("http", "web"), port.port == 80, port.appProtocol == "http", port.port == 8080

    tcp = [each for each in ports if each.protocol in ("", "TCP")]
    return [each for each in tcp if likelihood(each) == max(map(likelihood, tcp))]


def addresses_of(ingress: networking.Ingress) -> list[str]:
    """Returns the IP addresses and host names in an Ingress's status.loadBalancer."""
    return [
        each.ip or each.hostname for each in ingress.status.loadBalancer.ingress if each.ip or each.hostname
    ]


def port_of(ingress: networking.Ingress, *, has_tls: bool) -> int:
    """Returns the port for HTTP or HTTPS at the first address of an Ingress's status.

    The status lists the ports, such as 80 and 443, or 8080 and 8443, but does not say which one has TLS. This
    function guesses that HTTPS is on 443 if that is listed, and otherwise on the highest port. It guesses
    that HTTP is on the lowest other port.
    """
    listed = [port.port for each in ingress.status.loadBalancer.ingress[:1] for port in each.ports]
    ports = sorted(listed or (80, 443), key=lambda port: (port == 443, port))
    return ports[-1 if has_tls else 0]


def unresolved_warnings(events: Iterable[core.Event], recovery_reason: str) -> list[core.Event]:
    """Returns the newest Warning of each reason among one object's Events.

    `recovery_reason` is the reason of the Event that says that the object works again, such as "Served".
    Warnings from before such an Event are left out.
    """
    by_reason: dict[str, core.Event] = {}
    for each in sorted(events, key=lambda event: int(event.metadata.resourceVersion)):
        if each.reason == recovery_reason:
            by_reason.clear()
        elif each.type == "Warning":
            by_reason[each.reason] = each
    return list(by_reason.values())
