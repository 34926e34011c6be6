"""Periodically checks all Ingresses, Gateways, Gateway API routes and Services for faults.

The monitor runs while a user watches the overview. A sweep is one pass over all these objects. It reads only
the leader's informers, and asks the agents on which ports their pods listen. To limit its load, it yields to
the event loop between objects, and is followed by a pause of twenty times its CPU time.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.control.insight.refs import ObjectName
from orchestra.control.insight.route_checks.entry_points import EntryPoint, EntryPointChecks
from orchestra.control.insight.route_checks.observations import Cause, Observation
from orchestra.control.insight.route_checks.services import ServiceChecks, wait_for_caches
from orchestra.control.insight.route_checks.sockets import PodId, SocketCache
from orchestra.control.insight.sources import InsightSources
from orchestra.objects import kinds
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.informer import Key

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

    async def catch_up(self) -> None:
        """Updates the problems when a user opens the overview, unless a sweep is known to take long."""
        if self._sweep_seconds < _LONG_SWEEP_SECONDS:
            await self._refresh(_INTERVAL_SECONDS)

    async def _refresh(self, sockets_max_age_seconds: float) -> None:
        """Runs a sweep, unless the monitor is pausing. Callers that wait for the lock share one sweep."""
        loop = asyncio.get_running_loop()
        requested_at = loop.time()
        async with self._sweeping:
            if self._began > requested_at or loop.time() < self._paused_until:
                return
            began = loop.time()
            cpu_time_before = time.thread_time()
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
        sampled_pods: set[PodId] = set()
        async for service in informers.of(kinds.SERVICE).iterate():
            sampled_pods.update(await services.pods_to_probe(service))
        # Drop the cached sockets of all other pods, and ask the agents about the sampled ones.
        await self._sockets.keep_only(sampled_pods)
        await self._sockets.refresh(sampled_pods, sockets_max_age_seconds, _AGENT_WAIT_SECONDS)

        found: defaultdict[str, list[RouteProblem]] = defaultdict(list)
        # The Services whose fault is already reported as the problem of an Ingress or a route.
        reported_services: set[Key] = set()
        async for entry in EntryPointChecks(self._sources, now_ns).check_all():
            if (worst := await _worst_problem(entry, services, reported_services)) is not None:
                found[entry.name.namespace].append(worst)
        async for service in informers.of(kinds.SERVICE).iterate():
            name = ObjectName.of(service)
            if (name.namespace, name.name) not in reported_services:
                # Only the Service's own faults count: a selector that matches no pod, a targetPort that the
                # ready pods do not serve, and a published port that is taken. The overview already shows
                # unready pods under their workload.
                own_causes = (Cause.SELECTOR, Cause.TARGET_PORT, Cause.PUBLISHED_PORT)
                faults = [
                    it
                    for it in await services.check_service(service)
                    if it.is_problem and it.cause in own_causes
                ]
                if faults:
                    applications = await services.cut_off_by((name.namespace, name.name), faults[0])
                    found[name.namespace].append(RouteProblem(name, faults[0], applications))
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
