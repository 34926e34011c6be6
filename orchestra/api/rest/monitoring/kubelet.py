"""The REST handler of `nodes/proxy`: emulates a kubelet's endpoints, and proxies to a node's other ports.

Orchestra's node agent replaces the kubelet, but listens on no port. So the API server asks the agent for its
measurements, and renders the kubelet's pages, such as /metrics/cadvisor and /stats/summary, itself.
"""

from collections.abc import Sequence
from typing import Final, cast

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import parse_selectors
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest import formats
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.proxy import ProxyHandlers
from orchestra.base.errors import BadRequest, NotFound, NotSupported
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.network.proxy_targets import parse_target
from orchestra.pb import core, meta
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore

_KUBELET_PORT: Final = "10250"
# For each page, what the agent is asked for:
# - HEALTH: no data. An answer shows that the agent is connected. The page "pods" is read from the store.
# - EXPOSITION: the agent's own metrics, as Prometheus text in the answer's field `exposition`.
# - TOTALS: only the CPU time and memory in use.
# - COUNTERS: all usage measurements, including disk usage, which is slow to measure.
# - SUMMARY: the same as COUNTERS, and the current rate of CPU usage.
_DETAIL_BY_PAGE: Final = {
    "healthz": metrics.HEALTH,
    "metrics": metrics.EXPOSITION,
    "metrics/cadvisor": metrics.COUNTERS,
    "metrics/resource": metrics.TOTALS,
    "pods": metrics.HEALTH,
    "runningpods": metrics.TOTALS,
    "stats/summary": metrics.SUMMARY,
}
_PROMETHEUS_HEADERS: Final = (("content-type", "text/plain; version=0.0.4; charset=utf-8"),)


class NodeProxy:
    """The handler of `nodes/proxy`.

    `usage` gets measurements from the agents. `pod_streams` opens streams to them, for ports and logs.
    """

    def __init__(self, objects: ObjectStore, usage: MetricsService, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._usage = usage
        self._pod_streams = pod_streams
        self._proxy = ProxyHandlers(objects, pod_streams)

    async def answer(self, call: RestCall) -> HttpResponse | None:
        """Answers with a kubelet's page, or proxies the request if it names a port other than 10250.

        Returns None if the response has already been streamed to the client.
        """
        # `call.target` is the parsed URL, /api/v1/nodes/{name}/proxy/{path_suffix}. The name has the form
        # [SCHEME:]NODE[:PORT].
        target = parse_target(call.target.name)
        page = call.target.path_suffix.strip("/")
        node = await self._objects.get(NODE, "", target.name)
        if target.port not in ("", _KUBELET_PORT):
            # `number` is the port as an integer, or 0 if it is not a valid number.
            if not target.number:
                raise BadRequest(f'"{target.port[:32]}" is not the number of a port')
            stream_request = streams.StreamRequest(
                port=streams.PortRequest(port=target.number, node=target.name)
            )
            address = next((each.address for each in node.status.addresses), target.name)
            # The connection goes through the agent. `address` is only used in HTTP headers and URLs.
            return await self._proxy.forward(call, target.scheme, stream_request, address)
        is_log = page.partition("/")[0] == "logs"
        if page not in _DETAIL_BY_PAGE and not is_log:
            raise NotFound(f"a node has no such page: it has /{', /'.join(_DETAIL_BY_PAGE)} and /logs/")
        if call.target.verb != "get":
            raise NotSupported("the pages of a node can only be read")
        if is_log:
            node_logs = await import_in_thread("orchestra.api.rest.monitoring.node_logs")
            return cast(HttpResponse | None, await node_logs.answer(call, self._pod_streams))
        stats = await self._usage.Stats(
            metrics.StatsRequest(name=call.target.name, detail=_DETAIL_BY_PAGE[page])
        )
        if page == "healthz":
            return HttpResponse(200, (("content-type", "text/plain; charset=utf-8"),), b"ok")
        if stats.exposition:
            return HttpResponse(200, _PROMETHEUS_HEADERS, stats.exposition.encode())
        _label_selector, on_node = parse_selectors(POD, labels="", fields=f"spec.nodeName={target.name}")
        encoded = (await self._objects.list_encoded(POD, "", fields=on_node)).items
        if page == "pods":
            return await _send_pods(call, encoded)
        kubelet_metrics = await import_in_thread("orchestra.api.rest.monitoring.kubelet_metrics")
        pages = kubelet_metrics.KubeletPages(
            target.name, map(core.Pod.FromString, encoded), stats, self._objects.clock.wall_ns()
        )
        if page == "runningpods":
            return await _send_pods(call, [pod.SerializeToString() for pod in pages.running_pods()])
        if page == "stats/summary":
            json_format = formats.ResponseFormat()
            return call.document_response(pages.summary(), json_format)
        text = pages.cadvisor() if page == "metrics/cadvisor" else pages.resource()
        return HttpResponse(200, _PROMETHEUS_HEADERS, text.encode())


async def _send_pods(call: RestCall, encoded: Sequence[bytes]) -> HttpResponse | None:
    response_format = call.negotiate_format()
    type_ = formats.BodyType("v1", "Pod", core.Pod)
    return await call.send_body(
        response_format.media_type,
        formats.encode_list(response_format, type_, meta.ListMeta(), lambda: encoded),
    )
