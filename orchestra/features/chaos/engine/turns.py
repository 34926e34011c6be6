"""Evaluates what a rehearsal sees while one node is away, and derives each application's verdict.

Units: seconds since the node went away.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.features.chaos.engine.applications import Application, Inventory
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.features.chaos.engine.weaknesses import Weakness, can_fail_over
from orchestra.objects.pods.fencing import needs_lease
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.probe_traffic import Outage
from orchestra.objects.temporary_replicas import is_silent_original

# A node returns once nothing has changed for this long.
STABLE_SECONDS: Final = 3.0


class Settings(NamedTuple):
    # "" means all namespaces.
    namespace: str = ""
    # Empty for all nodes.
    nodes: Sequence[str] = ()
    # The longest outage with which an application passes.
    max_gap: float = 2.0
    # The longest time for which a node stays away.
    away_max: float = 60.0
    recovery_max: float = 180.0


class Downtime(NamedTuple):
    """What one application has suffered in one turn."""

    outages: tuple[Outage, ...]
    # The probed address, or "ready pods" and the reason.
    measured_by: str
    requests: int = 0
    failed_requests: int = 0
    # Its replicas were spread at first, and only earlier turns had gathered them on this node.
    is_excused: bool = False

    @property
    def longest(self) -> float:
        return max((end - start for start, end in self.outages), default=0.0)


@dataclass(frozen=True, slots=True)
class Turn:
    """The result of taking one node away."""

    node: str
    # Why the node was not taken away, or "".
    skipped: str = ""
    spares_master: bool = False
    # When the node began to return, and when the measurement ended.
    returned: float = 0.0
    finished: float = 0.0
    # By application. One that could not be measured is missing.
    downtimes: Mapping[str, Downtime] = field(default_factory=dict)
    # The result of `health.unrecovered` when the time for the recovery was over.
    unrecovered: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()

    def lasted_until_return(self, downtime: Downtime) -> bool:
        return any(start < self.returned <= end for start, end in downtime.outages)


@dataclass(frozen=True, slots=True)
class Verdict:
    application: str
    passed: bool
    # Phrases such as "unavailable for 4.2 s without node n1".
    findings: tuple[str, ...]
    weaknesses: tuple[Weakness, ...]
    # The other applications that were unavailable in a turn that this one has failed.
    down_together: tuple[str, ...] = ()
    # False if it was not measured without one of its own nodes.
    is_complete: bool = True


@dataclass(frozen=True, slots=True)
class RehearsalResult:
    settings: Settings
    turns: Sequence[Turn]
    verdicts: Sequence[Verdict]

    @property
    def passed(self) -> bool:
        has_run = any(not turn.skipped for turn in self.turns)
        has_recovered = not any(turn.unrecovered for turn in self.turns)
        return has_run and has_recovered and all(verdict.passed for verdict in self.verdicts)


class PodOutages:
    """Finds the times in which applications had no ready pod, from one poll after another."""

    def __init__(self) -> None:
        self._down_since: dict[str, float] = {}
        self._ended: dict[str, list[Outage]] = {}

    def add(self, time: float, down: set[str]) -> None:
        for key in self._down_since.keys() - down:
            self._ended.setdefault(key, []).append(Outage(self._down_since.pop(key), time))
        for key in down:
            self._down_since.setdefault(key, time)

    def of(self, key: str, time: float) -> tuple[Outage, ...]:
        ongoing = [Outage(self._down_since[key], time)] if key in self._down_since else []
        return (*self._ended.get(key, ()), *ongoing)


def without_ready_pods(before: ClusterState, now: ClusterState, away: str) -> set[str]:
    """Returns the applications that have lost all ready pods. Those on the node `away` do not count."""
    down = set()
    for key, was in before.running_applications.items():
        application = now.applications.get(key)
        if application is None:
            if was.template is None:
                down.add(key)
        elif all(pod.spec.nodeName == away for pod in application.ready_pods):
            down.add(key)
    return down


def may_recover_alone(application: Application, inventory: Inventory, away: str) -> bool:
    """Whether an unavailable application can be expected back within a minute or two, without its node."""
    has_no_room = any(map(unscheduled_message, application.pods))
    for pod in application.pods:
        if any(map(can_fail_over, inventory.volumes_of(pod))):
            return True
        if pod.spec.nodeName == away:
            # A pod that still counts as ready has not been dealt with yet.
            if is_ready(pod) or needs_lease(pod) or (is_silent_original(pod) and not has_no_room):
                return True
        elif not is_ready(pod) and not unscheduled_message(pod):
            return True
    return False


def shifted(outages: Iterable[Outage], seconds: float) -> tuple[Outage, ...]:
    """Converts a probe's outages to the time of a turn that began this long after the probe."""
    return tuple(Outage(max(0.0, start - seconds), end - seconds) for start, end in outages if end > seconds)


def verdicts_of(
    first: ClusterState, weaknesses: Sequence[Weakness], turns: Sequence[Turn], max_gap: float
) -> list[Verdict]:
    """Returns a verdict for each application of the state before the first turn, the failed ones first."""
    verdicts = [
        _verdict(application, tuple(each for each in weaknesses if each.application == key), turns, max_gap)
        for key, application in first.applications.items()
    ]
    return sorted(verdicts, key=lambda verdict: verdict.passed)


def _verdict(
    application: Application, weaknesses: tuple[Weakness, ...], turns: Sequence[Turn], max_gap: float
) -> Verdict:
    key = application.key
    if not application.ready_pods:
        return Verdict(
            key, False, ("not tested, because it had no ready pod: see `orchestra why`",), weaknesses
        )
    passed = True
    is_complete = True
    findings = []
    down_together: set[str] = set()
    for turn in turns:
        downtime = turn.downtimes.get(key)
        if downtime is None:
            if turn.node in application.nodes:
                is_complete = False
                findings.append(f"not tested without its node {turn.node}")
        elif downtime.outages:
            findings.append(_outage_text(turn, downtime))
            if not downtime.is_excused and (downtime.longest > max_gap or turn.lasted_until_return(downtime)):
                passed = False
                down_together |= {other for other, each in turn.downtimes.items() if each.outages}
        if key in turn.unrecovered:
            passed = False
            findings.append(f"not recovered after node {turn.node} returned: it {turn.unrecovered[key]}")
    return Verdict(
        key, passed, tuple(findings), weaknesses, tuple(sorted(down_together - {key})), is_complete
    )


def _outage_text(turn: Turn, downtime: Downtime) -> str:
    if turn.lasted_until_return(downtime):
        text = f"unavailable until node {turn.node} returned ({downtime.longest:.1f} s in all)"
    else:
        text = f"unavailable for {downtime.longest:.1f} s without node {turn.node}"
    if downtime.is_excused:
        text += ", only because the rehearsal had moved its pods there: run `orchestra rebalance`"
    return text
