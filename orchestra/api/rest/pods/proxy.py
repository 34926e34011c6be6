"""pods/proxy and services/proxy: finds the port that a path names, and passes the request on to it.

The request travels through the pod's agent, so a master needs no route to pods.
"""

import asyncio
import random
from contextlib import AsyncExitStack
from typing import Final, cast
from urllib.parse import quote, unquote

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.service_wakeup import keep_service_awake
from orchestra.api.rest.calls import Call
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.objects.kinds import ENDPOINT_SLICE, POD, SERVICE
from orchestra.objects.network.proxy_targets import (
    SERVICE_NAME,
    Target,
    declared_port,
    parse_target,
    port_of_pod,
    ready_pod_ports,
)
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS, are_connections_held, service_may_sleep
from orchestra.pb import core, discovery
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore

_RETRY_SECONDS: Final = 0.02


def _none(call: Call) -> str:
    return f'no endpoints available for service "{call.target.name}"'


def _places(
    call: Call, target: Target, service: core.Service, slices: list[discovery.EndpointSlice]
) -> list[tuple[str, int]]:
    try:
        return ready_pod_ports(service, slices, target)
    except BadRequest as error:
        no_port = f'no service port {target.number} found for service "{target.name}"'
        raise Unavailable(no_port if target.number else f"{_none(call)}: {error}") from None


class Proxy:
    """Passes requests of any method on."""

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def to_pod(self, call: Call) -> HttpResponse | None:
        """Passes a request on to a pod."""
        target = parse_target(call.target.name)
        pod = cast(core.Pod, await self._objects.get(POD, call.target.namespace, target.name))
        if not pod.status.podIP:
            raise BadRequest(f"address not allowed: pod {target.name} has none yet")
        return await self._to(call, target, pod, port_of_pod(pod, target))

    async def to_service(self, call: Call) -> HttpResponse | None:
        """Passes a request on to one of a Service's ready pods, and wakes them if they sleep."""
        target = parse_target(call.target.name)
        namespace = call.target.namespace
        service = cast(core.Service, await self._objects.get(SERVICE, namespace, target.name))
        if not service_may_sleep(slices := await self._slices(service)):
            return await self._to_endpoint(call, target, service, slices)
        # A request for a port that does not exist wakes nothing.
        _places(call, target, service, slices)
        # The pods that wake may call the API themselves.
        CURRENT_FLOW_ACCOUNT.get().release_seat()
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(HOLD_SECONDS):
                    await stack.enter_async_context(
                        keep_service_awake(self._pod_streams, namespace, target.name)
                    )
                    # Endpoints that were just being withdrawn return within moments.
                    while are_connections_held(slices := await self._slices(service)):  # noqa: ASYNC110
                        await asyncio.sleep(_RETRY_SECONDS)
            except TimeoutError:
                why = f"its pods were woken, and none has become ready within {HOLD_SECONDS} s"
                raise Unavailable(f"{_none(call)}: {why}") from None
            return await self._to_endpoint(call, target, service, slices)

    async def _slices(self, service: core.Service) -> list[discovery.EndpointSlice]:
        labels = parse_label_selector(f"{SERVICE_NAME}={service.metadata.name}")
        found = await self._objects.list(ENDPOINT_SLICE, service.metadata.namespace, labels=labels)
        return found.items

    async def _to_endpoint(
        self, call: Call, target: Target, service: core.Service, slices: list[discovery.EndpointSlice]
    ) -> HttpResponse | None:
        places = _places(call, target, service, slices)
        random.shuffle(places)
        for name, number in places:
            try:
                pod = cast(core.Pod, await self._objects.get(POD, call.target.namespace, name))
            except NotFound:
                continue
            return await self._to(call, target, pod, declared_port(pod, number))
        raise Unavailable(_none(call))

    async def _to(self, call: Call, target: Target, pod: core.Pod, port: int) -> HttpResponse | None:
        asked = streams.StreamRequest(
            namespace=pod.metadata.namespace, pod=pod.metadata.name, port=streams.PortRequest(port=port)
        )
        return await self.pass_on(call, target.scheme, asked, pod.status.podIP)

    async def pass_on(
        self, call: Call, scheme: str, asked: streams.StreamRequest, address: str
    ) -> HttpResponse | None:
        """Passes a request on to the port of `asked`, which knows itself by `address`."""
        target = call.target
        request = call.request
        prefix = quote(unquote(target.path.removesuffix(target.rest)), safe="/:")
        if not target.rest and target.verb == "get" and not request.header("upgrade"):
            # The relative links of the page that follows need the slash.
            query = f"?{target.query.raw}" if target.query.raw else ""
            return HttpResponse(301, (("location", f"{prefix}/{query}"),))
        asked.port.proxy.CopyFrom(
            streams.ProxyRight(verb=target.verb, resource=target.plural, name=target.name)
        )
        exchange = await import_in_thread("orchestra.api.rest.pods.reverse_proxy")
        await exchange.exchange(call, self._pod_streams, asked, scheme, prefix, address)
        return None
