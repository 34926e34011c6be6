"""The openings of the host names in the route table. It is pure.

The agent's counterpart is `features/ingress/haproxy/exposure.py`.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from orchestra.features.diagnosis.control.exposure.ports import new_opening
from orchestra.features.diagnosis.control.exposure.reach import Nodes, Reach
from orchestra.features.ingress.control.route_table import HostPart, SourceRoutes
from orchestra.features.sign_in.model.dashboard import DASHBOARD_KEY
from orchestra.objects import kinds
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.verdicts import PRIVATE
from orchestra.objects.network.gateways import GROUP as GATEWAY_GROUP
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import routes_v1_pb2 as routes

CREDENTIALS: Final = "the cluster's credentials"
_CERTIFICATE_REQUIRED: Final = (
    routes.ClientCertificates.REQUIRED,
    routes.ClientCertificates.REQUIRED_IN_HANDSHAKE,
)
# For each front: the nodes that serve it, each with the port at which it answers there. That of a Gateway's
# own front is the target of the Gateway's Service, which has its own openings.
FrontPorts = Mapping[str, Mapping[str, int]]


def host_openings(source: SourceRoutes, fronts: FrontPorts, nodes: Nodes) -> Iterator[pb.Opening]:
    """Yields an opening for each host name of an Ingress or a route."""
    kind, _, rest = source.source.partition("/")
    if not kind.endswith(("Ingress", "Route")):
        return
    namespace, _, name = rest.partition("/")
    owner = ObjectName(namespace, name, kind, kinds.INGRESS.group if kind == "Ingress" else GATEWAY_GROUP)
    is_dashboard = kind == "Ingress" and (namespace, name) == DASHBOARD_KEY
    parts_by_name: dict[str, list[tuple[str, HostPart]]] = {}
    for key, part in source.hosts.items():
        if part.rules or part.stream is not None:
            parts_by_name.setdefault(key.name, []).append((key.front, part))
    for host, parts in sorted(parts_by_name.items()):
        opening = pb.Opening(type=pb.Opening.HOST, host=host or defaults.ANY_HOST, protocol="TCP")
        opening.ports.extend(sorted({port for front, _ in parts for port in fronts.get(front, {}).values()}))
        opening.sign_in = CREDENTIALS if is_dashboard else sign_in_of(part for _, part in parts)
        # A route can be private at one of its Gateways only.
        serving = {node: part.exposure for front, part in parts for node in fronts.get(front, ())}
        for front, part in parts:
            if part.exposure.choice != PRIVATE:
                serving |= dict.fromkeys(fronts.get(front, ()), part.exposure)
        reach = Reach(nodes)
        for node in sorted(serving):
            reach.add(nodes.select([node]), serving[node], defaults.of_host(host))
        yield reach.fill(new_opening(owner, opening))


def sign_in_of(parts: Iterable[HostPart]) -> str:
    """Returns what the proxy asks of a client before it forwards a request for one host name, or ""."""
    found: set[str] = set()
    for part in parts:
        tls = part.tls or routes.HostTls()
        needs_certificate = tls.HasField("client_certificates") and (
            tls.client_certificates.mode in _CERTIFICATE_REQUIRED
        )
        if part.stream is not None:
            found.add(_demands(part.stream.access, needs_certificate=False))
        for ranked in part.rules:
            sent = routes.Host.FromString(ranked.encoded).rules[0]
            rule = sent.guarded if sent.HasField("guarded") else sent
            for backend in rule.backends:
                access = backend.access if backend.HasField("access") else rule.access
                found.add(_demands(access, needs_certificate=needs_certificate))
    text = "; ".join(sorted(found - {""}))
    return f"{text}, for some requests only" if text and "" in found else text


def _demands(access: routes.Access, *, needs_certificate: bool) -> str:
    alternatives = {
        "a listed address": any(not each.allow for each in access.sources),
        "a password": access.HasField("basic"),
        "an authentication service": access.HasField("external"),
    }
    demands = {
        (" or " if access.satisfy_any else " and ").join(filter(alternatives.get, alternatives)): True,
        "the sign-in provider": access.HasField("sign_in"),
        "a client certificate": needs_certificate,
    }
    return " and ".join(text for text, is_needed in demands.items() if text and is_needed)
