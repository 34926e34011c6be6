"""Puts the REST API of a master together from its parts."""

from collections.abc import Callable

from orchestra.aio.prometheus import Metrics
from orchestra.api.grpc.server import ApiServer
from orchestra.api.rest.aggregation.services import Aggregator
from orchestra.api.rest.discovery import add_discovery
from orchestra.api.rest.health import add_health
from orchestra.api.rest.healthz import Probes
from orchestra.api.rest.insight import add_insight
from orchestra.api.rest.monitoring.assembly import add_monitoring
from orchestra.api.rest.openapi import add_openapi
from orchestra.api.rest.pods.assembly import add_pod_streams
from orchestra.api.rest.reviews import add_reviews
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.server import RestApi
from orchestra.api.rest.tokens import add_tokens
from orchestra.security.access.filters.gate import Gate
from orchestra.store.objects import ObjectStore


def rest_api(
    objects: ObjectStore, server: ApiServer, gate: Gate | None, problem: Callable[[], str] = str
) -> RestApi:
    """Returns the REST API with all its routes. It reaches agents and the leader as `server` does.

    Without a gate it lets every caller in. `problem` returns why the master cannot serve now, or "".
    """
    routes = Routes(objects, server.objects.open_watches, Aggregator(objects, server.outbound))
    api = RestApi(routes, gate, problem)

    async def metrics() -> Metrics:
        figures = await server.metrics()
        # In a master of several processes, each has added its own.
        if server.all_metrics is None:
            api.add_metrics(figures)
        return figures

    add_discovery(routes)
    add_openapi(routes)
    add_health(routes, Probes(routes, objects, problem, lambda: api.is_stopping), problem, metrics)
    if gate is not None:
        add_reviews(routes, gate)
        add_tokens(routes, objects, gate)
    add_pod_streams(routes, objects, server.pod_streams)
    add_monitoring(routes, objects, server.usage, server.pod_streams)
    add_insight(routes, server.insight)
    return api
