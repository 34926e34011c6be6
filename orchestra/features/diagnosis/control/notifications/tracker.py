"""Decides what one destination has to be told, and when.

There is no queue of messages. Each problem has one incident, which records what the destination knows of it,
and the next message is the difference. So an outage of any length needs bounded space.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

from orchestra.features.diagnosis.model.notifications import Mute
from orchestra.objects.problems.problem import ProblemKey, Severity
from orchestra.objects.workloads.applications import ObjectName

INCIDENTS_MAX: Final = 500
# Further room, for the cluster's own problems and those of namespaces that have only a few.
_RESERVED_INCIDENTS: Final = 100
_FEW_INCIDENTS: Final = 5
REMINDER_SECONDS: Final = 86400
# A past event that happens again within this time is not sent again.
_REPEAT_SECONDS: Final = 3600


class Report(NamedTuple):
    """A problem as a message shows it. It has no secrets."""

    severity: Severity
    # The object, or else the first words of the problem.
    name: str
    text: str
    subject: ObjectName | None = None
    # As in `Problem`.
    since: int = 0
    is_past: bool = False
    caused_by: str = ""
    # The other nodes that it concerns. It is not stored.
    nodes: tuple[str, ...] = ()
    # It is due at once, because it is past or its object will soon be deleted.
    is_urgent: bool = False


class Timing(NamedTuple):
    """A destination's delays in seconds, which all follow from how long a problem must last."""

    after: float

    @property
    def recovery(self) -> float:
        """How long a problem must be gone."""
        return min(max(self.after, 5), 60)

    @property
    def steady(self) -> float:
        """How long a container must run after repeated crashes. By default, until its back-off is reset."""
        return min(5 * self.after, 600)

    @property
    def grouping(self) -> float:
        """How long a message waits for further entries."""
        return min(self.after / 4, 20)

    @property
    def interval(self) -> float:
        """The pause between two surveys."""
        return min(max(self.after / 4, 1), 10)


@dataclass(slots=True)
class Incident:
    report: Report
    # Unix times. `ended` is 0 while the problem lasts, and `told_at` until the first message.
    began: int
    ended: int = 0
    told_at: int = 0
    # The worst severity that has lasted long enough, and the worst that the destination knows of.
    confirmed: Severity = Severity.NONE
    told: Severity = Severity.NONE
    # These count observed time only, and are not stored. So neither a clock jump nor a time without a
    # leader confirms or ends a problem.
    worse_seconds: float = 0
    absent_seconds: float = 0
    unchanged_seconds: float = 0


class Occasion(Enum):
    BEGAN = "began"
    ENDED = "ended"
    LASTS = "lasts"


class Entry(NamedTuple):
    key: ProblemKey
    report: Report
    began: int
    ended: int


class Batch(NamedTuple):
    """The content of one message, the worst entries first."""

    occasion: Occasion
    entries: Sequence[Entry]


class Tracker:
    def __init__(self, incidents: Iterable[tuple[ProblemKey, Incident]] = ()) -> None:
        self.incidents = dict(incidents)
        self._muted: set[ProblemKey] = set()

    def observe(
        self,
        reports: Mapping[ProblemKey, Report],
        may_last: Callable[[ProblemKey, Incident], bool],
        mutes: Sequence[Mute],
        timing: Timing,
        *,
        now: int,
        elapsed: float,
        muted: Iterable[ProblemKey] = (),
    ) -> None:
        """Takes in a survey, `elapsed` seconds after the previous one.

        may_last: whether a problem's absence from `reports` fails to prove that it has ended.
        muted: the problems that `mutes` cover in another way than by their keys.
        """
        keys = self.incidents.keys() | reports.keys()
        self._muted = {key for key in keys if any(mute.matches(*key) for mute in mutes)}.union(muted)
        for key, incident in list(self.incidents.items()):
            incident.unchanged_seconds += elapsed
            if key in reports:
                _record_presence(incident, reports[key], timing, elapsed)
                if reports[key].is_past and reports[key].since > incident.told_at + _REPEAT_SECONDS:
                    incident.told = Severity.NONE
                    incident.began = reports[key].since
            elif not incident.ended and may_last(key, incident):
                incident.absent_seconds = 0
            elif not incident.ended:
                incident.absent_seconds += elapsed
                if incident.absent_seconds > timing.recovery:
                    incident.ended = max(incident.began, now - int(incident.absent_seconds))
                    incident.unchanged_seconds = 0
            has_no_end = not incident.confirmed or (incident.report.is_past and incident.told)
            if (incident.ended and has_no_end) or (key in self._muted and not incident.told):
                del self.incidents[key]
        self._open_incidents(reports, timing, now)

    def _open_incidents(self, reports: Mapping[ProblemKey, Report], timing: Timing, now: int) -> None:
        counts = Counter(key.namespace for key in self.incidents)
        for key, report in reports.items():
            may_use_reserve = not key.namespace or counts[key.namespace] < _FEW_INCIDENTS
            limit = INCIDENTS_MAX + (_RESERVED_INCIDENTS if may_use_reserve else 0)
            if key not in self.incidents and key not in self._muted and len(self.incidents) < limit:
                counts[key.namespace] += 1
                incident = self.incidents[key] = Incident(report, began=min(report.since or now, now))
                _record_presence(incident, report, timing, elapsed=0)
                if report.is_past and self._knows_problem_of(key, report):
                    incident.told = incident.confirmed
                    incident.told_at = now

    def _knows_problem_of(self, past: ProblemKey, report: Report) -> bool:
        """Whether a past event is that of a problem which was sent while it lasted."""
        keys = past._replace(id=past.id.rpartition("/")[0]), ProblemKey("", report.caused_by)
        return any(self.incidents[key].confirmed for key in keys if key in self.incidents)

    def rename(self, keys: Mapping[ProblemKey, ProblemKey]) -> None:
        for old in keys.keys() & self.incidents.keys():
            self.incidents[keys[old]] = self.incidents.pop(old)

    @property
    def waiting(self) -> int:
        """The number of problems whose beginning or end has yet to be sent."""
        return sum(
            bool(each.ended) or (each.confirmed > each.told and key not in self._muted)
            for key, each in self.incidents.items()
        )

    def due(self, timing: Timing, now: int) -> Batch | None:
        """Returns the next message. A problem that has ended during an outage is still announced first."""
        unmuted = {key: each for key, each in self.incidents.items() if key not in self._muted}
        began = {key: each for key, each in unmuted.items() if each.confirmed > each.told}
        # A mute does not hold back the end of a problem that the destination knows of.
        ended = {key: each for key, each in self.incidents.items() if each.ended and key not in began}
        for occasion, incidents in ((Occasion.BEGAN, began), (Occasion.ENDED, ended)):
            if any(each.unchanged_seconds >= timing.grouping for each in incidents.values()):
                return _batch(occasion, incidents)
        lasting = {
            key: each
            for key, each in unmuted.items()
            if each.told and not each.ended and not each.report.is_past
        }
        # `abs`, because the clock may have been set back.
        if any(abs(now - each.told_at) >= REMINDER_SECONDS for each in lasting.values()):
            return _batch(Occasion.LASTS, lasting)
        return None

    def delivered(self, batch: Batch, now: int) -> None:
        """Records that a message has arrived. Surveys may have changed its incidents since `due`."""
        for entry in batch.entries:
            incident = self.incidents.get(entry.key)
            if incident is None:
                continue
            if batch.occasion is Occasion.ENDED:
                # If the problem is back already, the next survey opens a new incident.
                del self.incidents[entry.key]
            else:
                incident.told = entry.report.severity
                incident.told_at = now


def _record_presence(incident: Incident, report: Report, timing: Timing, elapsed: float) -> None:
    incident.ended = 0
    incident.absent_seconds = 0
    # Keep the text of an unsent problem that has become a warning.
    if report.severity >= incident.confirmed or incident.told == incident.confirmed:
        incident.report = report
    if report.severity <= incident.confirmed:
        incident.worse_seconds = 0
        return
    incident.worse_seconds += elapsed
    if report.is_urgent or incident.worse_seconds >= timing.after:
        incident.confirmed = report.severity
        incident.worse_seconds = 0
        incident.unchanged_seconds = 0


def _batch(occasion: Occasion, incidents: Mapping[ProblemKey, Incident]) -> Batch:
    entries = (
        Entry(key, each.report._replace(severity=each.confirmed), each.began, each.ended)
        for key, each in incidents.items()
    )
    return Batch(occasion, sorted(entries, key=lambda entry: (-entry.report.severity, entry.key)))
