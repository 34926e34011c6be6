"""Turns the diagnosis into reports, and decides whether a problem's absence proves its end."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import islice
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.features.diagnosis.control.health import SWITCHED_OFF
from orchestra.features.diagnosis.control.notifications.messages import headline, without_secrets
from orchestra.features.diagnosis.control.notifications.tracker import Incident, Report
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.model.guard import FAILED_CHECK, CheckGuard, failed_checks
from orchestra.features.diagnosis.model.notifications import Mute, former_id
from orchestra.objects import kinds, volumes
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import Problem, ProblemKey, Severity, abbreviate_names
from orchestra.objects.strategies.pod import summary_of
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import batch
from orchestra.pb import insight_v1_pb2 as pb

REPORTS_MAX: Final = 200
_SURVEY_SECONDS: Final = 120.0
# How many pods of an application are searched for recent crashes.
_PODS_MAX: Final = 50
# The sizes of the Secrets' values that are removed from texts. Shorter ones are ordinary words and numbers.
_SECRET_BYTES: Final = range(6, 1025)


async def take_survey(publisher: OverviewPublisher, mutes: Sequence[Mute]) -> "Survey":
    """Waits for the current problems. Raises: Unavailable if this master no longer leads."""
    guard = CheckGuard(passes=(Unavailable,))
    problems: Sequence[Problem] = ()
    async with guard.within("the cluster's problems", _SURVEY_SECONDS):
        problems = await publisher.problems()
    survey = Survey(publisher, [*failed_checks(guard.failures), *problems])
    await survey.fill(mutes)
    return survey


def why_idle(publisher: OverviewPublisher, subject: ObjectName) -> str:
    """Returns what a user has done to keep a workload from running, or ""."""
    kind = subject.workload
    if kind is not None and publisher.index.find(kind, subject.namespace, subject.name) is None:
        return "it was deleted"
    entry = publisher.index.applications.by_name.get(subject)
    status = entry.health.status if entry is not None and entry.health is not None else ""
    return f"it was {status.lower()}" if status in SWITCHED_OFF else ""


class Survey:
    """The problems at one moment."""

    def __init__(self, publisher: OverviewPublisher, problems: Sequence[Problem]) -> None:
        self._publisher = publisher
        self._index = publisher.index
        self._problems = {each.key: each for each in problems}
        self._has_failed_check = any(each.id.startswith(FAILED_CHECK) for each in problems)
        # Those to send.
        self.reports: dict[ProblemKey, Report] = {}
        # A mute may also name a problem's former id, or its cause.
        self.muted: set[ProblemKey] = set()
        self._secrets_by_namespace: dict[str, set[str]] = {}

    async def fill(self, mutes: Sequence[Mute]) -> None:
        # By the id of a node's problem, what follows from it.
        effects: defaultdict[str, list[str]] = defaultdict(list)
        wanted = []
        for key, problem in self._problems.items():
            await yield_if_due()
            ids = filter(None, (key.id, former_id(problem), problem.caused_by))
            if any(mute.matches(key.namespace, each) for each in ids for mute in mutes):
                self.muted.add(key)
            if not problem.is_past and ProblemKey("", problem.caused_by) in self._problems:
                effects[problem.caused_by].append(_name_of(problem))
            elif problem.severity and not problem.is_quiet and key not in self.muted:
                wanted.append(key)
        for key in _in_fair_order(wanted)[:REPORTS_MAX]:
            await yield_if_due()
            self.reports[key] = await self._report(self._problems[key], effects[key.id])
        if len(wanted) > REPORTS_MAX:
            name = f"more than {REPORTS_MAX} problems"
            text = f"There are {name}, and {len(wanted) - REPORTS_MAX} are not sent. See: orchestra status"
            self.reports[ProblemKey("", "notification/overflow")] = Report(Severity.PROBLEM, name, text)

    def renamed(self) -> dict[ProblemKey, ProblemKey]:
        """Maps the keys under which 0.7.0 has stored its incidents to today's."""
        return {
            ProblemKey("", former_id(it)): key
            for key, it in self._problems.items()
            if former_id(it) != key.id
        }

    async def _report(self, problem: Problem, effects: Sequence[str]) -> Report:
        subject = problem.subject if problem.subject and problem.subject.name else None
        secrets = await self._secrets(problem.namespace)
        cause = without_secrets(sentence(problem.cause), secrets)
        if effects:
            cause += f" This affects {abbreviate_names(effects)}."
        text = f"{cause}\n{without_secrets(sentence(problem.remedy), secrets)}"
        name = _name_of(problem) if subject else headline(cause)
        # The recovery of a node's disk must not read as if the node had been down.
        is_aspect = subject is not None and subject.kind == kinds.NODE.kind and problem.id != name
        return Report(
            min(problem.severity, Severity.PROBLEM),
            f"{name}: {headline(cause)}" if is_aspect else name,
            f"{name}: {text}" if subject else text,
            subject,
            since=problem.since,
            is_urgent=problem.is_past or (subject is not None and self._is_expiring_job(subject)),
            is_past=problem.is_past,
            caused_by=problem.caused_by,
            nodes=tuple(each.name for each in problem.affects if each.kind == kinds.NODE.kind),
        )

    def _is_expiring_job(self, subject: ObjectName) -> bool:
        is_job = subject.workload is kinds.JOB
        job = self._index.find(kinds.JOB, subject.namespace, subject.name) if is_job else None
        entry = self._index.applications.by_name.get(subject)
        has_finished = entry is not None and not entry.counts[pb.BAD]
        return isinstance(job, batch.Job) and has_finished and job.spec.HasField("ttlSecondsAfterFinished")

    async def _secrets(self, namespace: str) -> set[str]:
        if namespace not in self._secrets_by_namespace:
            found = self._secrets_by_namespace[namespace] = set()
            informer = self._index.informers.of(kinds.SECRET)
            for name in list(informer.names(namespace)):
                await yield_if_due()
                if (secret := informer.get(namespace, name)) is not None:
                    values = (each.strip() for each in secret.data.values())
                    found.update(it.decode(errors="replace") for it in values if len(it) in _SECRET_BYTES)
            # The Secret of a ServiceAccount's token has it.
            found.discard(namespace)
        return self._secrets_by_namespace[namespace]

    def may_last(self, key: ProblemKey, incident: Incident, steady_seconds: float) -> bool:
        """Whether a problem that is not among `reports` may be hidden, unmeasured, or about to return."""
        if key in self._problems:
            return True
        if key.id.startswith(FAILED_CHECK) or incident.report.is_past:
            return False
        if self._has_failed_check:
            return True
        subject = incident.report.subject
        if subject is None:
            return False
        # Nothing is measured on a dead node.
        for node in (self._node_of(subject), *incident.report.nodes):
            found = self._index.find(kinds.NODE, "", node)
            if found is not None and not is_ready(found):
                return True
        if subject in self._index.applications.by_name:
            return self._is_unproven(subject, incident, steady_seconds)
        # A route shows only its worst problem.
        other = self._problems.get(key._replace(id=f"{subject.kind.lower()}/{subject.name}"))
        return other is not None and (other.severity >= Severity.PROBLEM or other.is_quiet)

    def _node_of(self, subject: ObjectName) -> str:
        if subject.kind == kinds.PERSISTENT_VOLUME_CLAIM.kind:
            claim = self._index.find(kinds.PERSISTENT_VOLUME_CLAIM, subject.namespace, subject.name)
            volume = None if claim is None else self._index.volume_of(claim)
            return "" if volume is None else volumes.node_of(volume)
        return subject.name if subject.kind == kinds.NODE.kind else ""

    def _is_unproven(self, application: ObjectName, incident: Incident, steady_seconds: float) -> bool:
        entry = self._index.applications.by_name[application]
        # New pods have yet to prove themselves. But the slow starts of a long rollout must not add up.
        if incident.confirmed and entry.health is not None and entry.health.state in (pb.BAD, pb.BUSY):
            return True
        running = (key for key, row in entry.pods.items() if row.health.state in (pb.WELL, pb.BUSY))
        for pod in filter(None, (self._index.find(kinds.POD, *key) for key in islice(running, _PODS_MAX))):
            _, _, restarts, restarted_ns = summary_of(pod)
            if restarts > 1 and abs(self._publisher.now - restarted_ns / NS_PER_SECOND) < steady_seconds:
                return True
        return False


def _in_fair_order(keys: Sequence[ProblemKey]) -> list[ProblemKey]:
    """Puts the cluster's own problems first, and lets namespaces take turns, so none crowds out another."""
    counts: Counter[str] = Counter()
    turns = {}
    for key in keys:
        counts[key.namespace] += 1
        turns[key] = counts[key.namespace] if key.namespace else 0
    return sorted(keys, key=turns.__getitem__)


def _name_of(problem: Problem) -> str:
    subject = problem.subject
    if subject is None:
        return problem.id
    where = f" in {subject.namespace}" if subject.namespace else ""
    # The names in an owner reference are not validated.
    return f"{subject.kind.lower()[:63]}/{subject.name[:253]}{where}"
