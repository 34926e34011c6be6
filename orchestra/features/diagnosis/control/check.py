"""Defines a check, and what it may look at."""

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestra.apiserver import ObjectStore
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.features.diagnosis.control.cluster_index import ClusterIndex
from orchestra.features.diagnosis.control.history.timeline import Timeline
from orchestra.features.diagnosis.control.route_checks.sockets import SocketCache
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.features.diagnosis.model.guard import CheckGuard
from orchestra.informers import Informers
from orchestra.objects.problems.problem import Problem, Right

if TYPE_CHECKING:
    from orchestra.objects.kinds import Kind


@dataclass(slots=True)
class CheckContext:
    """It lasts as long as the overview has viewers."""

    objects: ObjectStore
    sources: InsightSources
    masters: MastersInfo
    index: ClusterIndex
    timeline: Timeline
    sockets: SocketCache
    # The destinations of notifications that keep failing.
    destination_problems: Callable[[], Sequence[Problem]]
    # Isolates the overview's work other than the checks.
    guard: CheckGuard = field(default_factory=CheckGuard)
    # The Unix time of the last scheduled backup: 0 before the first, and None if none are scheduled.
    backup_time: int | None = None

    @property
    def hub(self) -> AgentHub:
        return self.sources.hub

    @property
    def informers(self) -> Informers:
        return self.sources.hub.informers

    @property
    def now(self) -> int:
        return self.objects.clock.wall_ns() // NS_PER_SECOND


CheckFunction = Callable[[CheckContext], AsyncIterator[Problem]]


@dataclass(frozen=True, slots=True)
class Check:
    # Completes "the check of ...".
    name: str
    run: CheckFunction
    needs: "Sequence[Kind | Right]"
    rest_seconds: float


def check(name: str, *needs: "Kind | Right", rest_seconds: float = 0) -> Callable[[CheckFunction], Check]:
    """Declares a check. It runs for each new viewer, and every second while one watches.

    needs: what a caller must be able to list to see its problems. A namespaced kind counts in the problem's
        namespace, or else in the whole cluster.
    rest_seconds: how long it is not repeated while it finds nothing, because it asks other machines.
    """
    return lambda run: Check(name, run, needs, rest_seconds)
