"""Finds the server that authenticates a route's requests. While it is down, all of them fail."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from orchestra.control.scheduling.formatting import abbreviated_list
from orchestra.features.diagnosis.control.route_checks.observations import Observation
from orchestra.features.ingress.control.route_table import SourceRoutes
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import routes_v1_pb2 as routes

# The failures that the proxies report for one route, each with its node.
NodeFailures = Sequence[tuple[str, routes.AuthServerFailure]]


def served_auth_backend(served: SourceRoutes | None) -> routes.Backend | None:
    """Returns an Ingress's authentication backend, which may come from a Middleware or a global setting."""
    if served is None:
        return None
    protected = (part for part in served.hosts.values() if part.protection is not None)
    for ranked in (each for part in protected for each in part.rules):
        for rule in unguard_rules(routes.Host.FromString(ranked.encoded)).rules:
            if rule.access.HasField("external"):
                return rule.access.external.destination.backend
    return None


def failures_by_route(reports: Mapping[str, routes.ProxyReport]) -> Mapping[str, NodeFailures]:
    """Groups the failures in the nodes' reports by KIND/NAMESPACE/NAME."""
    found: defaultdict[str, list[tuple[str, routes.AuthServerFailure]]] = defaultdict(list)
    for node, report in sorted(reports.items()):
        for each in report.auth_failures:
            found[each.source].append((node, each))
    return found


def auth_server_faults(failures: NodeFailures) -> Iterator[Observation]:
    """Yields a fault for each server outside the cluster to which some proxy cannot connect."""
    nodes: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for node, each in failures:
        nodes[each.address, each.why].append(node)
    for (address, why), names in nodes.items():
        yield Observation(
            pb.BAD,
            f"Its authentication server {address} {why}, so requests through {abbreviated_list(names)} fail.",
            advice="Start that server, or correct its URL. Check the DNS and the firewalls of those nodes.",
        )
