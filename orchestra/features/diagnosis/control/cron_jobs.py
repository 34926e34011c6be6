"""Decides whether a CronJob has stopped succeeding. It is pure, and its times are Unix seconds."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.objects.schedules import Schedule, parse_schedule
from orchestra.objects.times import parse_time
from orchestra.objects.workloads import jobs
from orchestra.pb import batch

# A run hangs if it outlasts this many further scheduled times, or the next one by `_LATE_RUN_SECONDS`.
_OUTLASTED_MAX: Final = 10
_LATE_RUN_SECONDS: Final = 3600
# But it may always take this many times as long as the slowest success that is known.
_SLOWDOWN_MAX: Final = 3
_LATE_START_SECONDS: Final = 60


class Lapse(NamedTuple):
    """It holds from the time `since` on, which may be in the future."""

    since: int
    status: str


def lapse_of(cron: batch.CronJob, owned: Sequence[batch.Job]) -> Lapse | None:
    """Returns how a CronJob fails, or will unless it or its Jobs change."""
    status = cron.status
    succeeded = status.lastSuccessfulTime.seconds
    created = cron.metadata.creationTimestamp.seconds
    try:
        schedule = parse_schedule(cron.spec.schedule, cron.spec.timeZone)
    except ValueError:
        return Lapse(created, "Its schedule is invalid")
    running = [job for job in owned if jobs.finished_condition(job) is None]
    scheduled = [job for job in running if jobs.SCHEDULED_AT in job.metadata.annotations]
    not_failed = {_time_in(job, jobs.SCHEDULED_AT) for job in scheduled}
    for job in scheduled:
        previous = _time_in(job, jobs.PREVIOUS_RUN)
        if previous > succeeded and previous not in not_failed:
            return Lapse(job.metadata.creationTimestamp.seconds, "Its previous run has not succeeded")
    if scheduled:
        began = min(job.metadata.creationTimestamp.seconds for job in scheduled)
        # The last success took at most this long, even if its Job is not kept.
        previous = max(_time_in(job, jobs.PREVIOUS_RUN) for job in scheduled)
        durations = (
            job.status.completionTime.seconds - job.metadata.creationTimestamp.seconds for job in owned
        )
        deadline = _deadline(schedule, began, max(succeeded - previous if previous else 0, *durations))
        return None if deadline is None else Lapse(deadline, "Its run does not end")
    if status.active:
        # The controller is about to record how that run has ended.
        return None
    if status.lastScheduleTime.seconds > succeeded:
        return Lapse(status.lastScheduleTime.seconds, "Its last run has not succeeded")
    due = schedule.next_after(max(succeeded, created, _time_in(cron, jobs.RESCHEDULED)))
    if due is None:
        return Lapse(created, "Its scheduled time never comes")
    return Lapse(due + _LATE_START_SECONDS, "Its run has not started")


def _time_in(obj: batch.CronJob | batch.Job, annotation: str) -> int:
    try:
        return parse_time(obj.metadata.annotations.get(annotation, "")).seconds
    except ValueError:
        return 0


def _deadline(schedule: Schedule, began: int, slowest_success: int) -> int | None:
    following = last = schedule.next_after(began)
    if following is None or last is None:
        return None
    for _ in range(_OUTLASTED_MAX - 1):
        last = schedule.next_after(last) or last
    return max(min(last, following + _LATE_RUN_SECONDS), began + _SLOWDOWN_MAX * slowest_success)
