"""Maintains the data of the overview: the index, the diagnosis, the masters, the usage and the traffic.

It works only while there are viewers. Each waits for a change with `OverviewPublisher.states`, and then reads
the publisher's attributes, so all share one copy of the data.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import wait_until_set
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import InternalError, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.cards import allocatable_of
from orchestra.features.diagnosis.control.check import CheckContext
from orchestra.features.diagnosis.control.cluster_index import ClusterIndex
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.features.diagnosis.control.route_checks.sockets import SocketCache
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects import kinds
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import Problem
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.replication.health import SLOW_DISK

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.diagnosis import Diagnosis
    from orchestra.features.diagnosis.control.route_rates import RouteRates

# How often the nodes' resource usage and the routes' traffic are published.
_USAGE_SECONDS: Final = 5.0
# The polling interval for state that no informer reports, such as a master that has stopped.
_TICK_SECONDS: Final = 1.0
# `_throttle` always pauses this long between two publications.
_PAUSE_SECONDS_MIN: Final = 0.04
# The longest additional pause of `_throttle`, when the overview has used too much CPU time.
_EXTRA_PAUSE_SECONDS_MAX: Final = 2.0
# Throttling waits this many seconds for each second of CPU time, which bounds the overview's CPU share.
_WAIT_FACTOR: Final = 20
# `_throttle` subtracts up to this much earlier idle time from its wait, so a short burst is not delayed.
_BURST_SECONDS: Final = 5.0
# The state is kept for this long after the last viewer has left, so that reloading the page is cheap.
_LINGER_SECONDS: Final = 60.0
_HANGING_SECONDS: Final = 8.0


class OverviewPublisher:
    """Publishes for one term of leadership. Start `run` under a supervisor."""

    def __init__(
        self, sources: InsightSources, masters: MastersInfo, objects: ObjectStore, history: ClusterHistory
    ) -> None:
        self._objects = objects
        self._sources = sources
        self._masters = masters
        self._history = history
        self._hub = sources.hub
        # The notifier sets it.
        self.destination_problems: Sequence[Problem] = ()
        self.cluster = self._new_view()
        # None until the index is filled.
        self._diagnosis: Diagnosis | None = None
        self.masters: Sequence[pb.Master] = ()
        # The requests of the last minute. It is None while there are none.
        self.route_rates: RouteRates | None = None
        # The total of all nodes, refreshed every _USAGE_SECONDS, and a counter of those refreshes.
        self.total_load = pb.Load()
        self.usage_version = 0
        # The CPU time that the publisher and the streams have used since the last call of `_throttle`.
        self.spent_seconds = 0.0
        # The event loop time until which `_throttle` waits. It is in the past if no wait is needed.
        self._throttled_until = -_BURST_SECONDS
        self._viewers = 0
        self._last_viewed = 0.0
        self._has_viewer = asyncio.Event()
        # Completes at the next publication.
        self._next: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._has_ended = False
        # The type of the error that has ended `run`, or "".
        self._crash = ""

    def _new_view(self) -> CheckContext:
        clock = self._objects.clock
        return CheckContext(
            self._objects,
            self._sources,
            self._masters,
            ClusterIndex(self._hub.informers, clock),
            self._history.timeline,
            SocketCache(self._hub, clock),
            lambda: self.destination_problems,
        )

    @property
    def index(self) -> ClusterIndex:
        return self.cluster.index

    @property
    def now(self) -> float:
        return self._objects.clock.wall_ns() / NS_PER_SECOND

    async def states(self, *, is_thorough: bool = False) -> AsyncGenerator[Sequence[Problem], None]:
        """Yields the problems once all checks have run, and again after each publication.

        Raises: Unavailable when this master is no longer the leader. InternalError if the publisher crashes.
        """
        self._viewers += 1
        self._has_viewer.set()
        try:
            while self._diagnosis is None and not self._has_ended:
                await asyncio.shield(self._next)
            if (diagnosis := self._diagnosis) is not None:
                await diagnosis.catch_up(is_thorough=is_thorough)
                await self.index.refresh()
                while self._diagnosis is diagnosis:
                    # Taken before the yield, so that a publication during the yield is not missed.
                    awaited = self._next
                    yield diagnosis.problems
                    await asyncio.shield(awaited)
        finally:
            self._viewers -= 1
            self._last_viewed = asyncio.get_running_loop().time()
        if self._crash:
            raise InternalError(f"the overview has crashed with {self._crash}: see the leading master's log")
        raise Unavailable("this master leads no more; retry", retry_after_ms=100)

    async def problems(self) -> Sequence[Problem]:
        """Returns the current problems, with the errors of `states`."""
        async with contextlib.aclosing(self.states()) as states:
            return await anext(states)

    async def run(self) -> None:
        """Publishes whenever there are viewers, until it is cancelled."""
        self._has_ended = False
        self._crash = ""
        try:
            while True:
                await self._has_viewer.wait()
                await self._serve_viewers()
                # A viewer may have come while the tasks were ending.
                if not self._viewers:
                    self._has_viewer.clear()
        except Exception as error:
            self._crash = type(error).__name__
            raise
        finally:
            self._has_ended = True
            self._publish()

    async def _serve_viewers(self) -> None:
        await import_in_thread("orchestra.features.diagnosis.control.diagnosis")
        from orchestra.features.diagnosis.control.diagnosis import Diagnosis

        async with Supervisor("overview", rng=self._objects.rng) as tasks:
            with contextlib.ExitStack() as stack:
                stack.callback(self._drop_state)
                async with self.cluster.guard.within("the addresses of Gateways", _HANGING_SECONDS):
                    await self._follow_gateways(tasks)
                await self.index.follow(stack)
                # The first pass is long, and is not charged to the CPU budget.
                await self.index.refresh()
                diagnosis = self._diagnosis = Diagnosis(self.cluster, self.index.changed.set)
                stack.callback(diagnosis.stop)
                diagnosis.start(tasks, is_watched=lambda: self._viewers > 0)
                tasks.start("traffic", self._poll_route_rates)
                await self._publish_changes(diagnosis)

    async def _follow_gateways(self, tasks: Supervisor) -> None:
        """Lets the index look up the URLs of Gateways and HTTPRoutes, and tells it when they change."""
        await import_in_thread("orchestra.features.diagnosis.control.gateway_routes")
        from orchestra.features.diagnosis.control.gateway_routes import GatewayRoutes

        routes = GatewayRoutes(self._objects, self.index.invalidate_addresses)
        self.index.gateway_urls = routes.urls
        tasks.start("gateways", routes.run)
        await routes.synced.wait()

    def _drop_state(self) -> None:
        self._diagnosis = None
        self.route_rates = None
        self.index.clear()
        self.cluster = self._new_view()

    def _publish(self) -> None:
        self._next.set_result(None)
        self._next = asyncio.get_running_loop().create_future()

    async def _publish_changes(self, diagnosis: "Diagnosis") -> None:
        """Publishes the state after each change. Returns when there has been no viewer for a while."""
        loop = asyncio.get_running_loop()
        guard = self.cluster.guard.guard
        usage_due_at = loop.time()
        published: tuple[object, ...] = ()
        while self._viewers or loop.time() < self._last_viewed + _LINGER_SECONDS:
            self.index.changed.clear()
            began = time.thread_time()
            await self.index.refresh()
            self.spent_seconds += time.thread_time() - began
            with guard("the list of masters"):
                self.masters = _masters_of(self._masters)
            if loop.time() >= usage_due_at:
                usage_due_at = loop.time() + _USAGE_SECONDS
                self.usage_version += 1
                with guard("the nodes' usage"):
                    self.total_load = self._total_load()
            state = self.index.version, diagnosis.problems, self.masters, self.usage_version, self.route_rates
            if state != published:
                published = state
                self._publish()
                await self._throttle()
            await wait_until_set(self.index.changed, _TICK_SECONDS)

    async def _throttle(self) -> None:
        """Waits between two publications: briefly, or longer if the overview has used too much CPU time."""
        await asyncio.sleep(_PAUSE_SECONDS_MIN)
        now = asyncio.get_running_loop().time()
        until = max(self._throttled_until, now - _BURST_SECONDS) + self.spent_seconds * _WAIT_FACTOR
        self._throttled_until = min(until, now + _EXTRA_PAUSE_SECONDS_MAX)
        self.spent_seconds = 0.0
        await asyncio.sleep(self._throttled_until - now)

    async def _poll_route_rates(self) -> None:
        while True:
            async with self.cluster.guard.within("the routes' traffic", _HANGING_SECONDS):
                rates = None
                # A node's report is empty while the node has no routes.
                if any(self._hub.routes.reports.values()):
                    await import_in_thread("orchestra.features.diagnosis.control.route_monitoring")
                    from orchestra.features.diagnosis.control.route_monitoring import current_rates

                    rates, _ = await current_rates(self._hub)
                self.route_rates = rates or None
            await asyncio.sleep(_USAGE_SECONDS)

    def load_of(self, node: str) -> pb.Load:
        """Returns what a node's last heartbeat says that it uses."""
        load = pb.Load()
        if (usage := self._hub.usage(node)) is not None:
            load.used.CopyFrom(pb.Amounts(cores=usage.cpu_millis / 1000, memory_bytes=usage.memory_bytes))
            if usage.HasField("disk_used_bytes"):
                load.disk.used_bytes = usage.disk_used_bytes
                load.disk.available_bytes = usage.disk_free_bytes
        return load

    def _total_load(self) -> pb.Load:
        total = pb.Load(used=pb.Amounts(), allocatable=pb.Amounts())
        for node in self._hub.informers.of(kinds.NODE).list():
            if (usage := self._hub.usage(node.metadata.name)) is not None:
                total.used.cores += usage.cpu_millis / 1000
                total.used.memory_bytes += usage.memory_bytes
            if is_ready(node):
                allocatable = allocatable_of(node)
                total.allocatable.cores += allocatable.cores
                total.allocatable.memory_bytes += allocatable.memory_bytes
                total.allocatable.pods += allocatable.pods
        return total


def _masters_of(masters: MastersInfo) -> list[pb.Master]:
    """There are no members with an external etcd."""
    return [
        pb.Master(
            name=each.name or each.id, address=each.api_address, leads=each.leader, state=_state_of(each)
        )
        for each in sorted(masters.members(), key=lambda member: member.name)
    ] or [pb.Master(name=masters.own_name, leads=True, state=pb.WELL)]


def _state_of(member: api.ClusterMember) -> pb.State.ValueType:
    has_fault = bool(member.problem) and member.reason != SLOW_DISK
    if has_fault or not member.started or (member.HasField("active") and not member.active):
        return pb.BAD
    return pb.BUSY if member.learner else pb.WELL
