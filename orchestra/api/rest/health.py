"""The REST endpoints about a master itself: /version, the health probes, /metrics and ComponentStatuses."""

import platform
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from orchestra.aio.prometheus import CONTENT_TYPE, Metrics
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest import formats
from orchestra.api.rest.calls import RestCall, RestRoute
from orchestra.api.rest.healthz import PROBES, Probes
from orchestra.api.rest.rendering import simple_table
from orchestra.api.rest.routes import Routes
from orchestra.base.errors import not_found
from orchestra.base.versions import KUBERNETES_VERSION, REPORTED_VERSION
from orchestra.pb import meta
from orchestra.pb.rest_v1_pb2 import ComponentCondition, ComponentStatus
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX, Attributes

# Go's names for the values of `platform.machine()`.
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}
# Clients expect a status for each of these Kubernetes components. In Orchestra they are all part of the
# master, so they share one status: healthy unless `contact_problem` (see `add_health`) reports something.
_COMPONENTS: Final = ("controller-manager", "etcd-0", "scheduler")
_READ_NODE_METRICS: Final = Attributes("get", "", "nodes", subresource="metrics")
# The prefixes of the metrics that kube-state-metrics, and the master's port for etcd's metrics, have too.
_ALSO_SERVED_ELSEWHERE: Final = ("kube_", "etcd_")


def add_health(
    routes: Routes,
    probes: Probes,
    contact_problem: Callable[[], str],
    metrics: Callable[[], Awaitable[Metrics]],
) -> None:
    """Adds the endpoints.

    `contact_problem` returns a message if this master is cut off from the masters' Raft leader or far behind
    it, and otherwise "". With an external etcd it always returns "".
    """
    statuses = _ComponentStatuses(contact_problem)
    routes.add_non_resource("/version", _version, is_public=True)
    for probe in PROBES:
        routes.add_non_resource(f"/{probe}", probes.answer, is_public=True)
        routes.add_non_resource(f"/{probe}/*", probes.answer, is_public=True)
    routes.add_non_resource("/metrics", partial(_scrape, partial(_metrics_for_caller, metrics)))
    # The results of the probes' individual checks, as Prometheus metrics.
    routes.add_non_resource("/metrics/slis", partial(_scrape, probes.metrics))
    handlers = {"get": statuses.components, "list": statuses.components}
    routes.add(
        RestRoute(
            api_version="v1",
            name="componentstatuses",
            kind="ComponentStatus",
            message=lambda: ComponentStatus,
            namespaced=False,
            handlers=handlers,
            short_names=("cs",),
        )
    )


async def _metrics_for_caller(metrics: Callable[[], Awaitable[Metrics]]) -> Metrics:
    """Returns the master's metrics in the form that the caller's dashboards expect.

    A Prometheus that was set up for Kubernetes may read `nodes/metrics`. The ServiceAccount in
    docs/how-to/monitoring.md lacks that right, and gets all metrics in Orchestra's own form.
    """
    collected = await metrics()
    caller = CALLER.get()
    if await caller.may(_READ_NODE_METRICS):
        adapt_to_kubernetes(collected, caller.user.name)
    return collected


def adapt_to_kubernetes(metrics: Metrics, user_name: str) -> None:
    """Gives a scrape kube-apiserver's labels, and removes the metrics that this user also scrapes elsewhere.

    A Prometheus in the cluster is taken to scrape a kube-state-metrics in its own namespace or in
    kube-system. Other namespaces do not count, so that a tenant cannot hide metrics by creating a Service.
    """
    families = metrics.families
    if metrics.for_kubernetes is not None:
        families.update(metrics.for_kubernetes.families)
    if not user_name.startswith(SERVICE_ACCOUNT_PREFIX):
        return
    own_namespace = user_name.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")[0]
    found = families.get("orchestra_kube_state_metrics_found")
    if found and any(each.labels["namespace"] in (own_namespace, "kube-system") for each in found.series):
        for name in [name for name in families if name.startswith(_ALSO_SERVED_ELSEWHERE)]:
            del families[name]


async def _scrape(metrics: Callable[[], Awaitable[Metrics]], call: RestCall) -> HttpResponse:
    return HttpResponse(200, (("content-type", CONTENT_TYPE),), await (await metrics()).encode())


async def _version(call: RestCall) -> HttpResponse:
    major, minor, _ = KUBERNETES_VERSION.split(".")
    machine = platform.machine()
    return call.document_response(
        {
            "major": major,
            "minor": minor,
            "emulationMajor": major,
            "emulationMinor": minor,
            # Kubernetes' version with Orchestra's after a plus sign, such as v1.37.2+orchestra.0.7.0.
            "gitVersion": REPORTED_VERSION,
            "gitCommit": "",
            "gitTreeState": "",
            "buildDate": "",
            "goVersion": f"python{platform.python_version()}",
            "compiler": platform.python_implementation(),
            "platform": f"linux/{_ARCHITECTURES.get(machine, machine)}",
        },
        formats.ResponseFormat(pretty=True),
    )


class _ComponentStatuses:
    """Serves the deprecated resource `componentstatuses`."""

    def __init__(self, contact_problem: Callable[[], str]) -> None:
        self._contact_problem = contact_problem

    async def components(self, call: RestCall) -> HttpResponse | None:
        """Answers `kubectl get componentstatuses`."""
        response_format = call.negotiate_format(formats.TABLE)
        name = call.target.name
        error = self._contact_problem()
        if name and name not in _COMPONENTS:
            raise not_found("componentstatuses", name)
        condition = {"status": "False", "error": error} if error else {"status": "True", "message": "ok"}
        components = [
            ComponentStatus(
                metadata=meta.ObjectMeta(name=each),
                conditions=[ComponentCondition(type="Healthy", **condition)],
            )
            for each in ([name] if name else _COMPONENTS)
        ]
        wants_table = bool(response_format.as_kind)
        if wants_table:
            cells = ["Unhealthy", "", error] if error else ["Healthy", "ok", ""]
            rows = [(each, [each.metadata.name, *cells]) for each in components]
            return simple_table(call, response_format, ("Name", "Status", "Message", "Error"), rows)
        if name:
            return call.object_response(components[0])
        items = [each.SerializeToString() for each in components]
        return await call.send_body(
            response_format.media_type,
            formats.encode_list(response_format, call.route.type, meta.ListMeta(), lambda: items),
        )
