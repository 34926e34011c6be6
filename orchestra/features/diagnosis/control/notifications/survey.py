"""Turns the overview's problems into reports, and decides whether a problem's absence proves its end."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import aclosing
from itertools import islice
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.errors import Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.cluster_index import IndexEntry
from orchestra.features.diagnosis.control.formatting import command, sentence
from orchestra.features.diagnosis.control.notifications import causes
from orchestra.features.diagnosis.control.notifications.messages import without_secrets
from orchestra.features.diagnosis.control.notifications.tracker import Incident, ProblemKey, Report, Severity
from orchestra.features.diagnosis.control.overview import all_problems
from orchestra.features.diagnosis.control.publisher import OverviewPublisher
from orchestra.features.diagnosis.model.checks import Checks
from orchestra.features.diagnosis.model.cluster import DISK_WARNING_PERCENT
from orchestra.features.diagnosis.model.failed_checks import FAILED_CHECK, failed_check_findings
from orchestra.features.diagnosis.model.notifications import Mute
from orchestra.objects import kinds
from orchestra.objects.findings.finding import abbreviate_names, headline
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.strategies.pod import summary_of
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.applications import STATIC_PODS, ObjectName
from orchestra.pb import batch, core
from orchestra.pb import insight_v1_pb2 as pb

REPORTS_MAX: Final = 200
_SURVEY_SECONDS: Final = 120.0
_DISK_RECOVERY_PERCENT: Final = DISK_WARNING_PERCENT - 2
# How many pods of an application are searched for recent crashes.
_PODS_MAX: Final = 50
# The sizes of the Secrets' values that are removed from texts. Shorter ones are ordinary words and numbers.
_SECRET_BYTES: Final = range(6, 1025)


async def take_survey(publisher: OverviewPublisher, mutes: Sequence[Mute]) -> "Survey":
    """Waits for the current problems. Raises: Unavailable if this master no longer leads."""
    checks = Checks(passes=(Unavailable,))
    survey = Survey(publisher)
    async with (
        checks.within("the cluster's problems", _SURVEY_SECONDS),
        aclosing(publisher.states()) as states,
    ):
        await anext(states)
        survey = Survey(publisher)
        await survey.fill(mutes)
    for each in failed_check_findings(checks.failures):
        survey.is_complete = False
        key = ProblemKey("", each.id)
        if not any(mute.matches(*key) for mute in mutes):
            survey.reports[key] = Report(Severity.PROBLEM, headline(each.problem), sentence(str(each)))
    return survey


class Survey:
    """The problems at one moment."""

    def __init__(self, publisher: OverviewPublisher) -> None:
        self._publisher = publisher
        self._index = publisher.index
        # False if a check has failed, so that the problems which it would find may be missing.
        self.is_complete = not publisher.failed_checks
        # The problems to send. `_problems` also has quiet and muted ones, and the effects of dead nodes.
        self.reports: dict[ProblemKey, Report] = {}
        self._problems: dict[ProblemKey, pb.Problem] = {}
        # When each node that is not ready became so, in nanoseconds.
        self._dead_nodes: dict[str, int] = {}
        self._affected_by_node: defaultdict[str, list[str]] = defaultdict(list)
        self._secrets_by_namespace: dict[str, set[str]] = {}

    async def fill(self, mutes: Sequence[Mute]) -> None:
        for problem in all_problems(self._publisher):
            self._problems.setdefault(ProblemKey(problem.subject.namespace, problem.id), problem)
            node = self._node(ObjectName.from_ref(problem.subject))
            if node is not None and not is_ready(node):
                changes = (it.lastTransitionTime for it in node.status.conditions if it.type == "Ready")
                self._dead_nodes[node.metadata.name] = max(map(ns_of, changes), default=0)
        wanted = []
        for key, problem in self._problems.items():
            await yield_if_due()
            subject = ObjectName.from_ref(problem.subject)
            topic, _, node_name = key.id.rpartition("/")
            if topic == "backups/incomplete" and node_name in self._dead_nodes:
                self._affected_by_node[node_name].append("the backups of its data")
            elif dead_node := self._dead_node_behind(subject):
                self._affected_by_node[dead_node].append(_display_name(subject))
            elif not problem.is_quiet and not any(mute.matches(*key) for mute in mutes):
                wanted.append(key)
        for key in _in_fair_order(wanted)[:REPORTS_MAX]:
            await yield_if_due()
            self.reports[key] = await self._report(self._problems[key])
        if len(wanted) > REPORTS_MAX:
            name = f"more than {REPORTS_MAX} problems"
            text = f"There are {name}, and {len(wanted) - REPORTS_MAX} are not sent. See: orchestra status"
            self.reports[ProblemKey("", "notification/overflow")] = Report(Severity.PROBLEM, name, text)

    def _node(self, subject: ObjectName) -> core.Node | None:
        is_node = (subject.kind, subject.namespace) == (kinds.NODE.kind, "")
        return self._index.find(kinds.NODE, "", subject.name) if is_node else None

    def _workload(self, subject: ObjectName) -> WorkloadOrCronJob | None:
        kind = subject.workload
        return None if kind is None else self._index.find(kind, subject.namespace, subject.name)

    def _dead_node_behind(self, application: ObjectName) -> str:
        """Returns a dead node if such nodes explain all of an application's bad pods, and otherwise ""."""
        entry = self._index.applications.by_name.get(application)
        if entry is None or not self._dead_nodes:
            return ""
        nodes = {row.node for row in entry.pods.values() if row.health.state == pb.BAD}
        if "" in nodes:
            # An unschedulable pod may replace one of a dead node, unless its workload is younger than that.
            owner = self._workload(application)
            last = max(self._dead_nodes, key=self._dead_nodes.__getitem__)
            if owner is not None and ns_of(owner.metadata.creationTimestamp) <= self._dead_nodes[last]:
                nodes = (nodes - {""}) or {last}
        return min(nodes, default="") if nodes <= self._dead_nodes.keys() else ""

    async def _report(self, problem: pb.Problem) -> Report:
        subject = ObjectName.from_ref(problem.subject)
        secrets = await self._secrets(subject.namespace)
        severity = Severity.PROBLEM if problem.state == pb.BAD else Severity.WARNING
        cause = self._publisher.checks.attempt(
            "a problem's cause", lambda: self._cause(subject), "The check of its cause {}.".format
        )
        text = without_secrets(f"{sentence(problem.text)} {cause}", secrets)
        remedy = without_secrets(problem.remedy, secrets)
        if not subject.name:
            return Report(severity, headline(text), f"{text}\n{remedy}".strip())
        if not remedy and subject.kind != STATIC_PODS:
            remedy = f"See: {command('why', subject)}"
        name = _display_name(subject)
        text = f"{name}: {text}\n{remedy}".strip()
        return Report(severity, name, text, subject, is_urgent=self._is_expiring_job(subject))

    def _is_expiring_job(self, subject: ObjectName) -> bool:
        workload = self._workload(subject)
        if not isinstance(workload, batch.Job | batch.CronJob):
            return False
        spec = workload.spec if isinstance(workload, batch.Job) else workload.spec.jobTemplate.spec
        entry = self._index.applications.by_name.get(subject)
        has_finished = entry is not None and not entry.counts[pb.BAD]
        return has_finished and spec.HasField("ttlSecondsAfterFinished")

    def _cause(self, subject: ObjectName) -> str:
        if (node := self._node(subject)) is not None:
            affected = abbreviate_names(self._affected_by_node[subject.name])
            return causes.of_node(node) + (f" This affects {affected}." if affected else "")
        if (entry := self._index.applications.by_name.get(subject)) is None:
            return ""
        for state in (pb.BAD, pb.FAILED):
            pods = self._pods(key for key, row in reversed(entry.pods.items()) if row.health.state == state)
            if (pod := next(pods, None)) is not None:
                return causes.of_pod(pod, subject)
        workload = self._workload(subject)
        return "" if workload is None else causes.of_workload(workload)

    def _pods(self, keys: Iterable[tuple[str, str]]) -> Iterator[core.Pod]:
        return filter(None, (self._index.find(kinds.POD, *key) for key in keys))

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
        report = incident.report
        if key.id.startswith(FAILED_CHECK):
            return False
        if not self.is_complete:
            return True
        parts = key.id.split("/")
        if parts[0] == "node" and len(parts) > 2:
            return self._may_last_on_node(key.id)
        if parts[0] in ("master", "backups", "notification") and report.subject is None:
            return False
        if report.subject is None:
            # Only ready nodes are checked, so a finding disappears when the node that it names dies.
            named = re.findall(r"[a-z0-9](?:[a-z0-9.-]*[a-z0-9])?", report.name)
            return not self._dead_nodes.keys().isdisjoint(named)
        workload = self._workload(report.subject)
        if isinstance(workload, batch.CronJob) and incident.confirmed and not workload.spec.suspend:
            # Its failed Job may only have been deleted.
            return workload.status.lastSuccessfulTime.seconds < incident.began
        if (entry := self._index.applications.by_name.get(report.subject)) is not None:
            # New pods have yet to prove themselves. But the slow starts of a long rollout must not add up.
            is_unready = entry.health is not None and entry.health.state in (pb.BAD, pb.BUSY)
            return (is_unready and bool(incident.confirmed)) or self._has_crashed(entry, steady_seconds)
        # A route shows only its worst problem.
        other = self._problems.get(key._replace(id="/".join(parts[:2])))
        return other is not None and (other.state == pb.BAD or other.is_quiet)

    def _may_last_on_node(self, problem_id: str) -> bool:
        _, name, aspect = problem_id.split("/", 2)
        if name in self._dead_nodes:
            return True
        if (node := self._index.find(kinds.NODE, "", name)) is None:
            return False
        for disk in self._publisher.measured_disks(name):
            if disk.problem_id == problem_id:
                return disk.percent >= _DISK_RECOVERY_PERCENT
        # A node shows only its first bad condition.
        return any((each.type.lower(), each.status) == (aspect, "True") for each in node.status.conditions)

    def _has_crashed(self, entry: IndexEntry, steady_seconds: float) -> bool:
        running = (key for key, row in entry.pods.items() if row.health.state in (pb.WELL, pb.BUSY))
        for pod in islice(self._pods(running), _PODS_MAX):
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


def _display_name(subject: ObjectName) -> str:
    where = f" in {subject.namespace}" if subject.namespace else ""
    # The names in an owner reference are not validated.
    return f"{subject.kind.lower()[:63]}/{subject.name[:253]}{where}"
