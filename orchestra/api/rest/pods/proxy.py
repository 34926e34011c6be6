"""The REST handlers of `pods/proxy` and `services/proxy`: choose the pod and port, and proxy the request.

The name in the URL path has the form [SCHEME:]NAME[:PORT]. The request travels through the agent of the pod's
node, so a master needs no network route to pods.

Unlike Kubernetes, Orchestra can scale a Service's workload to zero while it is idle ("asleep"). A proxied
request then wakes it, and waits up to HOLD_SECONDS for a ready pod.
"""

import asyncio
import random
from contextlib import AsyncExitStack
from typing import Final
from urllib.parse import quote, unquote

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import CURRENT_FLOW_ACCOUNT
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.service_wakeup import keep_service_awake
from orchestra.api.rest.calls import RestCall
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.objects.kinds import ENDPOINT_SLICE, POD, SERVICE
from orchestra.objects.network.proxy_targets import (
    SERVICE_NAME_LABEL,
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

# How often the EndpointSlices are read while a request waits for a woken Service to have ready endpoints.
_RETRY_SECONDS: Final = 0.02


def _no_endpoints_message(call: RestCall) -> str:
    return f'no endpoints available for service "{call.target.name}"'


def _ready_endpoints(
    call: RestCall, target: Target, service: core.Service, slices: list[discovery.EndpointSlice]
) -> list[tuple[str, int]]:
    """Returns the name and the port of each ready pod. Raises: Unavailable if the Service lacks the port."""
    try:
        return ready_pod_ports(service, slices, target)
    except BadRequest as error:
        no_port = f'no service port {target.number} found for service "{target.name}"'
        raise Unavailable(no_port if target.number else f"{_no_endpoints_message(call)}: {error}") from None


class ProxyHandlers:
    """The handlers of the proxy subresources. They accept any HTTP method.

    A handler returns None if it has already sent the response to the client itself.
    """

    def __init__(self, objects: ObjectStore, pod_streams: PodStreams) -> None:
        self._objects = objects
        self._pod_streams = pod_streams

    async def to_pod(self, call: RestCall) -> HttpResponse | None:
        target = parse_target(call.target.name)
        pod = await self._objects.get(POD, call.target.namespace, target.name)
        if not pod.status.podIP:
            raise BadRequest(f"address not allowed: pod {target.name} has none yet")
        return await self._to_pod_port(call, target, pod, port_of_pod(pod, target))

    async def to_service(self, call: RestCall) -> HttpResponse | None:
        """Proxies a request to a random ready pod of a Service, and first wakes its workload if necessary."""
        target = parse_target(call.target.name)
        namespace = call.target.namespace
        service = await self._objects.get(SERVICE, namespace, target.name)
        slices = await self._slices(service)
        if not service_may_sleep(slices):
            return await self._to_endpoint(call, target, service, slices)
        # This raises for a port that does not exist, so that such a request wakes nothing.
        _ready_endpoints(call, target, service, slices)
        # Give up the request's seat in API Priority and Fairness, since the waking pods may call the API too.
        CURRENT_FLOW_ACCOUNT.get().release_seat()
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(HOLD_SECONDS):
                    await stack.enter_async_context(
                        keep_service_awake(self._pod_streams, namespace, target.name)
                    )
                    # `keep_service_awake` waits for a ready endpoint, but does not guarantee one: the
                    # workload may have been just about to sleep, with its endpoints already marked as not
                    # ready.
                    slices = await self._slices(service)
                    while are_connections_held(slices):
                        await asyncio.sleep(_RETRY_SECONDS)
                        slices = await self._slices(service)
            except TimeoutError:
                why = f"its pods were woken, and none has become ready within {HOLD_SECONDS} s"
                raise Unavailable(f"{_no_endpoints_message(call)}: {why}") from None
            return await self._to_endpoint(call, target, service, slices)

    async def _slices(self, service: core.Service) -> list[discovery.EndpointSlice]:
        labels = parse_label_selector(f"{SERVICE_NAME_LABEL}={service.metadata.name}")
        found = await self._objects.list(ENDPOINT_SLICE, service.metadata.namespace, labels=labels)
        return found.items

    async def _to_endpoint(
        self, call: RestCall, target: Target, service: core.Service, slices: list[discovery.EndpointSlice]
    ) -> HttpResponse | None:
        endpoints = _ready_endpoints(call, target, service, slices)
        random.shuffle(endpoints)
        for name, number in endpoints:
            try:
                pod = await self._objects.get(POD, call.target.namespace, name)
            except NotFound:
                continue
            # Some nodes run all pods in the host's network namespace, and may give a container another port
            # than its containerPort. The EndpointSlice then has that other port, and `declared_port`
            # translates it back to the containerPort, which the agent needs.
            return await self._to_pod_port(call, target, pod, declared_port(pod, number))
        raise Unavailable(_no_endpoints_message(call))

    async def _to_pod_port(
        self, call: RestCall, target: Target, pod: core.Pod, port: int
    ) -> HttpResponse | None:
        stream_request = streams.StreamRequest(
            namespace=pod.metadata.namespace, pod=pod.metadata.name, port=streams.PortRequest(port=port)
        )
        return await self.forward(call, target.scheme, stream_request, pod.status.podIP)

    async def forward(
        self, call: RestCall, scheme: str, stream_request: streams.StreamRequest, address: str
    ) -> HttpResponse | None:
        """Proxies a request to the port in `stream_request`. `address` is the IP of that pod or node."""
        url = call.target
        request = call.request
        prefix = quote(unquote(url.path.removesuffix(url.path_suffix)), safe="/:")
        if not url.path_suffix and url.verb == "get" and not request.header("upgrade"):
            # Redirect to the path with a trailing slash, which the page's relative links need.
            query = f"?{url.query.raw}" if url.query.raw else ""
            return HttpResponse(301, (("location", f"{prefix}/{query}"),))
        # A follower relays the stream to the leader. `ProxyRight` tells the leader to check the user's
        # permission for the `proxy` subresource, instead of the permission for port forwarding.
        stream_request.port.proxy.CopyFrom(
            streams.ProxyRight(verb=url.verb, resource=url.plural, name=url.name)
        )
        await import_in_thread("orchestra.api.rest.pods.reverse_proxy")
        from orchestra.api.rest.pods.reverse_proxy import proxy_request

        await proxy_request(call, self._pod_streams, stream_request, scheme, prefix, address)
        return None
