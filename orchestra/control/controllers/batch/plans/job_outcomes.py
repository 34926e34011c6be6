"""Decides whether a Job has succeeded or failed.

The reasons and messages are exactly those of Kubernetes, because programs match them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from orchestra.control.controllers.batch.plans.job_counts import Tally
from orchestra.control.controllers.batch.plans.job_pods import Verdict, failures_in_place
from orchestra.objects.workloads.indexes import Indexes
from orchestra.objects.workloads.jobs import FAILURE_TARGET, SUCCESS_CRITERIA_MET, true_condition
from orchestra.pb import batch, core


class Decision(NamedTuple):
    """The outcome of a Job, as its condition SuccessCriteriaMet or FailureTarget."""

    type: str
    reason: str
    message: str


def decide(job: batch.Job, tally: Tally, active: Sequence[core.Pod], *, late: bool) -> Decision | None:
    """Returns the Job's outcome, or None while it goes on. `late` means that its deadline has passed."""
    if made := true_condition(job.status, FAILURE_TARGET, SUCCESS_CRITERIA_MET):
        return Decision(made.type, made.reason, made.message)
    if failure := _failure(job.spec, tally, active):
        return Decision(FAILURE_TARGET, *failure)
    if success := _success(job.spec, tally, active):
        return Decision(SUCCESS_CRITERIA_MET, *success)
    # The deadline is checked last, so that finished work does not fail because a master sees it late.
    if late:
        return Decision(FAILURE_TARGET, "DeadlineExceeded", "Job was active longer than specified deadline")
    return None


def _failure(spec: batch.JobSpec, tally: Tally, active: Sequence[core.Pod]) -> tuple[str, str] | None:
    for end in tally.fresh:
        if end.verdict is Verdict.FAIL_JOB:
            return "PodFailurePolicy", end.why
    if max(tally.failed, sum(map(failures_in_place, active))) > spec.backoffLimit:
        return "BackoffLimitExceeded", "Job has reached the specified backoff limit"
    lost = len(tally.failed_indexes)
    if spec.HasField("maxFailedIndexes") and lost > spec.maxFailedIndexes:
        return "MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes"
    if lost and lost + tally.succeeded >= spec.completions:
        return "FailedIndexes", "Job has failed indexes"
    return None


def _success(spec: batch.JobSpec, tally: Tally, active: Sequence[core.Pod]) -> tuple[str, str] | None:
    for number, rule in enumerate(spec.successPolicy.rules):
        named = Indexes.parse(rule.succeededIndexes)
        have = named.overlap_count(tally.completed_indexes) if named else tally.succeeded
        if have >= (rule.succeededCount if rule.HasField("succeededCount") else len(named)):
            return "SuccessPolicy", f"Matched rules at index {number}"
    if tally.succeeded >= (spec.completions if spec.HasField("completions") else 1) and not active:
        return "CompletionsReached", "Reached expected number of succeeded pods"
    return None
