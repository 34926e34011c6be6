"""Maintains the data of the overview.

Each viewer has a streaming call, which waits for a change with `OverviewPublisher.states`, and then reads the
publisher's attributes. So all viewers share one copy of the data.

The publisher works only while there are viewers. It publishes:

- the ClusterIndex;
- the state of the masters, and the nodes' resource usage;
- the doctor's findings for masters, Nodes and PersistentVolumes;
- the problems of Ingresses, Gateways, Gateway API routes and Services;
- the rates of the requests that the proxies serve.

Each check is isolated. One that raises or hangs keeps its last results, and is listed in `failed_checks`.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import wait_until_set
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import InternalError, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.cards import allocatable_of
from orchestra.features.diagnosis.control.cluster_index import ClusterIndex
from orchestra.features.diagnosis.control.polls import PolledState
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.features.diagnosis.model.checks import Checks
from orchestra.features.diagnosis.model.cluster import DiskUsage, disk_findings, node_findings
from orchestra.features.diagnosis.model.failed_checks import failed_check_findings
from orchestra.features.diagnosis.model.volumes import lost_volume_findings, volume_findings
from orchestra.objects import kinds
from orchestra.objects.findings.finding import Finding
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core, storage
from orchestra.pb import insight_v1_pb2 as pb

if TYPE_CHECKING:
    from orchestra.features.diagnosis.control.route_checks.monitor import RouteCheckMonitor, RouteProblem

# How often the nodes' resource usage is published.
_USAGE_SECONDS: Final = 5.0
# How often the sign-in provider is contacted.
_SIGN_IN_SECONDS: Final = 30.0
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
# The index is kept for this long after the last viewer has left, so that reloading the page is cheap.
_LINGER_SECONDS: Final = 60.0
# With more Nodes and PersistentVolumes than this, their findings are computed in a thread.
_FEW_NODES_AND_VOLUMES: Final = 200
# A poll that takes longer counts as hanging, and a new viewer waits no longer for the checks of routes.
# It is below a client's default deadline.
_CHECK_SECONDS: Final = 8.0
_NODE_AND_VOLUME_KINDS: Final = kinds.NODE, kinds.PERSISTENT_VOLUME


@dataclass(frozen=True, slots=True)
class NodeAndVolumeFindings:
    """The findings for nodes and volumes, and the total allocatable resources of the ready nodes."""

    of_nodes: Sequence[Finding] = ()
    of_volumes: Sequence[Finding] = ()
    allocatable: pb.Amounts | None = None
    failures: Mapping[str, str] = field(default_factory=dict)


def _find_node_and_volume_faults(
    checks: Checks, nodes: Sequence[core.Node], absent: set[str], volumes: Sequence[storage.PersistentVolume]
) -> NodeAndVolumeFindings:
    of_nodes: list[Finding] = []
    of_volumes: list[Finding] = []
    total = pb.Amounts()
    with checks.guard("the nodes"):
        of_nodes += node_findings(sorted(nodes, key=lambda node: node.metadata.name), absent)
    with checks.guard("the volumes"):
        of_volumes += lost_volume_findings(volumes, {node.metadata.name for node in nodes})
        of_volumes += volume_findings(volumes)
    with checks.guard("the nodes' capacity"):
        for each in map(allocatable_of, filter(is_ready, nodes)):
            total.cores += each.cores
            total.memory_bytes += each.memory_bytes
            total.pods += each.pods
    return NodeAndVolumeFindings(of_nodes, of_volumes, total, dict(checks.failures))


class OverviewPublisher:
    """Publishes for one term of leadership. Start `run` under a supervisor."""

    def __init__(self, sources: InsightSources, masters: MastersInfo, objects: ObjectStore) -> None:
        self._objects = objects
        self._clock = objects.clock
        self._sources = sources
        self._hub = sources.hub
        self._route_monitor: RouteCheckMonitor | None = None
        self.polled = PolledState(sources, masters)
        self.checks = Checks()
        # Separate from `checks`, because they may run in a thread.
        self._node_and_volume_checks = Checks()
        self.index = ClusterIndex(self._hub.informers, self._clock)
        self.node_and_volume_findings = NodeAndVolumeFindings()
        self.disk_findings: Sequence[Finding] = ()
        # The destinations of notifications that keep failing. The notifier sets it.
        self.destination_findings: Sequence[Finding] = ()
        # The wall time of the last publication, in seconds.
        self.now = 0.0
        # The total usage of all nodes, refreshed every _USAGE_SECONDS, and a counter of those refreshes.
        self.used = pb.Amounts()
        self.usage_version = 0
        # Caches the overview's summary (counts by health, and the worst problems) until the next publication.
        # Streams with the same request and permissions share an entry.
        self.summaries: dict[object, pb.Summary] = {}
        # The CPU time that the publisher and the streams have used since the last call of `_throttle`.
        self.spent_seconds = 0.0
        # The event loop time until which `_throttle` waits. It is in the past if no wait is needed.
        self._throttled_until = -_BURST_SECONDS
        self._viewers = 0
        self._has_viewer = asyncio.Event()
        # Completes at the next publication. Its result is False if the publisher has stopped.
        self._next: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        # Whether the current index has been filled and published at least once.
        self._is_current = False
        self._has_ended = False
        # The type of the error that has ended `run`, or "".
        self._crash = ""
        # The index's `nodes_and_volumes_version` and the absent nodes behind `node_and_volume_findings`.
        self._findings_version: tuple[int, set[str]] | None = None

    async def states(self) -> AsyncGenerator[None, None]:
        """Yields once the attributes are filled, and after each publication.

        Raises: Unavailable when this master is no longer the leader. InternalError if the publisher crashes.
        """
        self._viewers += 1
        self._has_viewer.set()
        try:
            # Check the routes again now, so that the first state reflects what the caller has just written.
            with self.checks.guard("the latest routes"):
                monitor = await self._ensure_route_monitor()
                await monitor.catch_up(_CHECK_SECONDS)
            # The index sets this event at each change. Setting it here forces a publication.
            self.index.changed.set()
            awaited = self._next
            while not self._has_ended and await asyncio.shield(awaited):
                # Taken before the yield, so that a publication during the yield is not missed.
                awaited = self._next
                if self._is_current:
                    yield
        finally:
            self._viewers -= 1
        if self._crash:
            raise InternalError(f"the overview has crashed with {self._crash}: see the leading master's log")
        raise Unavailable("this master leads no more; retry", retry_after_ms=100)

    async def run(self) -> None:
        """Maintains the index whenever there are viewers, until it is cancelled."""
        self._has_ended = False
        self._crash = ""
        try:
            while True:
                await self._has_viewer.wait()
                async with Supervisor("overview", rng=self._objects.rng) as tasks:
                    with contextlib.ExitStack() as stack:
                        async with self.checks.within("the addresses of Gateways", _CHECK_SECONDS):
                            await self._follow_gateways(tasks)
                        await self.index.follow(stack)
                        tasks.start("findings", self._update_findings_in_background)
                        tasks.start("sites", self._check_routes)
                        await self._start_polls(tasks)
                        await self._publish_changes()
                # A viewer may have come while the tasks were ending.
                if not self._viewers:
                    self._has_viewer.clear()
                self._drop_state()
        except Exception as error:
            self._crash = type(error).__name__
            raise
        finally:
            self._has_ended = True
            self._drop_state()
            self._publish(is_running=False)

    async def _follow_gateways(self, tasks: Supervisor) -> None:
        """Lets the index look up the URLs of Gateways and HTTPRoutes, and tells it when they change."""
        await import_in_thread("orchestra.features.diagnosis.control.gateway_routes")
        from orchestra.features.diagnosis.control.gateway_routes import GatewayRoutes

        routes = GatewayRoutes(self._objects, self.index.invalidate_addresses)
        self.index.gateway_urls = routes.urls
        tasks.start("gateways", routes.run)
        await routes.synced.wait()

    async def _check_routes(self) -> None:
        await (await self._ensure_route_monitor()).run(is_watched=lambda: self._viewers > 0)

    async def _ensure_route_monitor(self) -> "RouteCheckMonitor":
        """Returns the monitor that checks routes and Services for problems, and creates it at first use."""
        await import_in_thread("orchestra.features.diagnosis.control.route_checks.monitor")
        from orchestra.features.diagnosis.control.route_checks.monitor import RouteCheckMonitor

        if self._route_monitor is None:
            self._route_monitor = RouteCheckMonitor(self._sources, self._clock)
        return self._route_monitor

    @property
    def route_problems(self) -> "Mapping[str, Sequence[RouteProblem]]":
        """The route problems by namespace. The key "" has those of all namespaces together."""
        return {} if self._route_monitor is None else self._route_monitor.problems

    @property
    def failed_checks(self) -> Sequence[Finding]:
        """A finding for each check whose last run has raised an error or has hung."""
        failures = self.checks.failures | self.index.checks.failures
        failures |= self.node_and_volume_findings.failures
        if self._route_monitor is not None:
            failures |= self._route_monitor.checks.failures
        return failed_check_findings(failures)

    def _drop_state(self) -> None:
        """Drops the index and the route monitor, to free their memory."""
        self._route_monitor = None
        self.polled.drop_large_results()
        self.checks.failures.clear()
        self.index.clear()
        self.index = ClusterIndex(self._hub.informers, self._clock)
        self._is_current = False
        self._findings_version = None

    def _publish(self, *, is_running: bool = True) -> None:
        self._next.set_result(is_running)
        self._next = asyncio.get_running_loop().create_future()

    async def _publish_changes(self) -> None:
        """Publishes the state after each change. Returns when there has been no viewer for a while."""
        loop = asyncio.get_running_loop()
        wanted_at = loop.time()
        usage_refreshed_at = -_USAGE_SECONDS
        published: tuple[object, ...] = ()
        while self._viewers or loop.time() < wanted_at + _LINGER_SECONDS:
            wanted_at = loop.time() if self._viewers else wanted_at
            began = time.thread_time()
            if self._route_monitor is not None:
                self.index.set_unreachable(self._route_monitor.unreachable)
            has_changed = await self.index.refresh()
            # The first pass is long, and is not charged to the CPU budget.
            if self._is_current:
                self.spent_seconds += time.thread_time() - began
            if not (self._is_current and self._has_many_nodes_and_volumes):
                await self._update_findings()
            is_usage_due = loop.time() >= usage_refreshed_at + _USAGE_SECONDS
            if is_usage_due:
                usage_refreshed_at = loop.time()
                self.usage_version += 1
                with self.checks.guard("the nodes' usage"):
                    self.used = self._used_by_all()
                with self.checks.guard("the nodes' disks"):
                    self.disk_findings = self._filling_disks()
            if has_changed or is_usage_due or published != self._state_besides_index:
                self._is_current = True
                self.summaries = {}
                published = self._state_besides_index
                self.now = self._clock.wall_ns() / NS_PER_SECOND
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

    @property
    def _state_besides_index(self) -> tuple[object, ...]:
        return (
            self.node_and_volume_findings,
            self.polled.values(),
            self.route_problems,
            self.failed_checks,
        )

    @property
    def _has_many_nodes_and_volumes(self) -> bool:
        return (
            sum(len(self._hub.informers.of(kind)) for kind in _NODE_AND_VOLUME_KINDS) > _FEW_NODES_AND_VOLUMES
        )

    async def _update_findings(self) -> None:
        """Recomputes the findings for nodes and volumes, if any of them has changed."""
        nodes = self._hub.informers.of(kinds.NODE).list()
        absent = {each.metadata.name for each in nodes if self._hub.session(each.metadata.name) is None}
        version = self.index.nodes_and_volumes_version, absent
        if self._findings_version != version:
            volumes = self._hub.informers.of(kinds.PERSISTENT_VOLUME).list()
            self.node_and_volume_findings = await compute_in_thread_if(
                self._has_many_nodes_and_volumes,
                lambda: _find_node_and_volume_faults(self._node_and_volume_checks, nodes, absent, volumes),
                queue_name="insight",
            )
            self._findings_version = version

    async def _update_findings_in_background(self) -> None:
        """Recomputes a large cluster's findings in the background, so that publishing need not wait."""
        loop = asyncio.get_running_loop()
        while True:
            began = loop.time()
            if self._is_current and self._has_many_nodes_and_volumes:
                await self._update_findings()
            await asyncio.sleep(max(_TICK_SECONDS, (loop.time() - began) * _WAIT_FACTOR))

    async def _start_polls(self, tasks: Supervisor) -> None:
        """Polls what no informer reports. Returns when each poll that finds problems has run once."""
        polls = (
            ("masters", "the masters", self.polled.poll_masters, _TICK_SECONDS),
            ("faults", "injected faults", self.polled.poll_faults, _TICK_SECONDS),
            ("actors", "the masters' actors", self.polled.poll_actors, _TICK_SECONDS),
            ("backups", "the backups", self.polled.poll_backups, _TICK_SECONDS),
            ("data", "the workloads' data", self.polled.poll_data, _TICK_SECONDS),
            ("mesh", "the mesh", self.polled.poll_mesh, _USAGE_SECONDS),
            ("exposure", "the exposure", self.polled.poll_exposure, _USAGE_SECONDS),
            ("sign-in", "the sign-in provider", self.polled.poll_sign_in, _SIGN_IN_SECONDS),
        )
        rates = "the routes' traffic", self.polled.poll_route_rates, _USAGE_SECONDS
        tasks.start("traffic", partial(self._repeat, *rates, asyncio.Event()))
        first_runs = [asyncio.Event() for _ in polls]
        for (actor, name, poll, pause_seconds), has_run in zip(polls, first_runs, strict=True):
            tasks.start(actor, partial(self._repeat, name, poll, pause_seconds, has_run))
        for has_run in first_runs:
            await has_run.wait()

    async def _repeat(
        self, name: str, poll: Callable[[], Awaitable[None]], pause_seconds: float, has_run: asyncio.Event
    ) -> None:
        while True:
            before = self._state_besides_index
            async with self.checks.within(name, _CHECK_SECONDS):
                await poll()
            has_run.set()
            if before != self._state_besides_index:
                self.index.changed.set()
            await asyncio.sleep(pause_seconds)

    def used_on(self, node: str) -> pb.Amounts | None:
        """Returns a node's usage from its last heartbeat, or None if it sends none."""
        usage = self._hub.usage(node)
        return usage and pb.Amounts(cores=usage.cpu_millis / 1000, memory_bytes=usage.memory_bytes)

    def disk_of(self, node: str) -> pb.Disk | None:
        """Returns the space of a node's disk from its last heartbeat, or None if that does not have it."""
        usage = self._hub.usage(node)
        if usage is None or not usage.HasField("disk_used_bytes"):
            return None
        return pb.Disk(used_bytes=usage.disk_used_bytes, available_bytes=usage.disk_free_bytes)

    def measured_disks(self, node: str) -> Iterator[DiskUsage]:
        """Yields the disks of a connected node's data directory and of its StorageClasses' folders."""
        if self._hub.session(node) is None:
            return
        usage = self._hub.usage(node)
        if usage is not None and usage.HasField("disk_used_bytes"):
            yield DiskUsage(node, "", usage.disk_used_bytes, usage.disk_free_bytes)
        for folder, (size, free) in self._hub.resources.folder_sizes(node).items():
            yield DiskUsage(node, folder or "/", size - free, free)

    def _filling_disks(self) -> list[Finding]:
        nodes = self._hub.informers.of(kinds.NODE).names()
        return list(disk_findings(disk for node in nodes for disk in self.measured_disks(node)))

    def _used_by_all(self) -> pb.Amounts:
        usages = list(filter(None, map(self._hub.usage, self._hub.informers.of(kinds.NODE).names())))
        cores = sum(each.cpu_millis for each in usages) / 1000
        memory = sum(each.memory_bytes for each in usages)
        return pb.Amounts(cores=cores, memory_bytes=memory)
