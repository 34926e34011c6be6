"""Checks all sites of the cluster for the overview, while somebody looks at it.

The board runs the monitor. A sweep reads only the leader's caches and asks the agents for sockets. It yields
to the event loop after each object, and is followed by a rest of twenty times its processor time.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.control.insight.refs import Name
from orchestra.control.insight.route_checks.entry_points import Entry, EntryChecks
from orchestra.control.insight.route_checks.observations import Cause, Observation
from orchestra.control.insight.route_checks.services import ServiceChecks, wait_for_caches
from orchestra.control.insight.route_checks.sockets import PodId, SocketCache
from orchestra.control.insight.sources import Sources
from orchestra.objects import kinds
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.store.informer import Key

_APART_SECONDS: Final = 1.0
# After a sweep the monitor rests for this many times its processor time, up to a limit.
_REST: Final = 20
_REST_SECONDS_MAX: Final = 60.0
# An agent is asked about a pod's sockets again after this time.
_SOCKETS_SECONDS: Final = 5.0
# A sweep waits so long for the agents. An answer that comes later counts in the next one.
_AGENTS_SECONDS: Final = 1.0
_LONG_SWEEP_SECONDS: Final = 2.0
# The problems that are kept of one namespace.
_PROBLEMS_MAX: Final = 1000


class SiteProblem(NamedTuple):
    """The worst observation about an Ingress, a Gateway, a route or a Service."""

    subject: Name
    observation: Observation


class SiteMonitor:
    """Keeps the problems of the last sweep."""

    def __init__(self, sources: Sources, clock: Clock) -> None:
        self._sources = sources
        self._clock = clock
        self._sockets = SocketCache(sources.hub, clock)
        # The problems of each namespace, the BAD ones first. The entry "" has those of all namespaces.
        self.problems: Mapping[str, Sequence[SiteProblem]] = {}
        self._sweeping = asyncio.Lock()
        # When the last sweep began, and when its rest ends, by the loop's clock.
        self._began = -float("inf")
        self._rested_at = -float("inf")
        # How long the last sweep took.
        self._sweep_seconds = 0.0

    async def run(self) -> None:
        """Sweeps until it is cancelled."""
        while True:
            await asyncio.sleep(_APART_SECONDS)
            await self._refresh(_SOCKETS_SECONDS)

    async def catch_up(self) -> None:
        """Brings the problems up to date for a new overview, unless a sweep is known to take long."""
        if self._sweep_seconds < _LONG_SWEEP_SECONDS:
            await self._refresh(_APART_SECONDS)

    async def _refresh(self, sockets_seconds: float) -> None:
        """Sweeps, unless the monitor still rests. Callers that wait for their turn share the next sweep."""
        loop = asyncio.get_running_loop()
        asked = loop.time()
        async with self._sweeping:
            if self._began > asked or loop.time() < self._rested_at:
                return
            began = loop.time()
            used = time.thread_time()
            await self._keep(await self._sweep(sockets_seconds))
            self._began = began
            self._sweep_seconds = loop.time() - began
            # The time includes other tasks' steps between those of the sweep, so a busy master rests longer.
            self._rested_at = loop.time() + min((time.thread_time() - used) * _REST, _REST_SECONDS_MAX)

    async def _sweep(self, sockets_seconds: float) -> dict[str, list[SiteProblem]]:
        """Returns the problems of each namespace that has any."""
        informers = self._sources.hub.informers
        await wait_for_caches(informers)
        now_ns = self._clock.wall_ns()
        services = ServiceChecks(self._sources, self._sockets, now_ns)
        probed: set[PodId] = set()
        async for service in informers.of(kinds.SERVICE).iterate():
            probed.update(await services.pods_to_probe(service))
        await self._sockets.keep_only(probed)
        await self._sockets.refresh(probed, sockets_seconds, _AGENTS_SECONDS)

        found: defaultdict[str, list[SiteProblem]] = defaultdict(list)
        # The Services that the problem of an entry names already.
        named: set[Key] = set()
        async for entry in EntryChecks(self._sources, now_ns).each():
            if (worst := await _worst_of(entry, services, named)) is not None:
                found[entry.name.namespace].append(SiteProblem(entry.name, worst))
        async for service in informers.of(kinds.SERVICE).iterate():
            name = Name.of(service)
            if name[:2] not in named:
                # Pods that are not ready are a problem of their application, which the overview names too.
                own = (Cause.SELECTOR, Cause.TARGET_PORT)
                faults = [
                    it for it in await services.of_service(service) if it.is_problem and it.cause in own
                ]
                if faults:
                    found[name.namespace].append(SiteProblem(name, faults[0]))
        return found

    async def _keep(self, found: Mapping[str, list[SiteProblem]]) -> None:
        """Replaces `problems` only if they have changed, so that the board can compare them by identity."""
        has_changed = found.keys() != self.problems.keys() - {""}
        problems: dict[str, list[SiteProblem]] = {}
        bad: list[SiteProblem] = []
        warnings: list[SiteProblem] = []
        for namespace in sorted(found):
            await yield_if_due(for_response=True)
            ordered = sorted(found[namespace], key=lambda it: (it.observation.state != pb.BAD, it.subject))
            kept = problems[namespace] = ordered[:_PROBLEMS_MAX]
            has_changed = has_changed or kept != self.problems[namespace]
            for each in kept:
                (bad if each.observation.state == pb.BAD else warnings).append(each)
        if has_changed:
            self.problems = {**problems, "": bad + warnings}


async def _worst_of(entry: Entry, services: ServiceChecks, named: set[Key]) -> Observation | None:
    """Returns the worst problem of an entry and its backends. Adds a Service that it names to `named`."""
    worst = next((each for each in entry.observations if each.is_problem), None)
    culprit = None
    # Another controller may give a backend a meaning of its own, as AWS's does to the port "use-annotation".
    if not entry.is_ours:
        return worst
    for rule in entry.rules:
        for backend in rule.backends:
            found = await services.of_backend(backend, is_proxied=True)
            if found.is_problem and (worst is None or found.rank < worst.rank):
                worst = replace(found, text=f"{rule} leads to the Service {backend.service}. {found.text}")
                culprit = backend.namespace, backend.service
    # The owners of a Service in another namespace may not see this entry.
    if culprit is not None and culprit[0] == entry.name.namespace:
        named.add(culprit)
    return worst
