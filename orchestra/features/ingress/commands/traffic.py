"""Implements `orchestra top ingress`, and the same for Gateway routes: the requests of the last minute."""

from collections.abc import Sequence

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.features.ingress.commands.access_log import silence_warning
from orchestra.pb import insight_v1_pb2 as pb

_HEADER = ("NAMESPACE", "NAME", "REQUESTS/S", "4XX", "5XX", "MEDIAN", "P95")
_UNSUPPORTED_FLAGS = ("containers", "field-selector", "selector", "sort-by", "sum")


def traffic_rows(routes: Sequence[pb.RouteTraffic]) -> list[list[str]]:
    """Returns a table row for each route, the busiest first."""
    rows = []
    for route in sorted(routes, key=lambda each: -each.traffic.requests_per_second):
        traffic = route.traffic
        rate = traffic.requests_per_second
        rows.append(
            [
                route.namespace,
                route.name,
                f"{rate:.2f}" if rate < 10 else f"{rate:.0f}",
                *map(_percentage, (traffic.client_error_share, traffic.server_error_share)),
                *map(_latency, (traffic.median_seconds, traffic.p95_seconds)),
            ]
        )
    return rows


def _percentage(share: float) -> str:
    if not share:
        return "0%"
    return "<0.1%" if share < 0.001 else f"{share:.1%}"


def _latency(seconds: float) -> str:
    return f"{max(seconds * 1000, 1):.0f}ms" if seconds < 1 else f"{seconds:.1f}s"


async def top_routes(kind: str, session: Session, name: str) -> int:
    """Prints the traffic of one route, or of all routes of a kind if `name` is empty."""
    options = session.options
    for flag in _UNSUPPORTED_FLAGS:
        if getattr(options, flag.replace("-", "_")):
            raise UsageError(f"--{flag} does not apply to {kind.lower()} objects")
    answer = await session.client.route_traffic(kind, session.namespace, name)
    if answer.is_disabled:
        raise OrchestraError(
            "requests are not counted: remove enable-metrics from the ConfigMap kube-system/orchestra-ingress"
        )
    session.warn_all([silence_warning(node) for node in answer.silent_nodes])
    if not answer.routes:
        where = "" if name or options.all_namespaces else f" in {session.namespace} namespace"
        session.warn(f"No requests in the last minute{where}.")
        return 0
    start = 0 if options.all_namespaces else 1
    rows = [row[start:] for row in traffic_rows(answer.routes)]
    session.write(plain_table(_HEADER[start:], rows, headers=not options.no_headers))
    return 0
