"""Builds the Ingresses that give a Service a name, and reads where an Ingress is served."""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.objects.network import https
from orchestra.pb import core, networking

if TYPE_CHECKING:
    from google.protobuf.internal.containers import RepeatedCompositeFieldContainer

# The labels of the Ingresses that `orchestra up` makes by itself.
UP_LABELS: Final = {"app.kubernetes.io/managed-by": "orchestra-up"}
_NAME_MAX: Final = 253


class Route(NamedTuple):
    """One path of an Ingress."""

    # "" stands for all names.
    host: str
    path: str
    service: str
    has_tls: bool

    @property
    def scheme(self) -> str:
        return "https" if self.has_tls else "http"

    def url(self, port: int) -> str:
        """Returns the address for a browser, if the route is served at this port."""
        is_usual = port == (443 if self.has_tls else 80)
        return f"{self.scheme}://{self.host}{f':{port}' * (not is_usual)}{self.path * (self.path != '/')}"


def is_made_by_up(ingress: networking.Ingress) -> bool:
    return UP_LABELS.items() <= dict(ingress.metadata.labels).items()


def tls_of(ingress: networking.Ingress, host: str) -> networking.IngressTLS | None:
    """Returns the entry of spec.tls that names a host, or a wildcard for it."""
    names = {host, f"*.{host.partition('.')[2]}"}
    return next((each for each in ingress.spec.tls if not names.isdisjoint(each.hosts)), None)


def issuer_of(ingress: networking.Ingress, host: str) -> str:
    """Returns ACME or CLUSTER, or "" if the user brings the host's certificate."""
    asked = ingress.metadata.annotations.get(https.CERTIFICATE, "")
    if asked == https.AUTO:
        return https.CLUSTER if https.is_at_home(host) else https.ACME
    return asked


def failed_certificate(ingress: networking.Ingress, host: str) -> https.Standing | None:
    """Returns how a host's certificate stands if it has a problem with the issuer that is asked for now."""
    tls = tls_of(ingress, host)
    is_at_home = issuer_of(ingress, host) == https.CLUSTER
    for each in https.read_standings(ingress.metadata.annotations):
        if (
            tls
            and each.secret == tls.secretName
            and each.problem
            and is_at_home == (each.issuer == https.CLUSTER)
        ):
            return each
    return None


def routes_of(ingress: networking.Ingress) -> Iterator[Route]:
    """Yields the paths of an Ingress's rules, and then its default backend."""
    for rule in ingress.spec.rules:
        has_tls = tls_of(ingress, rule.host) is not None
        for each in rule.ingressRuleValue.http.paths:
            yield Route(rule.host, each.path or "/", each.backend.service.name, has_tls)
    if ingress.spec.HasField("defaultBackend"):
        yield Route("", "/", ingress.spec.defaultBackend.service.name, False)


def paths_of(
    ingress: networking.Ingress, host: str
) -> "RepeatedCompositeFieldContainer[networking.HTTPIngressPath]":
    """Returns the list of a host's paths, and adds a rule for the host if there is none."""
    rule = next((each for each in ingress.spec.rules if each.host == host), None)
    if rule is None:
        rule = ingress.spec.rules.add(host=host or None)
    return rule.ingressRuleValue.http.paths


def add_route(ingress: networking.Ingress, host: str, path: str, service: str, port: int) -> None:
    """Leads a host's paths below `path` to a Service's port, in place of what had that prefix."""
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


def secret_for(host: str) -> str:
    """Returns the name of the Secret for a host's certificate. Ingresses of one host share it."""
    name = f"{host.replace('*', 'wildcard')}-tls"
    return name if len(name) <= _NAME_MAX else f"{hashlib.sha256(host.encode()).hexdigest()[:32]}-tls"


def guessed_scheme(port: core.ServicePort) -> str:
    """Returns the scheme of a port's URL. It is a guess: most node ports are for browsers."""
    if port.protocol not in ("", "TCP"):
        return port.protocol.lower()
    said = port.appProtocol or port.name.partition("-")[0]
    if said == "https" or port.port == 443:
        return "https"
    return "http" if said == "http" or port.port in (80, 8080) or port.nodePort else "tcp"


def web_ports(ports: Sequence[core.ServicePort]) -> list[core.ServicePort]:
    """Returns those of the TCP ports that most likely speak HTTP. Several mean that a person must choose."""

    def likelihood(port: core.ServicePort) -> tuple[bool, ...]:
        return port.name in ("http", "web"), port.port == 80, port.appProtocol == "http", port.port == 8080

    tcp = [each for each in ports if each.protocol in ("", "TCP")]
    return [each for each in tcp if likelihood(each) == max(map(likelihood, tcp))]


def addresses_of(ingress: networking.Ingress) -> list[str]:
    """Returns the addresses and names in an Ingress's status."""
    return [
        each.ip or each.hostname for each in ingress.status.loadBalancer.ingress if each.ip or each.hostname
    ]


def port_of(ingress: networking.Ingress, *, has_tls: bool) -> int:
    """Returns the port for HTTP or HTTPS at the first address of an Ingress's status.

    A status lists ports without their purpose. A substitute for 80 is lower than one for 443.
    """
    listed = [port.port for each in ingress.status.loadBalancer.ingress[:1] for port in each.ports]
    ports = sorted(listed or (80, 443), key=lambda port: (port == 443, port))
    return ports[-1 if has_tls else 0]


def standing_warnings(events: Iterable[core.Event], all_clear: str) -> list[core.Event]:
    """Returns an object's newest warning of each reason, since its last event of the reason `all_clear`."""
    standing: dict[str, core.Event] = {}
    for each in sorted(events, key=lambda event: int(event.metadata.resourceVersion)):
        if each.reason == all_clear:
            standing.clear()
        elif each.type == "Warning":
            standing[each.reason] = each
    return list(standing.values())
