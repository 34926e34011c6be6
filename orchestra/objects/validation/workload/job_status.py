"""Validates writes to a Job's status, by the built-in Job controller or an external one (`spec.managedBy`).

Source: Kubernetes' ValidateJobStatusUpdate.
"""

from collections.abc import Iterator

from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.pb import batch

_TERMINAL_CONDITIONS = (jobs.COMPLETE, jobs.FAILED)


def validate_job_status(errors: FieldErrors, new: batch.Job, old: batch.Job) -> None:
    """Checks counters and indexes, that the status is consistent, and that a finished Job stays finished."""
    status = new.status
    old_status = old.status
    for field in ("active", "succeeded", "failed", "ready", "terminating"):
        errors.at_least(f"status.{field}", getattr(status, field), 0)
    for field in ("completedIndexes", "failedIndexes"):
        text = getattr(status, field)
        if text != getattr(old_status, field):
            _validate_indexes(errors, new.spec, field, text)
    seen: set[str] = set()
    for uid in (*status.uncountedTerminatedPods.succeeded, *status.uncountedTerminatedPods.failed):
        errors.unique("status.uncountedTerminatedPods", uid, seen)
    new_conditions = _true_conditions(status)
    old_conditions = _true_conditions(old_status)
    for name in (*_TERMINAL_CONDITIONS, jobs.FAILURE_TARGET, jobs.SUCCESS_CRITERIA_MET):
        if name in old_conditions and name not in new_conditions:
            errors.invalid("status.conditions", name, f"the condition {name} is final")
    if new_conditions.issuperset(_TERMINAL_CONDITIONS):
        errors.invalid(
            "status.conditions", sorted(new_conditions), "a job cannot be both Complete and Failed"
        )
    for field, why in _contradictions(new):
        # The message has the form `Invalid value: VALUE: why`. It shows "…" instead of the real value.
        errors.invalid(f"status.{field}", "…", why)
    _validate_progress(errors, new, old_status)


def _true_conditions(status: batch.JobStatus) -> set[str]:
    return {each.type for each in status.conditions if each.status == "True"}


def _validate_indexes(errors: FieldErrors, spec: batch.JobSpec, field: str, text: str) -> None:
    try:
        indexes = Indexes.parse(text)
    except ValueError as problem:
        errors.invalid(f"status.{field}", text, str(problem))
        return
    if len(indexes.below(spec.completions if jobs.is_indexed(spec) else 0)) < len(indexes):
        errors.invalid(f"status.{field}", text, "must be below the completions of an indexed job")


def _contradictions(job: batch.Job) -> Iterator[tuple[str, str]]:
    """Yields the name of each field that contradicts the rest of the status, with the error message."""
    status = job.status
    conditions = _true_conditions(job.status)
    for terminal, prerequisite in (
        (jobs.COMPLETE, jobs.SUCCESS_CRITERIA_MET),
        (jobs.FAILED, jobs.FAILURE_TARGET),
    ):
        if terminal in conditions and prerequisite not in conditions:
            yield (
                "conditions",
                f"cannot set {terminal}=True condition without the {prerequisite}=true condition",
            )
    if {jobs.SUCCESS_CRITERIA_MET, jobs.FAILURE_TARGET} <= conditions:
        yield "conditions", "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"
    if status.HasField("completionTime") != (jobs.COMPLETE in conditions):
        yield "completionTime", "must be set if and only if the job has the condition Complete=True"
    elif 0 < status.completionTime.seconds < status.startTime.seconds:
        yield "completionTime", "must be equal to or after `startTime`"
    if status.ready > status.active:
        yield "ready", "cannot set more ready pods than active"
    if conditions.isdisjoint(_TERMINAL_CONDITIONS):
        return
    for field in ("active", "terminating"):
        if getattr(status, field):
            yield field, f"{field}>0 is invalid for finished job"
    if status.uncountedTerminatedPods.ByteSize():
        yield "uncountedTerminatedPods", "must be empty for finished job"
    # A suspended Job with zero completions is complete without ever having started.
    may_never_start = job.spec.suspend and not job.spec.completions
    if not status.HasField("startTime") and not may_never_start:
        yield "startTime", "startTime is required for finished job"


def _validate_progress(errors: FieldErrors, new: batch.Job, old_status: batch.JobStatus) -> None:
    """Checks that counters do not decrease, and that the start and completion times do not change."""
    spec = new.spec
    status = new.status
    # An elastic Indexed Job can be scaled down, and then no longer counts the removed indexes as succeeded.
    is_elastic = jobs.is_indexed(spec) and spec.completions == spec.parallelism
    counters = ("failed",) if is_elastic else ("failed", "succeeded")
    for field in counters:
        count = getattr(status, field)
        if count < getattr(old_status, field):
            errors.invalid(f"status.{field}", count, f"cannot decrease the {field} counter")
    completed_at = old_status.completionTime.seconds
    if completed_at and status.completionTime.seconds not in (0, completed_at):
        errors.immutable("status.completionTime", status.completionTime)
    is_suspended = spec.suspend or jobs.true_condition(old_status, jobs.SUSPENDED)
    if old_status.startTime.seconds not in (0, status.startTime.seconds) and not is_suspended:
        started = status.startTime if status.HasField("startTime") else None
        errors.invalid("status.startTime", started, "field is immutable for unsuspended job once set")
