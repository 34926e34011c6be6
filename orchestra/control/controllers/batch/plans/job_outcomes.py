"""Decides whether a Job has succeeded or failed, from the counts of its pods.

The reasons and messages are exactly those of Kubernetes, because programs match them. Only the Job of a
Compose service has another one, INTERRUPTED.
"""

from collections.abc import Sequence
from typing import NamedTuple

from orchestra.control.controllers.batch.plans.job_counts import JobTally
from orchestra.control.controllers.batch.plans.job_pods import PodVerdict, container_failure_count
from orchestra.control.controllers.plans.pods import is_deleting
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads.indexes import Indexes
from orchestra.objects.workloads.jobs import FAILURE_TARGET, INTERRUPTED, SUCCESS_CRITERIA_MET, true_condition
from orchestra.pb import batch, core


class JobOutcome(NamedTuple):
    """The outcome of a Job, in the form of its condition SuccessCriteriaMet or FailureTarget."""

    type: str
    reason: str
    message: str


def decide_outcome(
    job: batch.Job, tally: JobTally, active: Sequence[core.Pod], *, is_past_deadline: bool
) -> JobOutcome | None:
    """Returns the Job's outcome, or None if it is undecided. `active` is the pods that are still running."""
    if existing := true_condition(job.status, FAILURE_TARGET, SUCCESS_CRITERIA_MET):
        return JobOutcome(existing.type, existing.reason, existing.message)
    if failure := _failure(job.spec, tally, active):
        return JobOutcome(FAILURE_TARGET, *(_interruption(job, tally) or failure))
    if success := _success(job.spec, tally, active):
        return JobOutcome(SUCCESS_CRITERIA_MET, *success)
    # The deadline is checked last, so that a Job whose work is done does not fail only because the controller
    # handles it after the deadline.
    if is_past_deadline:
        return JobOutcome(FAILURE_TARGET, "DeadlineExceeded", "Job was active longer than specified deadline")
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
