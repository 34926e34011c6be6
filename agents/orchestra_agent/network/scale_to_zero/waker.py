"""Speaks with the leader about Services whose pods may sleep: asks it to wake them, and reports their use."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.outbox import Outbox
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

log = get_logger("agent.sleepers")

# A holder repeats its call of `wake` this often.
REPEAT_S: Final = 1.0
# A timer that is set to REPEAT_S may fire a little early.
_QUIET_S: Final = 0.9 * REPEAT_S
# A Service counts as held for this long after a call of `wake`, unless it gets a ready endpoint.
_HELD_S: Final = 2 * REPEAT_S
_SOURCES_S: Final = 5.0

# Says for how many milliseconds one way in has not been used, for Services named NAMESPACE/NAME. It leaves
# out the Services to which it has never carried a connection.
IdleSource = Callable[[Sequence[str]], Awaitable[Mapping[str, int]]]


class Sleepers:
    """The node's one voice about Services that wake. The kernel's rules and the proxies all use it."""

    def __init__(self, catalog: ServiceCatalog, outbox: Outbox) -> None:
        self._catalog = catalog
        self._outbox = outbox
        self._now = asyncio.get_running_loop().time
        self._sources: list[IdleSource] = []
        # For each Service that wakes: when the agent has begun to watch it, or last held a connection to it.
        self._unused_since: dict[str, float] = {}
        # When Wake was last sent, for the Services that have had no ready endpoint since.
        self._woken: dict[str, float] = {}
        self._queries: asyncio.Queue[wire.IdleQuery] = asyncio.Queue(maxsize=16)
        catalog.subscribe(self._changed)

    def wake(self, service: str) -> None:
        """Asks the leader to wake NAMESPACE/NAME, at most once a second. Repeat it while you hold."""
        if service not in self._unused_since:
            return
        now = self._unused_since[service] = self._now()
        if service not in self._woken or now - self._woken[service] >= _QUIET_S:
            self._woken[service] = now
            self._outbox.wake(service)

    def add_source(self, idle_ms: IdleSource) -> None:
        """Adds a way in. An IdleReport has the minimum over all of them."""
        self._sources.append(idle_ms)

    def start_session(self) -> None:
        """Repeats the current requests to wake for a new leader, and drops the queries of the old one."""
        for service in self._woken:
            if self._is_held(service):
                self._outbox.wake(service)
        while not self._queries.empty():
            self._queries.get_nowait()

    def ask(self, query: wire.IdleQuery) -> None:
        """Takes a query, which `run` answers. With too many waiting, the answer is that all are in use."""
        try:
            self._queries.put_nowait(query)
        except asyncio.QueueFull:
            self._outbox.report_idle(query.id, dict.fromkeys(query.services, 0))

    async def run(self) -> None:
        """Answers queries, one after another, until it is cancelled."""
        while True:
            query = await self._queries.get()
            self._outbox.report_idle(query.id, await self.idle_ms(query.services))

    async def idle_ms(self, services: Sequence[str]) -> dict[str, int]:
        """Returns for how long the node has certainly carried no connection to each Service."""
        watched = [each for each in services if each in self._unused_since]
        try:
            async with asyncio.timeout(_SOURCES_S):
                answers = await asyncio.gather(*(source(watched) for source in self._sources))
        except OSError as error:
            log.warning("cannot measure the use of Services, so their pods stay awake", why=repr(error))
            return dict.fromkeys(services, 0)
        now = self._now()
        found = dict.fromkeys(services, 0)
        for service in watched:
            if service in self._unused_since and not self._is_held(service):
                own = int((now - self._unused_since[service]) * 1000)
                found[service] = min((own, *(each[service] for each in answers if service in each)))
        return found

    def _is_held(self, service: str) -> bool:
        return service in self._woken and self._now() - self._unused_since[service] < _HELD_S

    def _changed(self, key: ServiceKey) -> None:
        service = "/".join(key)
        if self._catalog.scales_to_zero(key):
            self._unused_since.setdefault(service, self._now())
        else:
            self._unused_since.pop(service, None)
        if not self._catalog.is_asleep(key):
            self._woken.pop(service, None)
