"""Assembles a master's REST API from its routes, when the first REST request arrives."""

from collections.abc import Callable

from orchestra.aio.loading import import_in_thread
from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.aggregation.services import Aggregator
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.discovery import add_discovery
from orchestra.api.rest.health import add_health
from orchestra.api.rest.healthz import Probes
from orchestra.api.rest.monitoring.assembly import add_monitoring
from orchestra.api.rest.openapi import add_openapi
from orchestra.api.rest.pods.assembly import add_pod_streams
from orchestra.api.rest.reviews import add_reviews
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.server import RestApi
from orchestra.api.rest.tokens import add_tokens
from orchestra.apiserver import ObjectStore
from orchestra.features.backups.api.rest import add_backups
from orchestra.features.compose.api.rest import add_compose
from orchestra.features.dashboard.api.own_rights import add_own_rights
from orchestra.features.diagnosis.api.rest import add_insight
from orchestra.features.maintenance.api import add_drains
from orchestra.features.sign_in.api.rest import add_sign_in
from orchestra.master.services import FeatureServices
from orchestra.security.access.filters.gate import Gate


def rest_api(
    objects: ObjectStore,
    services: FeatureServices,
    gate: Gate | None,
    contact_problem: Callable[[], str] = str,
    flags: Callable[[], dict[str, str]] = dict,
) -> RestApi:
    """Returns the REST API with all its routes.

    services: the master's gRPC services, such as the streams to pods, which the REST API uses too.
    gate: if it is None, every request is allowed.
    contact_problem: returns why this master has lost contact with the other masters, or "" if it has not. The
    default, `str`, always returns "".
    flags: returns the master's flags, for /flagz.
    """
    server = services.server
    # `open_watches` limits the master's REST and gRPC watches together.
    routes = Routes(objects, server.objects.open_watches, Aggregator(objects, server.outbound))
    api = RestApi(routes, gate, contact_problem)

    async def metrics() -> Metrics:
        collected = await server.metrics()
        api.add_metrics(collected)
        return collected

    add_discovery(routes)
    add_openapi(routes)
    add_health(
        routes, Probes(routes, objects, contact_problem, lambda: api.is_stopping), contact_problem, metrics
    )
    _add_zpages(routes, flags)
    if gate is not None:
        add_reviews(routes, gate)
        add_tokens(routes, objects, gate)
        add_sign_in(routes, gate)
        add_own_rights(routes, gate)
    add_pod_streams(routes, objects, server.pod_streams)
    add_monitoring(routes, objects, server.usage, server.pod_streams)
    add_insight(routes, services.insight, services.sites)
    add_compose(routes, objects, server)
    add_drains(routes, services.drains)
    add_backups(routes, services.backups)
    return api


def _add_zpages(routes: Routes, flags: Callable[[], dict[str, str]]) -> None:
    """Adds /statusz and /flagz."""

    async def answer(call: RestCall) -> HttpResponse:
        await import_in_thread("orchestra.kubelet.zpages")
        from orchestra.kubelet import zpages

        accept = call.request.header("accept")
        if call.target.path.startswith("/flagz"):
            page = zpages.flagz("kube-apiserver", accept, flags())
        else:
            page = zpages.statusz("kube-apiserver", accept, routes.paths())
        return HttpResponse(page.status, (("content-type", page.content_type),), page.body)

    routes.add_non_resource("/flagz", answer)
    routes.add_non_resource("/statusz", answer)
