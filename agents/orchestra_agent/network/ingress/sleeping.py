"""The proxy's part in scaling to zero: it holds requests for sleeping Services, and reports their use.

The keeper loads this module with its first route to a Service that wakes.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra_agent.network.ingress.haproxy.desired import Address, Counters, ServicePort, Wanted
from orchestra_agent.network.ingress.haproxy.sockets import ProxyError
from orchestra_agent.network.ingress.last_use import Use
from orchestra_agent.network.ingress.request_holder import RequestHolder
from orchestra_agent.network.scale_to_zero.held_connections import HeldConnections
from orchestra_agent.network.scale_to_zero.waker import ServiceWaker
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

log = get_logger("agent.proxy")

# HAProxy does not say when a request has ended, so its counters are read while an application runs. The pause
# is this long, and longer where that would take more than a hundredth of the time.
_PAUSE_S = 1.0
_PAUSE_FACTOR = 100
_PAUSE_S_MAX = 30.0


class SleepingRoutes:
    """Follows the backends that wake, for the HAProxy that runs from `folder`.

    `counters` is that HAProxy's method, and `changed` asks for another call of `want`.
    """

    def __init__(
        self,
        sleepers: ServiceWaker,
        catalog: ServiceCatalog,
        folder: Path,
        counters: Callable[[], Awaitable[Counters | None]],
        changed: Callable[[], None],
    ) -> None:
        self.room = HeldConnections(self._wake)
        self.holder = RequestHolder(folder, self.room, changed)
        self._sleepers = sleepers
        self._catalog = catalog
        self._counters = counters
        self._now = asyncio.get_running_loop().time
        # The Service of each port that has or had a route. A WebSocket outlasts its route.
        self._watched: dict[ServicePort, ServiceKey] = {}
        self._use = Use()
        self._reading = asyncio.Lock()
        self._reader: asyncio.Task[None] | None = None
        sleepers.add_source(self.idle_ms)

    def want(self, wanted: Wanted, waking: Mapping[ServicePort, ServiceKey]) -> Wanted:
        """Returns what HAProxy is to serve. `waking` has the backends that wake, each with its Service."""
        catalog = self._catalog
        self._watched = {
            port: key for port, key in (self._watched | dict(waking)).items() if catalog.scales_to_zero(key)
        }
        if self._is_any_awake() and (self._reader is None or self._reader.done()):
            self._reader = asyncio.create_task(self._read_while_awake())
        asleep = {"/".join(key) for key in waking.values() if catalog.is_asleep(key)}
        return self.holder.prepare(wanted, _named(waking), asleep)

    def close(self) -> None:
        """Ends the held requests and the readings, until the next call of `want`."""
        self.holder.close()
        if self._reader is not None:
            self._reader.cancel()
            self._reader = None

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns for how long HAProxy has had no request for each Service that it has a route to."""
        routed = set(_named(self._watched).values()).intersection(services)
        if routed and not await self._read():
            return dict.fromkeys(routed, 0)
        now = self._now()
        used_at = self._use.used_at
        return {each: int((now - used_at[each]) * 1000) for each in routed if each in used_at}

    def _wake(self, service: str) -> None:
        # The gates follow the catalog only with the keeper's next step.
        namespace, _, name = service.partition("/")
        if self._catalog.is_asleep((namespace, name)):
            self._sleepers.wake(service)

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
        """Reads HAProxy's counters. Returns False if a HAProxy runs and does not tell them."""
        async with self._reading:
            try:
                counters = await self._counters()
            except (ProxyError, OSError) as error:
                log.debug("cannot read the proxy's counters", why=error)
                return False
            if counters is not None:
                keys = set(self._watched.values()) if counters.busy_before else set()
                endpoints = {"/".join(key): self._endpoints(key) for key in keys}
                self._use.note(counters, _named(self._watched), endpoints, self._now())
            return True

    def _endpoints(self, key: ServiceKey) -> list[Address]:
        """Returns all endpoints of a Service. An old worker may be at one that is no longer ready."""
        return [
            (address, port.port)
            for each in self._catalog.slices(key)
            for endpoint in each.endpoints
            for address in endpoint.addresses
            for port in each.ports
        ]


def _named(ports: Mapping[ServicePort, ServiceKey]) -> dict[ServicePort, str]:
    return {port: "/".join(key) for port, key in ports.items()}
