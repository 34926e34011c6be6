"""Serves spec.healthCheckNodePort, which tells an external load balancer whether to use this node.

Only LoadBalancer Services with externalTrafficPolicy Local have such a port.

Source: Kubernetes, pkg/proxy/healthcheck/service_health.go.
"""

import asyncio
import json
import random
from collections.abc import Callable
from functools import partial
from http import HTTPStatus

from orchestra.pb import core
from orchestra_agent.features.load_balancers.candidates import count_local_endpoints, weight
from orchestra_agent.network.health_checks.health_responder import HealthResponder, HealthResponse
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.services.privacy import ServicePrivacy
from orchestra_agent.network.userspace_proxy.listeners import NodePortListeners, StreamServers
from orchestra_agent.runtime.listening_sockets import OwnSockets


class HealthChecks:
    """Answers on each Service's health check port with the number of the Service's endpoints on this node.

    `on_port(service, port, error)` reports whether a port could be bound: `error` says why not, or is "" on
    success. `is_healthy` returns whether the node's nftables rules for Services are up to date and work.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        node: str,
        on_port: Callable[[ServiceKey, int, str], None],
        is_healthy: Callable[[], bool],
    ) -> None:
        self._catalog = catalog
        self._node = node
        self._on_port = on_port
        self._is_healthy = is_healthy
        # The health check port of each Service that has one.
        self.ports: dict[ServiceKey, int] = {}
        # The inverse of `ports` as of the last `sync`, and whether `ports` has changed since.
        self._service_by_port: dict[ProxyPort, ServiceKey] = {}
        self._changed = False
        self._responder = HealthResponder()
        # `sync` later supplies the IP address to bind the sockets to.
        self._servers = StreamServers(self._accept)
        self._listeners = NodePortListeners("", self._servers, self._report, random.Random())
        # The next netd listens there before this one has stopped.
        self._listeners.sockets = OwnSockets(reuse_port=True)

    def set(self, key: ServiceKey, service: core.Service | None) -> None:
        """Records a Service's health check port, or that it has none. The next `sync` applies the change."""
        port = service.spec.healthCheckNodePort if service is not None else 0
        self._changed |= self.ports.pop(key, 0) != port
        if port:
            self.ports[key] = port

    async def sync(self, address: str) -> None:
        """Listens on the ports at the node's address."""
        await self._listeners.move(address)
        if self._changed:
            self._service_by_port = {ProxyPort(port): key for key, port in self.ports.items()}
            self._changed = False
            await self._listeners.listen(self._service_by_port)

    async def close(self) -> None:
        """Closes the ports and their connections."""
        self._responder.close()
        self._listeners.close()
        await self._servers.close()

    def _report(self, port: ProxyPort, why: str) -> None:
        if port in self._service_by_port:
            self._on_port(self._service_by_port[port], port.port, why)

    def _accept(self, port: ProxyPort) -> asyncio.Protocol:
        # If the port was just removed, the empty key matches no Service, and the answer is 503.
        key = self._service_by_port.get(port, ("", ""))
        return self._responder.accept(partial(self._reply, key), partial(self._is_forbidden, key))

    def _is_forbidden(self, key: ServiceKey, client: str) -> bool:
        exposure = self._catalog.exposure
        service = self._catalog.service(key)
        if service is None or not exposure.clients.is_stranger_peer(client):
            return False
        privacy = ServicePrivacy(service, self._catalog.slices(key), exposure.view, self._node)
        return privacy.has_private_health_port()

    def _reply(self, key: ServiceKey, path: str) -> HealthResponse:
        """Returns the response for a Service. It is the same for every path."""
        exists = self._catalog.service(key) is not None
        slices = self._catalog.slices(key) if exists else ()
        node_weight = weight(slices, self._node)
        is_healthy = self._is_healthy()
        body = {
            "service": {"namespace": key[0], "name": key[1]},
            "localEndpoints": count_local_endpoints(slices, self._node),
            "serviceProxyHealthy": is_healthy,
        }
        status = HTTPStatus.OK if node_weight and is_healthy else HTTPStatus.SERVICE_UNAVAILABLE
        return HealthResponse(
            status, json.dumps(body), headers=(("X-Load-Balancing-Endpoint-Weight", str(node_weight)),)
        )
