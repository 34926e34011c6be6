"""Decides whether a CronJob starts a Job now, and computes its status.

Each scheduled time gets at most one Job. While that Job exists, its name, which is derived from the time,
prevents a second one. Later, status.lastScheduleTime prevents it. So the history limits and
ttlSecondsAfterFinished must not delete a Job before that field has been updated (see `is_recorded`).

`owned` is the Jobs that the CronJob controls. Times are seconds since the epoch.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from orchestra.objects.copying import copy_of
from orchestra.objects.schedules import Schedule, parse_schedule, parse_zone
from orchestra.objects.times import format_seconds, parse_time
from orchestra.objects.workloads import jobs
from orchestra.pb import batch

# The type, reason and message of an event.
Notice = tuple[Literal["Normal", "Warning"], str, str]
# When more scheduled times than this were missed, a warning is recorded. The number is Kubernetes'.
_MISSED_TIMES_MAX = 100


@dataclass(frozen=True, slots=True)
class CronPlan:
    """What a CronJob does now, and when it is due next."""

    # The next scheduled time. None if the CronJob is suspended or its schedule is invalid.
    next_time: int | None = None
    # The Job to create now, if any.
    create: batch.Job | None = None
    # With the concurrencyPolicy Replace, the running Jobs, which are deleted before the new one is created.
    replace: Sequence[batch.Job] = ()
    # The event to record if no Job can start, or if one starts after many missed times.
    notice: Notice | None = None


def plan(cron: batch.CronJob, owned: Sequence[batch.Job], now: int) -> CronPlan:
    """Decides whether a Job starts now. If several scheduled times have passed, only the latest counts."""
    spec = cron.spec
    if spec.suspend:
        return CronPlan()
    # The API server that validated the CronJob may have had a different time zone database than this process.
    try:
        if spec.timeZone:
            parse_zone(spec.timeZone)
    except ValueError as error:
        return CronPlan(
            notice=("Warning", "UnknownTimeZone", f'invalid timeZone: "{spec.timeZone}": {error}')
        )
    try:
        schedule = parse_schedule(spec.schedule, spec.timeZone)
    except ValueError as error:
        message = f'unparseable schedule: "{spec.schedule}" : {error}'
        return CronPlan(notice=("Warning", "UnparseableSchedule", message))
    next_time = schedule.next_after(now)
    if next_time is None:
        message = f"invalid schedule: {spec.schedule} : no such time ever comes"
        return CronPlan(notice=("Warning", "InvalidSchedule", message))
    last = _last_scheduled_time(cron, owned) or cron.metadata.creationTimestamp.seconds
    # The newest scheduled time that is after `last` and not after `now`, if there is one.
    due = schedule.latest(last, now)
    if due is None:
        return CronPlan(next_time)
    due_text = format_seconds(due)
    if spec.HasField("startingDeadlineSeconds") and now - due > spec.startingDeadlineSeconds:
        message = f"The job of {due_text} does not start: startingDeadlineSeconds have passed"
        return CronPlan(next_time, notice=("Warning", "MissSchedule", message))
    running = [job for job in owned if is_active(cron, job)]
    if running and spec.concurrencyPolicy == "Forbid":
        message = (
            f"The job of {due_text} waits for job {running[0].metadata.name}: concurrencyPolicy is Forbid"
        )
        return CronPlan(next_time, notice=("Normal", "JobAlreadyActive", message))
    job = jobs.job_from(cron, name=job_name(cron, due))
    job.metadata.annotations[jobs.SCHEDULED_AT] = due_text
    if previous := _last_scheduled_time(cron, owned):
        job.metadata.annotations[jobs.PREVIOUS_RUN] = format_seconds(previous)
    if spec.HasField("startingDeadlineSeconds"):
        # Times that are older than the deadline do not count towards _MISSED_TIMES_MAX.
        last = max(last, now - spec.startingDeadlineSeconds)
    notice: Notice | None = None
    if _missed_times(schedule, last, now) > _MISSED_TIMES_MAX:
        advice = "Set or decrease .spec.startingDeadlineSeconds or check clock skew"
        notice = "Warning", "TooManyMissedTimes", f"too many missed start times. {advice}"
    return CronPlan(next_time, job, running if spec.concurrencyPolicy == "Replace" else (), notice)


def _missed_times(schedule: Schedule, after: int, now: int) -> int:
    """Estimates the number of scheduled times that have passed. As in Kubernetes, it assumes equal gaps."""
    first = schedule.next_after(after)
    second = None if first is None else schedule.next_after(first)
    if first is None or second is None:
        return 0
    return (now - first) // (second - first) + 1


def is_active(cron: batch.CronJob, job: batch.Job) -> bool:
    """Whether a Job belongs in status.active, and counts for the concurrency policy.

    A Job without a scheduled time, as from `kubectl create job --from`, is never added to status.active. As
    in Kubernetes, it counts only if it is listed there already.
    """
    if jobs.finished_condition(job) is not None:
        return False
    return bool(scheduled_at(job)) or any(each.uid == job.metadata.uid for each in cron.status.active)


def job_name(cron: batch.CronJob, time: int) -> str:
    """Returns the name of the Job for a scheduled time.

    The suffix is the time in minutes, as in Kubernetes. A time that is not a whole minute, which an `@every`
    schedule can give, is written in seconds.
    """
    return f"{cron.metadata.name}-{time if time % 60 else time // 60}"


def scheduled_at(job: batch.Job) -> int:
    """Returns the scheduled time for which a Job was created, or 0 if it was started manually."""
    try:
        return parse_time(job.metadata.annotations.get(jobs.SCHEDULED_AT, "")).seconds
    except ValueError:
        return 0


def _last_scheduled_time(cron: batch.CronJob, owned: Sequence[batch.Job]) -> int:
    return max([cron.status.lastScheduleTime.seconds, *map(scheduled_at, owned)])


def status_of(cron: batch.CronJob, owned: Sequence[batch.Job]) -> batch.CronJobStatus:
    """Returns the status of a CronJob that has these Jobs."""
    status: batch.CronJobStatus = copy_of(cron.status)
    if last := _last_scheduled_time(cron, owned):
        status.lastScheduleTime.seconds = last
    del status.active[:]
    for job in sorted(owned, key=_creation_order):
        metadata = job.metadata
        if is_active(cron, job):
            status.active.add(
                apiVersion="batch/v1",
                kind="Job",
                namespace=metadata.namespace,
                name=metadata.name,
                uid=metadata.uid,
            )
        elif job.status.completionTime.seconds > status.lastSuccessfulTime.seconds:
            status.lastSuccessfulTime.CopyFrom(job.status.completionTime)
    return status


def is_recorded(cron: batch.CronJob, job: batch.Job) -> bool:
    """Whether lastScheduleTime and lastSuccessfulTime account for a finished Job, so it may be deleted."""
    status = cron.status
    return (
        status.lastScheduleTime.seconds >= scheduled_at(job)
        and status.lastSuccessfulTime.seconds >= job.status.completionTime.seconds
    )


def jobs_beyond_history_limits(cron: batch.CronJob, owned: Sequence[batch.Job]) -> list[batch.Job]:
    """Returns the oldest finished Jobs, which exceed the CronJob's history limits."""
    newest = sorted(
        (job for job in owned if not job.metadata.HasField("deletionTimestamp")),
        key=_creation_order,
        reverse=True,
    )
    complete = [job for job in newest if jobs.true_condition(job.status, jobs.COMPLETE)]
    failed = [job for job in newest if jobs.true_condition(job.status, jobs.FAILED)]
    return complete[cron.spec.successfulJobsHistoryLimit :] + failed[cron.spec.failedJobsHistoryLimit :]


def _creation_order(job: batch.Job) -> tuple[int, str]:
    return job.metadata.creationTimestamp.seconds, job.metadata.name
