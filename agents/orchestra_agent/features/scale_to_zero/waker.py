"""The node's side of scaling to zero: asks the leader to wake Services, and reports their use.

The packet holder, the userspace proxy and the ingress proxy each call `wake` while they hold traffic, and
register a source of *idle times*: how long each Service has had no traffic. The leader sends an IdleQuery
before it puts a workload to sleep, and gets the minimum over these sources.

Services are named NAMESPACE/NAME here.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

log = get_logger("agent.sleepers")

# A caller that holds traffic repeats its call of `wake` at this interval.
WAKE_REPEAT_S: Final = 1.0
# The shortest interval between two Wake messages for one Service. It is below WAKE_REPEAT_S, because a
# caller's timer may fire a little early.
_WAKE_INTERVAL_MIN_S: Final = 0.9 * WAKE_REPEAT_S
# Callers do not report that they have stopped holding a Service's traffic. The hold counts as over once this
# time has passed without a call of `wake`, or once the Service has a ready endpoint.
_HELD_S: Final = 2 * WAKE_REPEAT_S
_SOURCES_TIMEOUT_S: Final = 5.0
_QUERIES_MAX: Final = 16

# Returns for how many milliseconds one component, such as the userspace proxy, has seen no traffic for each
# Service. It omits the Services for which the component has never seen any.
IdleSource = Callable[[Sequence[str]], Awaitable[Mapping[str, int]]]


class ServiceWaker(Actor):
    """Sends the node's Wake messages and IdleReports. Each agent has at most one."""

    def __init__(self, catalog: ServiceCatalog, outbox: AgentOutbox) -> None:
        self._catalog = catalog
        self._outbox = outbox
        self._sources: list[IdleSource] = []
        # For each Service that can scale to zero: when the agent first saw it, or last held traffic for it.
        # Its idle time is counted from then at the earliest, even if a source reports a longer one.
        self._unused_since: dict[str, float] = {}
        # When Wake was last sent, for the Services that have had no ready endpoint since. Every key is also
        # in `_unused_since`.
        self._woken: dict[str, float] = {}
        self.mailbox: deque[wire.IdleQuery] = deque()
        self._has_queries = asyncio.Event()
        catalog.subscribe(self._changed)

    @property
    def is_used(self) -> bool:
        """Whether the node knows a Service that can scale to zero."""
        return bool(self._unused_since)

    def wake(self, service: str) -> None:
        """Asks the master to wake a Service. Call it at least every WAKE_REPEAT_S while traffic is held."""
        if service not in self._unused_since:
            # The Service cannot scale to zero, or is not in the catalog.
            return
        now = self._unused_since[service] = self._now()
        if service not in self._woken or now - self._woken[service] >= _WAKE_INTERVAL_MIN_S:
            self._woken[service] = now
            self._outbox.wake(service)

    def add_source(self, idle_ms: IdleSource) -> None:
        """Registers a source of idle times. An IdleReport has the minimum over all sources."""
        self._sources.append(idle_ms)

    def start_session(self) -> None:
        """Sends Wake again for each Service with held traffic, and drops the previous session's queries."""
        for service in self._woken:
            if self._is_held(service):
                self._outbox.wake(service)
        self.mailbox.clear()

    def handle_idle_query(self, query: wire.IdleQuery) -> None:
        """Queues a query for `run`. If the queue is full, it reports all the Services as in use."""
        if self.is_used and len(self.mailbox) < _QUERIES_MAX:
            self.mailbox.append(query)
            self._has_queries.set()
        else:
            self._outbox.report_idle(query.id, dict.fromkeys(query.services, 0))

    async def run(self) -> None:
        """Answers queries, one after another, until it is cancelled."""
        while True:
            await self._has_queries.wait()
            self._has_queries.clear()
            while self.mailbox:
                query = self.mailbox.popleft()
                self._outbox.report_idle(query.id, await self.idle_ms(query.services))

    async def idle_ms(self, services: Sequence[str]) -> dict[str, int]:
        """Returns for how long each Service has had no traffic on this node. 0 means in use, or unknown."""
        scalable = [each for each in services if each in self._unused_since]
        try:
            async with asyncio.timeout(_SOURCES_TIMEOUT_S):
                answers = await asyncio.gather(*(source(scalable) for source in self._sources))
        except OSError as error:
            # This includes the TimeoutError of the timeout above.
            log.warning("cannot measure the use of Services, so their pods stay awake", why=repr(error))
            return dict.fromkeys(services, 0)
        now = self._now()
        idle_ms = dict.fromkeys(services, 0)
        for service in scalable:
            if service in self._unused_since and not self._is_held(service):
                upper_bound_ms = int((now - self._unused_since[service]) * 1000)
                measured_ms = [answer[service] for answer in answers if service in answer]
                idle_ms[service] = min([upper_bound_ms, *measured_ms])
        return idle_ms

    def _now(self) -> float:
        return asyncio.get_running_loop().time()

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
