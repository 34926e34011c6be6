"""The ingress proxy's part in scale to zero: it holds requests, and measures how long Services are idle.

A Service is asleep while its workload is scaled to zero. Waking it means asking the master to scale the
workload up. The idle times, by which the master decides to scale down, come from HAProxy's request counters.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from orchestra.aio.waiting import spawn_restarting
from orchestra.base.log import get_logger
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    RequestCounters,
    ServicePort,
)
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError
from orchestra_agent.features.ingress.last_use import LastUseTracker
from orchestra_agent.features.ingress.request_holder import RequestHolder
from orchestra_agent.features.scale_to_zero.held_connections import HeldConnections
from orchestra_agent.features.scale_to_zero.waker import ServiceWaker
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

log = get_logger("agent.proxy")

# HAProxy does not announce the end of a request, so its counters are polled while any Service in `_watched`
# is awake. The pause between two polls is 100 times the CPU time of the last one, but from 1 to 30 seconds.
_PAUSE_S = 1.0
_PAUSE_FACTOR = 100
_PAUSE_S_MAX = 30.0


class SleepingRoutes:
    """Implements scale to zero for the HAProxy whose files are in `folder`.

    `read_counters` returns that HAProxy's request counters, or None if it is not running. This object calls
    `changed` when it needs another call of `extend_config`.
    """

    def __init__(
        self,
        waker: ServiceWaker,
        catalog: ServiceCatalog,
        folder: Path,
        read_counters: Callable[[], Awaitable[RequestCounters | None]],
        changed: Callable[[], None],
    ) -> None:
        self.held_connections = HeldConnections(self._wake)
        self.holder = RequestHolder(folder, self.held_connections, changed)
        self._waker = waker
        self._catalog = catalog
        self._read_counters = read_counters
        self._now = asyncio.get_running_loop().time
        # The Service of each port that has or had a route. Former routes count, because a WebSocket outlasts
        # its route.
        self._watched: dict[ServicePort, ServiceKey] = {}
        self._last_use = LastUseTracker()
        self._reading = asyncio.Lock()
        self._reader: asyncio.Task[None] | None = None
        # Traffic to a Service's cluster IP bypasses HAProxy, so other code measures an idle time too. The
        # waker calls each such function, and reports the shortest time.
        waker.add_source(self.idle_ms)

    def extend_config(
        self, desired: DesiredConfig, sleepable: Mapping[ServicePort, ServiceKey]
    ) -> DesiredConfig:
        """Returns HAProxy's configuration. `sleepable` has the routed ports of Services that can sleep."""
        catalog = self._catalog
        self._watched = {
            port: key
            for port, key in (self._watched | dict(sleepable)).items()
            if catalog.scales_to_zero(key)
        }
        if self._is_any_awake() and (self._reader is None or self._reader.done()):
            self._reader = spawn_restarting(self._read_while_awake, "last use")
        asleep = {"/".join(key) for key in sleepable.values() if catalog.is_asleep(key)}
        # A woken pod may be ready before it listens on its port. So `prepare` removes a waking Service's
        # endpoints from the configuration, and its requests stay held, until a test connection succeeds.
        return self.holder.prepare(desired, _with_service_names(sleepable), asleep)

    def close(self) -> None:
        """Aborts the held requests and stops polling, until the next call of `extend_config`."""
        self.holder.close()
        if self._reader is not None:
            self._reader.cancel()
            self._reader = None

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns for how long each of these Services has had no request, omitting those without a route."""
        routed = set(_with_service_names(self._watched).values()).intersection(services)
        if routed and not await self._read():
            return dict.fromkeys(routed, 0)
        now = self._now()
        used_at = self._last_use.used_at
        return {each: int((now - used_at[each]) * 1000) for each in routed if each in used_at}

    def _wake(self, service: str) -> None:
        # Check the catalog again, because the holder learns that a Service is awake only at the next call of
        # `extend_config`.
        namespace, _, name = service.partition("/")
        if self._catalog.is_asleep((namespace, name)):
            self._waker.wake(service)

    def _is_any_awake(self) -> bool:
        return any(not self._catalog.is_asleep(key) for key in self._watched.values())

    async def _read_while_awake(self) -> None:
        pause_s = _PAUSE_S
        while self._is_any_awake():
            await asyncio.sleep(pause_s)
            begun = time.process_time()
            await self._read()
            pause_s = min(max(_PAUSE_S, (time.process_time() - begun) * _PAUSE_FACTOR), _PAUSE_S_MAX)

    async def _read(self) -> bool:
        """Reads HAProxy's counters. Returns False if HAProxy runs but does not answer."""
        async with self._reading:
            try:
                counters = await self._read_counters()
            except (ProxyError, OSError) as error:
                log.debug("cannot read the proxy's counters", why=error)
                return False
            if counters is not None:
                # After a reload, old HAProxy workers finish their open requests. For these, `counters` has
                # only the pods' addresses. `record` uses `endpoints` to find the Service of each address.
                keys = set(self._watched.values()) if counters.old_worker_endpoints else set()
                endpoints = {"/".join(key): self._endpoints(key) for key in keys}
                self._last_use.record(counters, _with_service_names(self._watched), endpoints, self._now())
            return True

    def _endpoints(self, key: ServiceKey) -> list[Address]:
        """Returns all endpoints of a Service, because an old HAProxy worker may still use an unready one."""
        return [
            (address, port.port)
            for each in self._catalog.slices(key)
            for endpoint in each.endpoints
            for address in endpoint.addresses
            for port in each.ports
        ]


def _with_service_names(ports: Mapping[ServicePort, ServiceKey]) -> dict[ServicePort, str]:
    """Returns the same mapping with each Service as NAMESPACE/NAME."""
    return {port: "/".join(key) for port, key in ports.items()}
