"""Periodically checks all Ingresses, Gateways, Gateway API routes and Services for faults.

The monitor runs while a user watches the overview. A sweep is one pass over all these objects. It reads only
the leader's informers, and asks the agents on which ports their pods listen. To limit its load, it yields to
the event loop between objects, and is followed by a pause of twenty times its CPU time.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.features.diagnosis.control.route_checks.entry_points import EntryPoint, EntryPointChecks
from orchestra.features.diagnosis.control.route_checks.observations import Cause, Observation, unchecked
from orchestra.features.diagnosis.control.route_checks.services import ServiceChecks, wait_for_caches
from orchestra.features.diagnosis.control.route_checks.sockets import PodId, SocketCache
from orchestra.features.diagnosis.control.sources import InsightSources
from orchestra.features.diagnosis.model.checks import Checks
from orchestra.informers import Key
from orchestra.objects import kinds
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# The minimum time between two periodic sweeps.
_INTERVAL_SECONDS: Final = 1.0
# After a sweep the monitor pauses for this many times the sweep's CPU time, up to a limit.
_PAUSE_FACTOR: Final = 20
_PAUSE_SECONDS_MAX: Final = 60.0
# An agent is asked again for a pod's listening sockets after this time.
_SOCKETS_MAX_AGE_SECONDS: Final = 5.0
# How long a sweep waits for the agents. A later answer is used by the next sweep.
_AGENT_WAIT_SECONDS: Final = 1.0
# If the last sweep took this long, a user who opens the overview does not wait for another sweep.
_LONG_SWEEP_SECONDS: Final = 2.0
# A sweep that takes longer counts as hanging.
_SWEEP_SECONDS_MAX: Final = 300.0
_SWEEP: Final = "routes and Services"
# How many problems are kept for each namespace.
_PROBLEMS_MAX: Final = 1000


class RouteProblem(NamedTuple):
    """The worst observation about an Ingress, a Gateway, a route or a Service."""

    subject: ObjectName
    observation: Observation
    # The applications whose requests fail because of it.
    applications: frozenset[ObjectName] = frozenset()

    @property
    def id(self) -> str:
        aspect = "/certificate" if self.observation.cause is Cause.CERTIFICATE else ""
        return f"{self.subject.kind.lower()}/{self.subject.name}{aspect}"

    @property
    def is_quiet(self) -> bool:
        return self.observation.cause in (Cause.UNREADY_PODS, Cause.SCALED_TO_ZERO)


class RouteCheckMonitor:
    """Runs the sweeps, and holds the problems that the last one has found."""

    def __init__(self, sources: InsightSources, clock: Clock) -> None:
        self.checks = Checks()
        # The failures of these are reported as problems of the checked objects.
        self._object_checks = Checks()
        self._sources = sources
        self._clock = clock
        self._sockets = SocketCache(sources.hub, clock)
        # The problems of each namespace, the BAD ones first. The key "" has the problems of all namespaces.
        self.problems: Mapping[str, Sequence[RouteProblem]] = {}
        # The applications of all problems.
        self.unreachable: frozenset[ObjectName] = frozenset()
        self._sweeping = asyncio.Lock()
        # When the last sweep began, and when the pause after it ends, by the event loop's clock.
        self._began = -float("inf")
        self._paused_until = -float("inf")
        # How long the last sweep took.
        self._sweep_seconds = 0.0

    async def run(self, is_watched: Callable[[], bool]) -> None:
        """Sweeps until it is cancelled. Between viewers, it leaves short sweeps to `catch_up`."""
        while True:
            await asyncio.sleep(_INTERVAL_SECONDS)
            if is_watched() or self._sweep_seconds >= _LONG_SWEEP_SECONDS:
                await self._refresh(_SOCKETS_MAX_AGE_SECONDS)

    async def catch_up(self, wait_seconds: float) -> None:
        """Updates the problems when a user opens the overview, unless a sweep is known to take long."""
        if self._sweep_seconds >= _LONG_SWEEP_SECONDS:
            return
        try:
            async with asyncio.timeout(wait_seconds):
                await self._refresh(_INTERVAL_SECONDS)
        except TimeoutError:
            # `run` takes over, and clears the failure when a sweep ends.
            self._sweep_seconds = wait_seconds
            self.checks.failures[_SWEEP] = f"has not finished within {wait_seconds:g} s"

    async def _refresh(self, sockets_max_age_seconds: float) -> None:
        """Runs a sweep, unless the monitor is pausing. Callers that wait for the lock share one sweep."""
        loop = asyncio.get_running_loop()
        requested_at = loop.time()
        async with self._sweeping:
            if self._began > requested_at or loop.time() < self._paused_until:
                return
            began = loop.time()
            cpu_time_before = time.thread_time()
            async with self.checks.within(_SWEEP, _SWEEP_SECONDS_MAX):
                await self._publish(await self._sweep(sockets_max_age_seconds))
            self._began = began
            self._sweep_seconds = loop.time() - began
            # The CPU time includes that of other tasks during the sweep, so a busy leader pauses longer.
            self._paused_until = loop.time() + min(
                (time.thread_time() - cpu_time_before) * _PAUSE_FACTOR, _PAUSE_SECONDS_MAX
            )

    async def _sweep(self, sockets_max_age_seconds: float) -> dict[str, list[RouteProblem]]:
        """Returns the problems of each namespace that has any."""
        informers = self._sources.hub.informers
        await wait_for_caches(informers)
        now_ns = self._clock.wall_ns()
        services = ServiceChecks(self._sources, self._sockets, now_ns)
        with self.checks.guard("the pods' listening ports"):
            sampled_pods: set[PodId] = set()
            async for service in informers.of(kinds.SERVICE).iterate():
                sampled_pods.update(await services.pods_to_probe(service))
            # Drop the cached sockets of all other pods, and ask the agents about the sampled ones.
            await self._sockets.keep_only(sampled_pods)
            await self._sockets.refresh(sampled_pods, sockets_max_age_seconds, _AGENT_WAIT_SECONDS)

        found: defaultdict[str, list[RouteProblem]] = defaultdict(list)

        async def add(name: ObjectName, check: Awaitable[RouteProblem | None]) -> None:
            problem = None
            with self._object_checks.guard(name.kind):
                problem = await check
            if failure := self._object_checks.failures.pop(name.kind, ""):
                problem = RouteProblem(name, unchecked(failure))
            if problem is not None:
                found[name.namespace].append(problem)

        # The Services whose fault is already reported as the problem of an Ingress or a route.
        reported_services: set[Key] = set()
        async for entry in EntryPointChecks(self._sources, now_ns, self._object_checks).check_all():
            await add(entry.name, _worst_problem(entry, services, reported_services))
        async for service in informers.of(kinds.SERVICE).iterate():
            name = ObjectName.of(service)
            if (name.namespace, name.name) not in reported_services:
                await add(name, _own_problem(service, services))
        return found

    async def _publish(self, found: Mapping[str, list[RouteProblem]]) -> None:
        """Replaces `problems` only if they have changed, so that the caller can compare them by identity."""
        has_changed = found.keys() != self.problems.keys() - {""}
        problems: dict[str, list[RouteProblem]] = {}
        bad: list[RouteProblem] = []
        warnings: list[RouteProblem] = []
        for namespace in sorted(found):
            # A user may be waiting for this sweep, so it is charged to the time budget of API responses.
            await yield_if_due(for_response=True)
            ordered = sorted(found[namespace], key=lambda it: (it.observation.state != pb.BAD, it.subject))
            kept = problems[namespace] = ordered[:_PROBLEMS_MAX]
            has_changed = has_changed or kept != self.problems[namespace]
            for each in kept:
                if each.observation.state == pb.BAD:
                    bad.append(each)
                else:
                    warnings.append(each)
        if has_changed:
            self.problems = {**problems, "": bad + warnings}
            self.unreachable = frozenset(name for each in bad for name in each.applications)


async def _own_problem(service: core.Service, services: ServiceChecks) -> RouteProblem | None:
    """Returns a Service's own fault. The overview already shows unready pods under their workload."""
    name = ObjectName.of(service)
    for each in await services.check_service(service):
        if each.is_problem and each.cause in (Cause.SELECTOR, Cause.TARGET_PORT, Cause.PUBLISHED_PORT):
            return RouteProblem(name, each, await services.cut_off_by((name.namespace, name.name), each))
    return None


async def _worst_problem(
    entry: EntryPoint, services: ServiceChecks, reported_services: set[Key]
) -> RouteProblem | None:
    """Returns the worst problem of an Ingress, a Gateway or a route, including those of its backends.

    If that problem is the fault of a Service, the Service is added to `reported_services`.
    """
    worst = next((each for each in entry.observations if each.is_problem), None)
    culprit = None
    # Another ingress controller may accept backends that name no real Service or port.
    if not entry.is_ours:
        return None if worst is None else RouteProblem(entry.name, worst)
    for rule in entry.rules:
        for backend in rule.backends:
            # With `is_proxied`, a NetworkPolicy that blocks the proxy's requests also counts as a problem.
            found = await services.check_backend(backend, is_proxied=True)
            if found.is_problem and (worst is None or found.rank < worst.rank):
                start = f"{rule} {rule.relation_to(backend)} the Service {backend.service}"
                if backend.namespace != entry.name.namespace:
                    start += f" in {backend.namespace}"
                worst = replace(found, text=f"{start}. {found.text}")
                culprit = backend.namespace, backend.service
    if worst is None:
        return None
    # A Service of another namespace is reported separately too, because its owners may not see this route.
    if culprit is not None and culprit[0] == entry.name.namespace:
        reported_services.add(culprit)
        return RouteProblem(entry.name, worst, await services.cut_off_by(culprit, worst))
    return RouteProblem(entry.name, worst)
