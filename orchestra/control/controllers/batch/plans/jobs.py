"""The next step of a Job: the pods to create and to stop, and its status.

Units: times are seconds since the epoch.
"""

from collections.abc import Sequence
from dataclasses import field

from orchestra.base.records import dataclass
from orchestra.control.controllers.batch.plans import job_counts
from orchestra.control.controllers.batch.plans.job_counts import STEP_MAX, Tally
from orchestra.control.controllers.batch.plans.job_outcomes import Decision, decide
from orchestra.control.controllers.batch.plans.job_pods import (
    Streak,
    index_of,
    keeps_its_place,
    new_pod,
    retry_at,
)
from orchestra.control.controllers.plans.job_tracking import has_ended
from orchestra.control.controllers.plans.pods import deletion_rank, is_active, is_deleting, is_ready
from orchestra.objects.copying import copy_of
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core


@dataclass(slots=True)
class JobPlan:
    """One step of a Job. Only `create` may be carried out before the status is stored."""

    # The new status, which does not count the pods of `create` yet.
    status: batch.JobStatus
    streak: Streak
    create: list[core.Pod] = field(default_factory=list)
    # The pods to delete without counting them.
    stop: Sequence[core.Pod] = ()
    # The pods to delete that count as failed.
    abort: Sequence[core.Pod] = ()
    # The pods whose finalizer is to be removed.
    untrack: Sequence[core.Pod] = ()
    # The times at which there will be more to do.
    times: list[int] = field(default_factory=list)


def plan(job: batch.Job, pods: Sequence[core.Pod], streak: Streak, now: int) -> JobPlan:
    """Plans the next step of a Job that has not finished.

    `pods` are the Job's own pods. Those that are over and counted may be left out.
    """
    tally = job_counts.tally_of(job, pods)
    active = [pod for pod in pods if is_active(pod)]
    terminating = [pod for pod in pods if is_deleting(pod) and not has_ended(pod)]
    step = JobPlan(copy_of(job.status), streak.after(tally.fresh, now))
    status = step.status
    _suspend_or_start(job, status, now)
    deadline = _deadline(job, status)
    decision = decide(job, tally, active, late=deadline is not None and now >= deadline)
    step.untrack = job_counts.record(job, tally, status, retries=decision is None)
    if decision is None:
        step.times += [] if deadline is None else [deadline]
        _scale(step, job, tally, active, [pod for pod in terminating if keeps_its_place(job, pod)], now)
    else:
        _conclude(step, decision, active, now, settled=not (active or terminating or step.untrack))
    status.active = len(active)
    status.terminating = len(terminating)
    status.ready = sum(map(is_ready, active))
    if not active:
        status.ClearField("active")
    return step


def _set_condition(
    status: batch.JobStatus, type_: str, value: str, reason: str, message: str, now: int
) -> None:
    found = next((each for each in status.conditions if each.type == type_), None)
    found = found or status.conditions.add(type=type_)
    if found.status != value:
        found.status = value
        found.reason = reason
        found.message = message
        found.lastProbeTime.seconds = found.lastTransitionTime.seconds = now


def _suspend_or_start(job: batch.Job, status: batch.JobStatus, now: int) -> None:
    if jobs.true_condition(status, jobs.FAILURE_TARGET, jobs.SUCCESS_CRITERIA_MET):
        return
    if job.spec.suspend:
        _set_condition(status, jobs.SUSPENDED, "True", "JobSuspended", "Job suspended", now)
        status.ClearField("startTime")
        return
    if jobs.true_condition(status, jobs.SUSPENDED):
        _set_condition(status, jobs.SUSPENDED, "False", "JobResumed", "Job resumed", now)
    if not status.HasField("startTime"):
        status.startTime.seconds = now


def _deadline(job: batch.Job, status: batch.JobStatus) -> int | None:
    if job.spec.suspend or not job.spec.HasField("activeDeadlineSeconds"):
        return None
    # The start is rounded down, and the Job is to have all its time.
    return status.startTime.seconds + job.spec.activeDeadlineSeconds + 1


def _conclude(
    step: JobPlan, decision: Decision, active: Sequence[core.Pod], now: int, *, settled: bool
) -> None:
    """Stops the pods of a Job whose outcome is decided, and sets its conditions.

    The Job becomes Complete or Failed only when it is `settled`: no pod runs, and all are counted.
    """
    _set_condition(step.status, decision.type, "True", decision.reason, decision.message, now)
    failed = decision.type == jobs.FAILURE_TARGET
    if failed:
        step.abort = active[:STEP_MAX]
    else:
        step.stop = active[:STEP_MAX]
    if settled:
        end = jobs.FAILED if failed else jobs.COMPLETE
        _set_condition(step.status, end, "True", decision.reason, decision.message, now)
        if not failed:
            step.status.completionTime.seconds = max(now, step.status.startTime.seconds)


def _wanted(spec: batch.JobSpec, tally: Tally, active: int) -> int:
    if spec.suspend:
        return 0
    if spec.HasField("completions"):
        return max(0, min(spec.parallelism, spec.completions - tally.succeeded))
    # A queue of work is empty once one pod has succeeded.
    return active if tally.succeeded else spec.parallelism


def _scale(
    step: JobPlan,
    job: batch.Job,
    tally: Tally,
    active: Sequence[core.Pod],
    leaving: Sequence[core.Pod],
    now: int,
) -> None:
    """Adds to the step the pods to create or to stop, so that the wanted number runs.

    `leaving` are deleted pods that are not to be replaced yet.
    """
    wanted = _wanted(job.spec, tally, len(active))
    step.stop = _surplus(job, tally, active, wanted)[:STEP_MAX]
    room = min(wanted - len(active) - len(leaving), STEP_MAX)
    if room <= 0 or step.stop:
        return
    if step.streak.retry_at > now and not job.spec.HasField("backoffLimitPerIndex"):
        step.times.append(step.streak.retry_at)
    elif jobs.is_indexed(job.spec):
        _fill_indexes(step, job, tally, {index_of(job, pod) for pod in (*active, *leaving)}, room, now)
    else:
        step.create = [new_pod(job) for _ in range(room)]


def _surplus(job: batch.Job, tally: Tally, active: Sequence[core.Pod], wanted: int) -> list[core.Pod]:
    """Returns the active pods to stop.

    These are pods whose index is closed or invalid, second pods of one index, and then the pods that have
    made the least progress.
    """
    indexed = jobs.is_indexed(job.spec)
    if len(active) > wanted or (indexed and len({index_of(job, pod) for pod in active}) < len(active)):
        active = sorted(active, key=lambda pod: deletion_rank(pod, 0), reverse=True)
    if not indexed:
        return list(active[wanted:])
    closed = tally.completed_indexes | tally.failed_indexes
    kept: set[int] = set()
    surplus = []
    for pod in active:
        index = index_of(job, pod)
        if index is None or index in closed or index in kept or len(kept) >= wanted:
            surplus.append(pod)
        else:
            kept.add(index)
    return surplus


def _fill_indexes(
    step: JobPlan, job: batch.Job, tally: Tally, busy: set[int | None], room: int, now: int
) -> None:
    """Adds pods for the open indexes that have none, up to `room`.

    An index that waits for its retry takes up room too, so that only a few failed pods wait for a successor.
    """
    for index in (tally.completed_indexes | tally.failed_indexes).missing(job.spec.completions):
        if index in busy:
            continue
        last = tally.awaiting.get(index)
        if last is not None and (at := retry_at(last.pod, sum(last.failures), now)) > now:
            step.times.append(at)
        else:
            step.create.append(new_pod(job, index, last.failures if last else (0, 0)))
        room -= 1
        if not room:
            return
