"""The aggregation layer's view of APIServices, which delegate an API to an extension API server.

The `Aggregator` forwards the requests of such an API, and provides each extension server's *documents*: its
discovery information and its OpenAPI schemas. An APIService cannot take over a *built-in* API, such as
apps/v1. It can take over the other APIs that a master serves: metrics.k8s.io and those of custom resources.
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.outbound import Outbound
from orchestra.api.requests.rights import selected_name
from orchestra.api.rest.aggregation.documents import ApiServiceDocuments
from orchestra.api.rest.calls import ANY_VERB, Handler, RestCall, RestRoute
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import NotFound, Unavailable
from orchestra.objects.aggregation import (
    METRICS_API_SERVICES,
    is_aggregated,
    is_available,
    is_built_in,
    is_proxied,
    why_unavailable,
)
from orchestra.objects.kinds import API_SERVICE
from orchestra.security.auth.model import Attributes

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

_API_SERVICE_NAME: Final = re.compile(r"[-a-z0-9.]{1,320}")
# Kubernetes sets no time limit for these subresources.
_LONG_RUNNING: Final = ("attach", "exec", "log", "portforward", "proxy")
# How long the names of the aggregated APIServices are cached. A new APIService takes over a locally served
# API within this time.
_NAMES_CACHE_SECONDS: Final = 1.0


class Aggregator:
    """Finds and proxies aggregated APIs. It reads APIServices from the store on demand, without a watch."""

    def __init__(self, objects: ObjectStore, outbound: Outbound) -> None:
        self._objects = objects
        self._outbound = outbound
        # By the name of the APIService.
        self._documents: dict[str, ApiServiceDocuments] = {}
        # The names of the APIServices that name a Service for an API that is not built in (`is_aggregated`),
        # and the event loop's time when `find` last refreshed them.
        self._cached_names: frozenset[str] = frozenset()
        self._cached_at = -_NAMES_CACHE_SECONDS

    async def services(self) -> "Mapping[str, apiregistration.APIService]":
        """Reads all APIServices, by name. Raises: ApiError."""
        by_name = {each.metadata.name: each for each in (await self._objects.list(API_SERVICE)).items}
        self._cached_names = frozenset(name for name, each in by_name.items() if is_aggregated(each))
        return by_name

    async def find(
        self, group: str, version: str, *, is_served_locally: bool = False
    ) -> "apiregistration.APIService | None":
        """Returns the APIService to which requests for this API must be proxied, or None. Raises: ApiError.

        Set `is_served_locally` if the master has a route for the request too. The cached names are then
        checked first, so that the usual request costs no extra read of the store.
        """
        name = f"{version}.{group}"
        if is_built_in(name) or "." in version or not _API_SERVICE_NAME.fullmatch(name):
            return None
        if is_served_locally:
            now = asyncio.get_running_loop().time()
            if now - self._cached_at >= _NAMES_CACHE_SECONDS:
                self._cached_at = now
                await self.services()
            if name not in self._cached_names:
                return None
        try:
            service = await self._objects.get(API_SERVICE, namespace="", name=name)
        except NotFound:
            return None
        # `is_proxied` is false in two cases: the APIService names no Service, or it is that of metrics.k8s.io
        # and is unavailable. Unlike kube-apiserver, a master can serve the metrics API itself.
        return service if is_proxied(service) else None

    def route(
        self, call: RestCall, service: "apiregistration.APIService", local_handler: Handler
    ) -> RestRoute:
        """Returns a route that proxies the request. `local_handler` is the master's own handler for it."""
        target = call.target
        # `call.route` is unset unless the master has a route of its own for the request.
        local_route = getattr(call, "route", None)

        async def answer(call: RestCall) -> HttpResponse | None:
            if local_route is not None:
                # The caller of `route` has replaced `call.route` with the route returned below. Put the
                # original back, because `local_handler` expects it.
                call.route = local_route
            return await self.forward(call, service, local_handler, is_stream=is_stream)

        is_stream = target.verb == "watch" or target.subresource in _LONG_RUNNING
        is_stream = is_stream or bool(call.request.header("upgrade"))
        return RestRoute(
            api_version=f"{target.group}/{target.version}",
            name=target.plural,
            kind="",
            # There is no protobuf class for the body, which is not decoded here.
            message=None,
            namespaced=bool(target.namespace),
            handlers={ANY_VERB: answer},
            is_stream=is_stream,
            required_rights=_proxied_rights,
        )

    async def forward(
        self,
        call: RestCall,
        service: "apiregistration.APIService",
        local_handler: Handler,
        *,
        is_stream: bool = False,
    ) -> HttpResponse | None:
        """Proxies an authorized request to the server of an APIService. Raises: ApiError.

        Returns None once the proxy has sent the response. If the server is the metrics server and cannot be
        reached, and no response has begun, it returns the response of `local_handler` instead.
        """
        if not is_available(service):
            raise Unavailable(f"service unavailable: {why_unavailable(service)}")
        await import_in_thread("orchestra.api.rest.aggregation.proxy")
        from orchestra.api.rest.aggregation import proxy

        try:
            await proxy.forward(call, await self._outbound.pools(), service, is_stream=is_stream)
        except Unavailable:
            has_response_begun = call.request.has_begun
            if service.metadata.name not in METRICS_API_SERVICES or has_response_begun:
                raise
            return await local_handler(call)
        return None

    def documents(
        self, services: "Mapping[str, apiregistration.APIService]"
    ) -> Mapping[str, ApiServiceDocuments]:
        """Returns the documents of the available aggregated APIs, given all APIServices by name.

        It starts fetching the documents of new APIServices, and restarts for changed ones. It stops fetching
        for those that are deleted, unavailable or no longer aggregated.
        """
        before = self._documents
        self._documents = {}
        for name, service in services.items():
            if is_aggregated(service) and is_available(service):
                is_known = name in before and before[name].is_current_for(service)
                self._documents[name] = (
                    before.pop(name) if is_known else ApiServiceDocuments(self._objects, service)
                )
        for outdated in before.values():
            outdated.stop()
        return self._documents

    def stop(self) -> None:
        self.documents(services={})


def _proxied_rights(call: RestCall, attributes: Attributes) -> Sequence[Attributes]:
    """Returns the permissions that the caller needs, given the request's authorization attributes.

    A list or a watch whose field selector names one object needs the permission for that object only.
    """
    if attributes.verb not in ("list", "watch") or attributes.name:
        return (attributes,)
    return (attributes._replace(name=selected_name(call.query.text("fieldSelector"))),)
