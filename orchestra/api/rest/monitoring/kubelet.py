"""nodes/proxy: the pages that monitoring reads from a kubelet, and other ports of a node."""

from collections.abc import Sequence
from typing import Final, cast

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import parse_selectors
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest import formats
from orchestra.api.rest.calls import Call
from orchestra.api.rest.pods.proxy import Proxy
from orchestra.base.errors import BadRequest, NotFound, NotSupported
from orchestra.objects.kinds import NODE, POD
from orchestra.objects.network.proxy_targets import parse_target
from orchestra.pb import core, meta
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore

_KUBELET_PORT: Final = "10250"
# What the agent has to measure for each page.
_DETAILS: Final = {
    "healthz": metrics.HEALTH,
    "metrics": metrics.EXPOSITION,
    "metrics/cadvisor": metrics.COUNTERS,
    "metrics/resource": metrics.TOTALS,
    "pods": metrics.HEALTH,
    "runningpods": metrics.TOTALS,
    "stats/summary": metrics.SUMMARY,
}
_EXPOSITION: Final = (("content-type", "text/plain; version=0.0.4; charset=utf-8"),)


class Kubelet:
    """An agent listens on no port. So the master makes a kubelet's pages from what the agent measures."""

    def __init__(self, objects: ObjectStore, usage: MetricsService, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._usage = usage
        self._pod_streams = pod_streams
        self._proxy = Proxy(objects, pod_streams)

    async def answer(self, call: Call) -> HttpResponse | None:
        """Answers with a page, or passes the request on if it names another port than the kubelet's."""
        target = parse_target(call.target.name)
        page = call.target.rest.strip("/")
        node = cast(core.Node, await self._objects.get(NODE, "", target.name))
        if target.port not in ("", _KUBELET_PORT):
            if not target.number:
                raise BadRequest(f'"{target.port[:32]}" is not the number of a port')
            asked = streams.StreamRequest(port=streams.PortRequest(port=target.number, node=target.name))
            address = next((each.address for each in node.status.addresses), target.name)
            return await self._proxy.pass_on(call, target.scheme, asked, address)
        is_log = page.partition("/")[0] == "logs"
        if page not in _DETAILS and not is_log:
            raise NotFound(f"a node has no such page: it has /{', /'.join(_DETAILS)} and /logs/")
        if call.target.verb != "get":
            raise NotSupported("the pages of a node can only be read")
        if is_log:
            node_logs = await import_in_thread("orchestra.api.rest.monitoring.node_logs")
            return cast(HttpResponse | None, await node_logs.answer(call, self._pod_streams))
        stats = await self._usage.Stats(metrics.StatsRequest(name=call.target.name, detail=_DETAILS[page]))
        if page == "healthz":
            return HttpResponse(200, (("content-type", "text/plain; charset=utf-8"),), b"ok")
        if stats.exposition:
            return HttpResponse(200, _EXPOSITION, stats.exposition.encode())
        _, fields = parse_selectors(POD, "", f"spec.nodeName={target.name}")
        encoded = (await self._objects.list_encoded(POD, "", fields=fields)).items
        if page == "pods":
            return await _send_pods(call, encoded)
        pages = await import_in_thread("orchestra.api.rest.monitoring.kubelet_metrics")
        shown = pages.Pages(
            target.name, map(core.Pod.FromString, encoded), stats, self._objects.clock.wall_ns()
        )
        if page == "runningpods":
            return await _send_pods(call, [pod.SerializeToString() for pod in shown.running_pods()])
        if page == "stats/summary":
            return call.document(shown.summary(), formats.Format())
        text = shown.cadvisor() if page == "metrics/cadvisor" else shown.resource()
        return HttpResponse(200, _EXPOSITION, text.encode())


async def _send_pods(call: Call, encoded: Sequence[bytes]) -> HttpResponse | None:
    form = call.format()
    type_ = formats.Type("v1", "Pod", core.Pod)
    return await call.send(form.media, formats.many(form, type_, meta.ListMeta(), lambda: encoded))
