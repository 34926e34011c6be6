"""Renders the pages of the kubelet's API, such as /metrics/cadvisor, /pods and /containerLogs.

Requests arrive already authorized, from the node's own port or the masters' `nodes/proxy`. Everything comes
from the node itself, without a call to a master.
"""

import asyncio
import json
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from orchestra.aio.memory import release_memory_soon
from orchestra.aio.prometheus import CONTENT_TYPE, Metrics
from orchestra.aio.time_slicing import use_timed_budgets, yield_if_due
from orchestra.base.errors import BadRequest, Invalid, OrchestraError
from orchestra.base.log import get_logger
from orchestra.kubelet.usage_pages import KubeletPages
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra_agent.masters.identity.serving_certificate import ServingCertificate
from orchestra_agent.server.http.health import HealthChecks
from orchestra_agent.server.http.messages import Request, Response, text_response
from orchestra_agent.server.monitoring.prometheus import agent_metrics

if TYPE_CHECKING:
    from orchestra_agent.server.http.node_parts import NodeParts

log = get_logger("agent.kubelet")

_JSON: Final = "application/json"
# How many pages are rendered at a time. Further requests wait.
_RENDERINGS_MAX: Final = 4
# A shorter body is not compressed.
_GZIP_BYTES_MIN: Final = 256
# After rendering a longer body, the agent returns its free memory to the system.
_LARGE_BODY_BYTES: Final = 128 << 10
# zlib's `wbits` for the gzip format.
_GZIP_FORMAT: Final = 31
# The kubelet answers every method at the paths below these. At its other paths, it answers only GET.
_FOR_ANY_METHOD: Final = ("healthz", "metrics", "configz", "flagz", "statusz")
# A kubelet's paths by which kube-apiserver reaches containers. Orchestra's masters use the agent's session.
_STREAMING: Final = ("exec", "attach", "portForward", "run")

_Handler = Callable[[Request], Awaitable[Response]]


class Pages:
    """The pages of one node. `port` returns the port at which the node serves them, or 0."""

    def __init__(self, parts: "NodeParts", certificate: ServingCertificate, port: Callable[[], int]) -> None:
        # A step for one pod is too long for a budget that counts steps.
        use_timed_budgets()
        self._parts = parts
        self._certificate = certificate
        self._port = port
        self._health = HealthChecks(parts.context.runtime)
        self._renderings = asyncio.Semaphore(_RENDERINGS_MAX)
        # The handlers of exact paths, and of all paths with a certain first segment.
        self._by_path: dict[str, _Handler] = {
            "/configz": self._configz,
            "/flagz": self._flagz,
            "/metrics": self._metrics,
            "/metrics/cadvisor": self._cadvisor,
            "/metrics/probes": self._probes,
            "/metrics/resource": self._resource,
            "/metrics/slis": self._slis,
            "/pods": self._pods,
            "/runningpods": self._running_pods,
            "/stats/summary": self._summary,
            "/statusz": self._statusz,
        }
        self._by_segment: dict[str, _Handler] = {
            "containerLogs": self._container_log,
            "healthz": self._health.answer,
            "logs": self._node_log,
        }

    async def answer(self, request: Request) -> Response:
        """Returns the response to a request. A failure becomes a response too."""
        segment = request.path.split("/")[1]
        handler = self._by_path.get(request.path.rstrip("/")) or self._by_segment.get(segment)
        if segment in _STREAMING:
            return text_response(404, "use the subresources exec, attach and portforward of pods instead\n")
        if handler is None:
            known = ", ".join(sorted([*self._by_path, *(f"/{each}/" for each in self._by_segment)]))
            return text_response(404, f"a node has no such page: it has {known}\n")
        if request.method != "GET" and segment not in _FOR_ANY_METHOD:
            return text_response(405, "405: Method Not Allowed")._replace(headers={"Allow": "GET"})
        try:
            if segment == "healthz":
                return await handler(request)
            async with self._renderings:
                response = await handler(request)
                if isinstance(response.body, bytes) and len(response.body) > _LARGE_BODY_BYTES:
                    release_memory_soon()
                return await _compressed(response) if request.accepts_gzip else response
        except Invalid as error:
            return text_response(422, f"{error}\n")
        except BadRequest as error:
            return text_response(400, f"{error}\n")
        except OrchestraError as error:
            return text_response(500, f"{error}\n")
        except Exception as error:  # noqa: BLE001 - a failed page must not look like a stopped agent
            log.error("cannot render a page of the kubelet's API", error, page=segment)
            return text_response(500, "the agent has failed: see its log\n")

    # -- metrics -----------------------------------------------------------------------------------------

    async def _metrics(self, request: Request) -> Response:
        parts = self._parts
        # At the kubelet's port, a scraper would count the containers' usage twice, here and in
        # /metrics/cadvisor. Through a master, this one page has everything.
        page = await agent_metrics(parts, with_usage=request.is_proxied)
        seconds_left = self._certificate.seconds_left
        # A node that is scraped only through the masters does not renew its certificate.
        if seconds_left is not None and not request.is_proxied:
            help_ = "Time until the certificate of the kubelet's port expires."
            page.gauge("kubelet_certificate_manager_server_ttl_seconds", help_, round(seconds_left))
        help_ = "Failed requests for the certificate of the kubelet's port."
        page.counter("kubelet_server_expiration_renew_errors", help_, self._certificate.failures)
        return await _exposition(page)

    async def _probes(self, request: Request) -> Response:
        from orchestra_agent.server.monitoring.probe_metrics import probe_metrics

        return await _exposition(probe_metrics(self._parts.registry))

    async def _slis(self, request: Request) -> Response:
        return await _exposition(await self._health.metrics())

    async def _cadvisor(self, request: Request) -> Response:
        pages = await self._usage_pages(await self._parts.pod_meter.node_stats(metrics.COUNTERS))
        # On a full node this takes over ten milliseconds, for which probes and DNS should not wait.
        return await _exposition(await asyncio.to_thread(pages.cadvisor))

    async def _resource(self, request: Request) -> Response:
        pages = await self._usage_pages(await self._parts.pod_meter.node_stats(metrics.TOTALS))
        return await _exposition(pages.resource())

    async def _summary(self, request: Request) -> Response:
        is_brief = request.query.text("only_cpu_and_memory") == "true"
        stats = await self._parts.pod_meter.node_stats(metrics.SUMMARY, with_disks=not is_brief)
        pages = await self._usage_pages(stats)
        return await asyncio.to_thread(lambda: _json(pages.summary(only_cpu_and_memory=is_brief)))

    async def _usage_pages(self, stats: metrics.NodeStats) -> KubeletPages:
        context = self._parts.context
        # The time is taken first, because rates are computed from it and from the measurements.
        now_ns = context.clock.wall_ns()
        pods = []
        for worker in self._parts.registry.active_workers():
            pods.append(worker.pod_with_status())
            await yield_if_due()
        return await asyncio.to_thread(KubeletPages, context.settings.name, pods, stats, now_ns)

    # -- pods --------------------------------------------------------------------------------------------

    async def _pods(self, request: Request) -> Response:
        return await _pod_list(self._parts.registry.pods_with_statuses())

    async def _running_pods(self, request: Request) -> Response:
        pages = await self._usage_pages(await self._parts.pod_meter.node_stats(metrics.TOTALS))
        return await _pod_list(pages.running_pods())

    async def _configz(self, request: Request) -> Response:
        from orchestra_agent.server.http.configz import kubelet_configuration

        context = self._parts.context
        network = context.network
        return _json(
            kubelet_configuration(
                context.settings, context.node.address, self._port(), network.nameserver, network.domain
            )
        )

    async def _flagz(self, request: Request) -> Response:
        from orchestra.kubelet.zpages import flagz

        page = flagz("kubelet", request.accept, self._parts.flags())
        return Response(page.status, page.body, page.content_type)

    async def _statusz(self, request: Request) -> Response:
        from orchestra.kubelet.zpages import statusz

        page = statusz(
            "kubelet", request.accept, [*self._by_path, *(f"/{each}" for each in self._by_segment)]
        )
        return Response(page.status, page.body, page.content_type)

    # -- logs --------------------------------------------------------------------------------------------

    async def _node_log(self, request: Request) -> Response:
        from orchestra_agent.server.http.node_logs import node_log

        return await node_log(self._parts.context.settings.node_log_dir, request.path)

    async def _container_log(self, request: Request) -> Response:
        from orchestra.kubelet.log_options import log_options
        from orchestra_agent.pods.logs.files import LogFailure
        from orchestra_agent.server.streams.logs import log_chunks

        names = request.path.strip("/").split("/")[1:]
        if len(names) != 3:
            return text_response(404, "the path of a log is /containerLogs/NAMESPACE/POD/CONTAINER\n")
        namespace, pod, container = names
        options = log_options(request.query, pod)
        options.container = container
        worker = self._parts.registry.find(namespace, pod)
        if worker is None:
            return text_response(404, f'pod "{pod}" does not exist\n')
        if worker.state.container(container) is None:
            return text_response(404, f'container "{container}" not found in pod "{pod}"\n')

        async def pieces() -> AsyncGenerator[bytes, None]:
            async with aclosing(log_chunks(worker, options)) as chunks:
                async for chunk in chunks:
                    yield chunk.data

        body = pieces()
        try:
            # The first piece is empty, and shows that the log is open.
            await anext(body)
        except LogFailure as error:
            return text_response(400, f"{error}\n")
        return Response(200, body)


async def _exposition(page: Metrics) -> Response:
    return Response(200, await page.encode(), CONTENT_TYPE)


def _json(document: object) -> Response:
    return Response(200, json.dumps(document, separators=(",", ":")).encode(), _JSON)


async def _pod_list(pods: Iterable[core.Pod]) -> Response:
    from orchestra.objects.codec.encode import served_json
    from orchestra.objects.codec.parts import compact

    items = []
    for pod in pods:
        items.append(compact(served_json(pod)))
        await yield_if_due()
    text = f'{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":[{",".join(items)}]}}\n'
    return Response(200, text.encode(errors="backslashreplace"), _JSON)


async def _compressed(response: Response) -> Response:
    if not isinstance(response.body, bytes) or len(response.body) < _GZIP_BYTES_MIN:
        return response
    body = await asyncio.to_thread(zlib.compress, response.body, level=1, wbits=_GZIP_FORMAT)
    return response._replace(body=body, is_gzip=True)
