"""Rules of a Job's status, which the controller of another program may write too.

Source: Kubernetes' ValidateJobStatusUpdate.
"""

from collections.abc import Iterator

from orchestra.objects.validation.violations import Findings
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.pb import batch

_FINAL = (jobs.COMPLETE, jobs.FAILED)


def validate_job_status(found: Findings, new: batch.Job, old: batch.Job) -> None:
    """Checks counts and indexes, that the parts of the status agree, and that a finished Job stays so."""
    status = new.status
    before = old.status
    for field in ("active", "succeeded", "failed", "ready", "terminating"):
        found.at_least(f"status.{field}", getattr(status, field), 0)
    for field in ("completedIndexes", "failedIndexes"):
        if (text := getattr(status, field)) != getattr(before, field):
            _indexes(found, new.spec, field, text)
    seen: set[str] = set()
    for uid in (*status.uncountedTerminatedPods.succeeded, *status.uncountedTerminatedPods.failed):
        found.unique("status.uncountedTerminatedPods", uid, seen)
    now = _true_conditions(status)
    was = _true_conditions(before)
    for name in (*_FINAL, jobs.FAILURE_TARGET, jobs.SUCCESS_CRITERIA_MET):
        if name in was and name not in now:
            judged = found if name in _FINAL else found.lenient
            judged.invalid("status.conditions", name, f"the condition {name} is final")
    if now.issuperset(_FINAL):
        found.invalid("status.conditions", sorted(now), "a job cannot be both Complete and Failed")
    known = set(_contradictions(old))
    for field, why in _contradictions(new):
        if (field, why) not in known:
            found.lenient.invalid(f"status.{field}", "…", why)
    _progress(found.lenient, new, before)


def _true_conditions(status: batch.JobStatus) -> set[str]:
    return {each.type for each in status.conditions if each.status == "True"}


def _indexes(found: Findings, spec: batch.JobSpec, field: str, text: str) -> None:
    try:
        named = Indexes.parse(text)
    except ValueError as problem:
        found.invalid(f"status.{field}", text, str(problem))
        return
    if len(named.below(spec.completions if jobs.is_indexed(spec) else 0)) < len(named):
        found.lenient.invalid(f"status.{field}", text, "must be below the completions of an indexed job")


def _contradictions(job: batch.Job) -> Iterator[tuple[str, str]]:
    """Yields each field that does not agree with the rest of the status, and why."""
    status = job.status
    true = _true_conditions(job.status)
    for final, first in ((jobs.COMPLETE, jobs.SUCCESS_CRITERIA_MET), (jobs.FAILED, jobs.FAILURE_TARGET)):
        if final in true and first not in true:
            yield "conditions", f"cannot set {final}=True condition without the {first}=true condition"
    if {jobs.SUCCESS_CRITERIA_MET, jobs.FAILURE_TARGET} <= true:
        yield "conditions", "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"
    if status.HasField("completionTime") != (jobs.COMPLETE in true):
        yield "completionTime", "must be set if and only if the job has the condition Complete=True"
    elif 0 < status.completionTime.seconds < status.startTime.seconds:
        yield "completionTime", "must be equal to or after `startTime`"
    if status.ready > status.active:
        yield "ready", "cannot set more ready pods than active"
    if true.isdisjoint(_FINAL):
        return
    for field in ("active", "terminating"):
        if getattr(status, field):
            yield field, f"{field}>0 is invalid for finished job"
    if status.uncountedTerminatedPods.ByteSize():
        yield "uncountedTerminatedPods", "must be empty for finished job"
    if not status.HasField("startTime") and not (job.spec.suspend and not job.spec.completions):
        yield "startTime", "startTime is required for finished job"


def _progress(found: Findings, new: batch.Job, before: batch.JobStatus) -> None:
    spec = new.spec
    status = new.status
    is_elastic = jobs.is_indexed(spec) and spec.completions == spec.parallelism
    for field in ("failed",) if is_elastic else ("failed", "succeeded"):
        if (count := getattr(status, field)) < getattr(before, field):
            found.invalid(f"status.{field}", count, f"cannot decrease the {field} counter")
    if before.completionTime.seconds and status.completionTime.seconds not in (
        0,
        before.completionTime.seconds,
    ):
        found.immutable("status.completionTime", status.completionTime)
    is_resting = spec.suspend or jobs.true_condition(before, jobs.SUSPENDED)
    if before.startTime.seconds not in (0, status.startTime.seconds) and not is_resting:
        found.required("status.startTime", "startTime cannot be removed for unsuspended job")
