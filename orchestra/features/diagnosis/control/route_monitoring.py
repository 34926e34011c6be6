"""Answers Insight.ListTraffic and Insight.AccessLog, about the requests of Ingresses and Gateway routes.

The agents of the nodes that run the ingress proxy keep the counters and the latest log lines. The leader asks
all of them for each call, and stores nothing.
"""

import asyncio
import heapq
import math
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.features.diagnosis.control.route_rates import RouteRates
from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS
from orchestra.objects import kinds
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

# More rates than this are summed in a thread.
_FEW_RATES: Final = 500
# The limits of a response with log lines, which keep it well below gRPC's 4 MiB.
_LINES_MAX: Final = 5000
_LINE_BYTES_MAX: Final = 2 << 20
# A time after the year 2255 does not fit into 64 bits of nanoseconds.
_SECONDS_MAX: Final = 9e9


async def current_rates(hub: AgentHub) -> tuple[RouteRates, list[str]]:
    """Returns the rates of all routes, and the nodes whose requests are missing from them."""
    reports, silent_nodes = await _ask_proxies(hub, lambda node: agent.RouteQuery())
    is_large = sum(len(report.rates) for report in reports.values()) > _FEW_RATES
    rates = await compute_in_thread_if(is_large, lambda: RouteRates(reports.values()), queue_name="insight")
    return rates, silent_nodes


async def route_traffic(hub: AgentHub, objects: ObjectStore, ref: pb.Ref) -> pb.TrafficResponse:
    """Returns the traffic of one route, or of a kind's routes if `ref` has no name. Raises: ApiError."""
    if ref.name:
        await _require_route(objects, ref)
    else:
        await CALLER.get().require(Attributes("list", *_resource_of(ref), ref.namespace))
    rates, silent_nodes = await current_rates(hub)
    routes = rates.routes()

    def respond() -> pb.TrafficResponse:
        response = pb.TrafficResponse(silent_nodes=silent_nodes, is_disabled=rates.is_disabled)
        for route in routes:
            kind, _, key = route.partition("/")
            namespace, _, name = key.partition("/")
            if kind == ref.kind and ref.namespace in ("", namespace) and ref.name in ("", name):
                response.routes.add(namespace=namespace, name=name, traffic=rates.of_route(route))
        return response

    return await compute_in_thread_if(len(routes) > _FEW_RATES, respond, queue_name="insight")


async def access_log(
    hub: AgentHub, objects: ObjectStore, request: pb.AccessLogRequest
) -> pb.AccessLogResponse:
    """Returns a route's latest log lines from all nodes. Raises: ApiError."""
    ref = request.route
    created_ns = await _require_route(objects, ref)
    # The lines have clients' addresses and URLs, like the logs of the application's own pods.
    await CALLER.get().require(Attributes("get", "", "pods", ref.namespace, subresource="log"))
    if math.isnan(request.since):
        raise BadRequest("since is not a number")
    since_ns = int(min(max(request.since, 0), _SECONDS_MAX) * NS_PER_SECOND)
    # A node that has missed the deletion of an earlier route with this name still has that route's lines.
    since_ns = max(since_ns, created_ns)
    lines_max = min(request.tail_lines, _LINES_MAX) if request.HasField("tail_lines") else _LINES_MAX

    def query_for(node: str) -> agent.RouteQuery:
        return agent.RouteQuery(
            log_of=f"{ref.kind}/{ref.namespace}/{ref.name}",
            after_ns=max(request.positions.get(node, 0), since_ns),
            tail_lines=lines_max,
        )

    reports, silent_nodes = await _ask_proxies(hub, query_for)
    return pb.AccessLogResponse(
        lines=newest_lines(reports, lines_max),
        positions={**request.positions, **{node: report.newest_ns for node, report in reports.items()}},
        is_enabled=any(report.is_logged for report in reports.values()),
        silent_nodes=silent_nodes,
    )


def newest_lines(reports: Mapping[str, agent.RouteReport], lines_max: int) -> list[pb.AccessLogLine]:
    """Merges the lines of the nodes' reports by their times, and returns the last ones, the oldest first."""

    def newest_first(node: str) -> Iterator[pb.AccessLogLine]:
        for line in reversed(reports[node].lines):
            yield pb.AccessLogLine(time=line.time_ns / NS_PER_SECOND, node=node, text=line.text)

    merged = heapq.merge(*map(newest_first, reports), key=lambda line: -line.time)
    lines = []
    size = 0
    for line in islice(merged, lines_max):
        size += len(line.text)
        if size > _LINE_BYTES_MAX:
            break
        lines.append(line)
    return lines[::-1]


def _resource_of(ref: pb.Ref) -> tuple[str, str]:
    """Returns the API group and the resource of a route. Raises: BadRequest."""
    if ref.kind not in ROUTE_KINDS:
        raise BadRequest(f"the kind has to be one of {', '.join(ROUTE_KINDS)}")
    return ROUTE_KINDS[ref.kind]


async def _require_route(objects: ObjectStore, ref: pb.Ref) -> int:
    """Checks that the caller may get a route. Returns its creation time in nanoseconds. Raises: ApiError."""
    group, resource = _resource_of(ref)
    if not ref.namespace or not ref.name:
        raise BadRequest("name the route by its kind, namespace and name")
    await CALLER.get().require(Attributes("get", group, resource, ref.namespace, ref.name))
    kind = objects.kinds.in_group(group, ref.kind)
    if kind is None:
        raise BadRequest(f"the cluster does not serve the kind {ref.kind}")
    route = await objects.get(kind, ref.namespace, ref.name)
    return route.metadata.creationTimestamp.seconds * NS_PER_SECOND


async def _ask_proxies(
    hub: AgentHub, query_for: Callable[[str], agent.RouteQuery]
) -> tuple[dict[str, agent.RouteReport], list[str]]:
    """Returns the report of each node that runs the proxy, and the nodes that have not sent one."""

    async def ask(node: str) -> agent.RouteReport | None:
        session = hub.session(node)
        report = None if session is None else await hub.usage_queries.ask_routes(session, query_for(node))
        return None if report is None else report.routes

    # A node's ProxyReport is empty while the node has no routes.
    nodes = sorted(
        node
        for node, report in hub.routes.reports.items()
        if report and hub.informers.find(kinds.NODE, "", node) is not None
    )
    answers = dict(zip(nodes, await asyncio.gather(*map(ask, nodes)), strict=True))
    reports = {node: answer for node, answer in answers.items() if answer is not None}
    return reports, [node for node in nodes if node not in reports]
