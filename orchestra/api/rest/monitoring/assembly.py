"""Adds the REST routes for monitoring: the API metrics.k8s.io, and `nodes/proxy`."""

from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest.calls import ANY_VERB, RestRoute
from orchestra.api.rest.monitoring.kubelet import NodeProxy
from orchestra.api.rest.monitoring.usage import UsageApi
from orchestra.api.rest.pods.admission import with_admission
from orchestra.api.rest.routes import Routes
from orchestra.apiserver import ObjectStore
from orchestra.pb.rest_v1_pb2 import NodeMetrics, PodMetrics


def add_monitoring(
    routes: Routes, objects: ObjectStore, usage: MetricsService, pod_streams: PodStreams
) -> None:
    api = UsageApi(usage, objects.clock)
    node_handlers = {"get": api.nodes, "list": api.nodes}
    pod_handlers = {"get": api.pods, "list": api.pods}
    proxy_handlers = {ANY_VERB: with_admission(objects, NodeProxy(objects, pod_streams).answer)}
    for version in ("metrics.k8s.io/v1", "metrics.k8s.io/v1beta1"):
        routes.add(
            RestRoute(
                version, "nodes", "NodeMetrics", lambda: NodeMetrics, namespaced=False, handlers=node_handlers
            ),
            RestRoute(
                version, "pods", "PodMetrics", lambda: PodMetrics, namespaced=True, handlers=pod_handlers
            ),
        )
    routes.add(
        RestRoute(
            "v1",
            "nodes/proxy",
            "NodeProxyOptions",
            message=None,
            namespaced=False,
            handlers=proxy_handlers,
            is_stream=True,
            allows_path_suffix=True,
        ),
    )
