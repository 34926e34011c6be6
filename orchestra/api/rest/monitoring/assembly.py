"""The routes of metrics.k8s.io and of nodes/proxy."""

from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest.calls import ANY_VERB, Route
from orchestra.api.rest.monitoring.kubelet import Kubelet
from orchestra.api.rest.monitoring.usage import UsageApi
from orchestra.api.rest.pods.admission import reviewed
from orchestra.api.rest.routes import Routes
from orchestra.pb.rest_v1_pb2 import NodeMetrics, PodMetrics
from orchestra.store.objects import ObjectStore


def add_monitoring(
    routes: Routes, objects: ObjectStore, usage: MetricsService, pod_streams: PodStreams
) -> None:
    """Adds the routes that show the agents' measurements."""
    api = UsageApi(usage, objects.clock)
    version = "metrics.k8s.io/v1beta1"
    kubelet = {ANY_VERB: reviewed(objects, Kubelet(objects, usage, pod_streams).answer)}
    routes.add(
        Route(
            version, "nodes", "NodeMetrics", lambda: NodeMetrics, False, {"get": api.nodes, "list": api.nodes}
        ),
        Route(version, "pods", "PodMetrics", lambda: PodMetrics, True, {"get": api.pods, "list": api.pods}),
        Route("v1", "nodes/proxy", "NodeProxyOptions", None, False, kubelet, is_stream=True, takes_rest=True),
    )
