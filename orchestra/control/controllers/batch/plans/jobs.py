"""Decides the next step of a Job: which pods to create and to delete, and its new status.

A pod is *active* if it has neither finished nor been deleted. It has *ended* if it has finished, or is
deleted and kept only by finalizers. Times are seconds since the epoch.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestra.control.controllers.batch.plans import job_counts
from orchestra.control.controllers.batch.plans.job_counts import PODS_PER_RECONCILE_MAX, JobTally
from orchestra.control.controllers.batch.plans.job_pods import (
    FailureStreak,
    PodVerdict,
    blocks_replacement,
    container_failure_count,
    index_of,
    is_lost_in_reboot,
    new_pod,
    retry_at,
)
from orchestra.control.controllers.plans.job_tracking import has_ended
from orchestra.control.controllers.plans.pods import deletion_rank, is_active, is_deleting
from orchestra.objects.copying import copy_of
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.objects.workloads.jobs import FAILURE_TARGET, INTERRUPTED, SUCCESS_CRITERIA_MET, true_condition
from orchestra.pb import batch, core


@dataclass(slots=True)
class JobPlan:
    """One step of a Job.

    The controller first creates the pods, then stores the status, and only then deletes pods and removes
    finalizers.
    """

    # The new status, which does not count the pods of `create` yet.
    status: batch.JobStatus
    # The back-off state, from the pod failures since the last success. It is passed to the next `plan`.
    streak: FailureStreak
    create: list[core.Pod] = field(default_factory=list)
    # The pods to delete that count neither as succeeded nor as failed.
    stop: Sequence[core.Pod] = ()
    # The pods to delete that count as failed, because the Job has failed.
    abort: Sequence[core.Pod] = ()
    # The finished pods to delete, because a reboot has ended them and they count neither way.
    discard: Sequence[core.Pod] = ()
    # The pods whose tracking finalizer is to be removed.
    untrack: Sequence[core.Pod] = ()
    # The times at which the Job needs another reconcile: its deadline, and the ends of back-offs.
    requeue_times: list[int] = field(default_factory=list)


def plan(job: batch.Job, pods: Sequence[core.Pod], streak: FailureStreak, now: int) -> JobPlan:
    """Plans the next step of a Job that has not finished.

    `pods` are the Job's own pods. Pods that have ended and were counted may be left out.
    """
    tally = job_counts.tally_of(job, pods)
    active = [pod for pod in pods if is_active(pod)]
    terminating = [pod for pod in pods if is_deleting(pod) and not has_ended(pod)]
    updated_streak = streak.after(tally.new_endings, now)
    step = JobPlan(copy_of(job.status), updated_streak)
    status = step.status
    _suspend_or_start(job, status, now)
    deadline = _deadline(job, status)
    outcome = _decide_outcome(job, tally, active, is_past_deadline=deadline is not None and now >= deadline)
    step.untrack = job_counts.write_tally(job, tally, status, may_retry=outcome is None)
    step.discard = [pod for pod in step.untrack if is_lost_in_reboot(job, pod)]
    if outcome is None:
        if deadline is not None:
            step.requeue_times.append(deadline)
        _scale(step, job, tally, active, [pod for pod in terminating if blocks_replacement(job, pod)], now)
    else:
        _conclude(step, outcome, active, now, settled=not (active or terminating or step.untrack))
    status.active = len(active)
    status.terminating = len(terminating)
    status.ready = sum(map(is_ready, active))
    if not active:
        status.ClearField("active")
    return step


def _set_condition(
    status: batch.JobStatus, type_: str, value: str, reason: str, message: str, now: int
) -> None:
    condition = next((each for each in status.conditions if each.type == type_), None)
    condition = condition or status.conditions.add(type=type_)
    if condition.status != value:
        condition.status = value
        condition.reason = reason
        condition.message = message
        condition.lastProbeTime.seconds = condition.lastTransitionTime.seconds = now


def _suspend_or_start(job: batch.Job, status: batch.JobStatus, now: int) -> None:
    # With either of these conditions, the Job's outcome is already decided.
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
    # The start time is rounded down to seconds. The extra second ensures that the Job gets its full time.
    return status.startTime.seconds + job.spec.activeDeadlineSeconds + 1


class _JobOutcome(NamedTuple):
    """The outcome of a Job, in the form of its condition SuccessCriteriaMet or FailureTarget."""

    type: str
    reason: str
    message: str


def _decide_outcome(
    job: batch.Job, tally: JobTally, active: Sequence[core.Pod], *, is_past_deadline: bool
) -> _JobOutcome | None:
    """Returns the Job's outcome, or None if it is undecided. `active` is the pods that are still running.

    The reasons and messages are exactly those of Kubernetes, because programs match them. Only the Job of a
    Compose service has another one, INTERRUPTED.
    """
    if existing := true_condition(job.status, FAILURE_TARGET, SUCCESS_CRITERIA_MET):
        return _JobOutcome(existing.type, existing.reason, existing.message)
    if failure := _failure(job.spec, tally, active):
        return _JobOutcome(FAILURE_TARGET, *(_interruption(job, tally) or failure))
    if success := _success(job.spec, tally, active):
        return _JobOutcome(SUCCESS_CRITERIA_MET, *success)
    # The deadline is checked last, so that a Job whose work is done does not fail only because the controller
    # handles it after the deadline.
    if is_past_deadline:
        return _JobOutcome(
            FAILURE_TARGET, "DeadlineExceeded", "Job was active longer than specified deadline"
        )
    return None


def _interruption(job: batch.Job, tally: JobTally) -> tuple[str, str] | None:
    """Returns the reason and the message if the deletion of a pod has failed a Compose service."""
    failed = [ending.pod for ending in tally.new_endings if ending.counts_as_failed]
    if SERVICE_LABEL not in job.metadata.labels or not failed or not all(map(is_deleting, failed)):
        return None
    pod = failed[0]
    cause = next((each for each in pod.status.conditions if each.type == "DisruptionTarget"), None)
    if cause is not None and cause.reason == "EvictionByEvictionAPI":
        return INTERRUPTED, f"A drain of node {pod.spec.nodeName}, or another eviction, has interrupted it"
    return INTERRUPTED, f"Its pod was deleted{f' ({cause.message})' if cause else ''}"


def _failure(spec: batch.JobSpec, tally: JobTally, active: Sequence[core.Pod]) -> tuple[str, str] | None:
    """Returns the reason and the message if the Job has failed."""
    # `tally.failed` and `tally.succeeded` already count these pods.
    for ending in tally.new_endings:
        if ending.verdict is PodVerdict.FAIL_JOB:
            return "PodFailurePolicy", ending.matched_rule
    # With restartPolicy OnFailure, the limit applies separately to the container failures in running pods.
    if max(tally.failed, sum(map(container_failure_count, active))) > spec.backoffLimit:
        return "BackoffLimitExceeded", "Job has reached the specified backoff limit"
    failed_index_count = len(tally.failed_indexes)
    if spec.HasField("maxFailedIndexes") and failed_index_count > spec.maxFailedIndexes:
        return "MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes"
    if failed_index_count and failed_index_count + tally.succeeded >= spec.completions:
        return "FailedIndexes", "Job has failed indexes"
    return None


def _success(spec: batch.JobSpec, tally: JobTally, active: Sequence[core.Pod]) -> tuple[str, str] | None:
    """Returns the reason and the message if the Job has succeeded."""
    for number, rule in enumerate(spec.successPolicy.rules):
        rule_indexes = Indexes.parse(rule.succeededIndexes)
        succeeded_count = (
            rule_indexes.overlap_count(tally.completed_indexes) if rule_indexes else tally.succeeded
        )
        if succeeded_count >= (rule.succeededCount if rule.HasField("succeededCount") else len(rule_indexes)):
            return "SuccessPolicy", f"Matched rules at index {number}"
    if tally.succeeded >= (spec.completions if spec.HasField("completions") else 1) and not active:
        return "CompletionsReached", "Reached expected number of succeeded pods"
    return None


def _conclude(
    step: JobPlan, outcome: _JobOutcome, active: Sequence[core.Pod], now: int, *, settled: bool
) -> None:
    """Stops the pods of a Job whose outcome is decided, and sets its conditions.

    The Job becomes Complete or Failed only when it is `settled`: no pod is running, and all are counted.
    """
    _set_condition(step.status, outcome.type, "True", outcome.reason, outcome.message, now)
    failed = outcome.type == jobs.FAILURE_TARGET
    if failed:
        step.abort = active[:PODS_PER_RECONCILE_MAX]
    else:
        step.stop = active[:PODS_PER_RECONCILE_MAX]
    if settled:
        end = jobs.FAILED if failed else jobs.COMPLETE
        _set_condition(step.status, end, "True", outcome.reason, outcome.message, now)
        if not failed:
            step.status.completionTime.seconds = max(now, step.status.startTime.seconds)


def _desired_active_count(spec: batch.JobSpec, tally: JobTally, active: int) -> int:
    """Returns how many pods should be active."""
    if spec.suspend:
        return 0
    if spec.HasField("completions"):
        return max(0, min(spec.parallelism, spec.completions - tally.succeeded))
    # A Job without `completions` processes a work queue. Once one pod has succeeded, no new pods start.
    return active if tally.succeeded else spec.parallelism


def _scale(
    step: JobPlan,
    job: batch.Job,
    tally: JobTally,
    active: Sequence[core.Pod],
    unreplaceable: Sequence[core.Pod],
    now: int,
) -> None:
    """Adds to the step the pods to create or to stop, so that the desired number is active.

    `unreplaceable` has the terminating pods that must not be replaced until they have stopped.
    """
    wanted = _desired_active_count(job.spec, tally, len(active))
    step.stop = _surplus(job, tally, active, wanted)[:PODS_PER_RECONCILE_MAX]
    free_slots = min(wanted - len(active) - len(unreplaceable), PODS_PER_RECONCILE_MAX)
    if free_slots <= 0 or step.stop:
        return
    if step.streak.retry_at > now and not job.spec.HasField("backoffLimitPerIndex"):
        step.requeue_times.append(step.streak.retry_at)
    elif jobs.is_indexed(job.spec):
        _fill_indexes(
            step, job, tally, {index_of(job, pod) for pod in (*active, *unreplaceable)}, free_slots, now
        )
    else:
        step.create = [new_pod(job) for _ in range(free_slots)]


def _surplus(job: batch.Job, tally: JobTally, active: Sequence[core.Pod], wanted: int) -> list[core.Pod]:
    """Returns the active pods to stop.

    These are pods whose index is invalid or has already succeeded or failed, duplicate pods of one index, and
    beyond the desired number the pods that have made the least progress.
    """
    indexed = jobs.is_indexed(job.spec)
    if len(active) > wanted or (indexed and len({index_of(job, pod) for pod in active}) < len(active)):
        # The pods that are most worth keeping come first. `neighbours=0` turns off the criterion of sibling
        # pods on the same node.
        active = sorted(active, key=lambda pod: deletion_rank(pod, neighbours=0), reverse=True)
    if not indexed:
        return list(active[wanted:])
    finished_indexes = tally.completed_indexes | tally.failed_indexes
    kept: set[int] = set()
    surplus = []
    for pod in active:
        index = index_of(job, pod)
        if index is None or index in finished_indexes or index in kept or len(kept) >= wanted:
            surplus.append(pod)
        else:
            kept.add(index)
    return surplus


def _fill_indexes(
    step: JobPlan,
    job: batch.Job,
    tally: JobTally,
    occupied_indexes: set[int | None],
    free_slots: int,
    now: int,
) -> None:
    """Adds pods for the unfinished indexes that have no pod, up to `free_slots`.

    With backoffLimitPerIndex, an index waits for its own back-off after a failure, and its failed pod keeps
    the finalizer meanwhile. A waiting index counts against `free_slots` as if it had got a pod. Otherwise
    further indexes would start and fail in its place, and ever more failed pods would have to be kept.
    """
    finished_indexes = tally.completed_indexes | tally.failed_indexes
    for index in finished_indexes.missing(job.spec.completions):
        if index in occupied_indexes:
            continue
        last = tally.awaiting_retry.get(index)
        retry_time = now if last is None else retry_at(last.pod, sum(last.failures), now)
        if retry_time > now:
            step.requeue_times.append(retry_time)
        else:
            step.create.append(new_pod(job, index, last.failures if last else (0, 0)))
        free_slots -= 1
        if not free_slots:
            return
