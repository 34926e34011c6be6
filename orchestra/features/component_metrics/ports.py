"""A master's metrics ports of kube-scheduler (10259), kube-controller-manager (10257) and etcd (2381).

Each is open only while its metrics Service exists, and only at the addresses of the master's API. The leader
opens all three, and any other master only etcd's. Access is as under kubeadm: the first two use TLS, and
need the right `get` on the path /metrics. etcd's port is plain HTTP, and needs no credentials.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from orchestra.aio.optional_ports import OpenServer, serve_wanted
from orchestra.aio.prometheus import CONTENT_TYPE, Metrics, add_build_info, serve_metrics
from orchestra.aio.rpc.limits import USER_KEEPALIVE
from orchestra.aio.rpc.server import RpcServer
from orchestra.aio.rpc.web import HttpRequest, HttpResponse
from orchestra.api.rest.server import check_unauthenticated, error_reply
from orchestra.api.rest.status import no_such_path
from orchestra.base.errors import ApiError, NotSupported
from orchestra.base.live_settings import LiveSettings
from orchestra.control.controllers.framework.queue_metrics import add_queue_metrics
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
from orchestra.objects.components import CONTROLLER_MANAGER, ETCD, SCHEDULER, Component
from orchestra.security.access.calls import requires_right
from orchestra.security.access.filters.guard import PortGuard
from orchestra.security.access.filters.web_context import WebContext
from orchestra.security.auth.model import Attributes

_PATH: Final = "/metrics"
_READ_METRICS: Final = requires_right(Attributes("get", path=_PATH))
_HEADERS: Final = (("content-type", CONTENT_TYPE),)

# Adds one component's own metrics to a scrape.
_AddMetrics = Callable[[Metrics], None]


def listening_hosts(settings: MasterSettings, component: Component) -> tuple[str, ...]:
    """Returns the hosts at which a component's server has to listen, to be reachable wherever the API is."""
    if component is ETCD and is_wildcard(settings.listen):
        # Unlike the API's server, the plain HTTP server takes a wildcard for only one IP family.
        return ("0.0.0.0", "[::]") if socket.has_dualstack_ipv6() else ("0.0.0.0",)
    return host_of(settings.listen), *settings.further_hosts


class ComponentPorts:
    """The ports of one master, for as long as one control plane exists."""

    def __init__(
        self, backend: StoreBackend, live: LiveSettings[MasterSettings], plane: ControlPlane
    ) -> None:
        self._backend = backend
        self._live = live
        self._plane = plane
        self._gate = backend.gate

    async def run(self, components: Collection[Component], changed: asyncio.Event) -> None:
        """Serves the components that have a metrics Service, until it is cancelled.

        The caller keeps `components` current. It sets `changed` then, and when this master begins to lead.
        """
        await serve_wanted(partial(self._wanted, components), changed)

    def _wanted(self, components: Collection[Component]) -> dict[str, OpenServer]:
        settings = self._live.value
        servers: dict[Component, OpenServer] = {}
        if self._backend.member is not None:
            servers[ETCD] = partial(serve_metrics, read=self._store_metrics)
        if self._plane.is_leading.is_set():
            servers[SCHEDULER] = partial(self._serve_guarded, self._plane.scheduler.add_metrics)
            add_queues = partial(add_queue_metrics, of_api_server=False)
            servers[CONTROLLER_MANAGER] = partial(self._serve_guarded, add_queues)
        if settings.listen.startswith("unix:"):
            return {}
        return {
            f"{host}:{component.port}": server
            for component, server in servers.items()
            if component in components
            for host in listening_hosts(settings, component)
        }

    async def _store_metrics(self) -> Metrics:
        from orchestra.features.component_metrics.store_metrics import store_metrics

        assert self._backend.member is not None
        return store_metrics(self._backend.member, self._backend.transport)

    @asynccontextmanager
    async def _serve_guarded(self, add_metrics: _AddMetrics, listen: str) -> AsyncIterator[None]:
        """Serves /metrics with the TLS settings and the access control of the API port."""
        # A component begins to measure with this first call, so the first scrape already has data.
        add_metrics(Metrics())
        guard = PortGuard(self._gate, rules={})
        server = RpcServer(keepalive=USER_KEEPALIVE, guard=guard, web=partial(self._answer, add_metrics))
        try:
            await server.start(listen)
            yield
        finally:
            await server.stop(grace_seconds=0)
            guard.close()

    async def _answer(self, add_metrics: _AddMetrics, request: HttpRequest) -> HttpResponse | None:
        async def scrape(request: HttpRequest, _: object) -> HttpResponse:
            if request.target.partition("?")[0] != _PATH:
                raise no_such_path()
            if request.method not in ("GET", "HEAD"):
                raise NotSupported("use GET")
            metrics = Metrics()
            add_metrics(metrics)
            metrics.add_process_metrics()
            add_build_info(metrics)
            return HttpResponse(200, _HEADERS, await metrics.encode())

        gate = self._gate
        context = WebContext(request)
        try:
            if not (context.has_credentials and (gate.keys.is_secure or request.origin.has_tls)):
                await check_unauthenticated(gate, request, context.token)
            return await context.run_guarded(gate, _READ_METRICS, scrape, request)
        except ApiError as error:
            return error_reply(request, error)
