"""Counts each pod of a Job exactly once as a success or a failure, even if the controller crashes.

This is Kubernetes' job tracking with finalizers. Counting a pod that has ended takes three writes:

1. Its uid is added to status.uncountedTerminatedPods.
2. Its tracking finalizer is removed, after which the pod may disappear.
3. The uid is removed from the status, and status.succeeded or status.failed is incremented.

Between any two writes, the pod and the status show which step is next. The successes of an Indexed Job need
no uids, because adding an index to status.completedIndexes twice does no harm.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.control.controllers.batch.plans.job_pods import (
    PodEnding,
    PodVerdict,
    earlier_failures,
    ending_of,
    index_of,
)
from orchestra.control.controllers.plans.job_tracking import has_tracking_finalizer
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.pb import batch, core

# The most uids in status.uncountedTerminatedPods, and the most pods that one reconcile creates or deletes.
PODS_PER_RECONCILE_MAX = 500


@dataclass(frozen=True, slots=True)
class JobTally:
    """The successes and failures of a Job's pods, including those that its status does not show yet."""

    succeeded: int
    failed: int
    completed_indexes: Indexes
    failed_indexes: Indexes
    # The pods that have ended, and whose uids are not in the status yet (before write 1).
    new_endings: Sequence[PodEnding]
    # The pods whose uids are in the status, and that still have their finalizer (before write 2).
    listed_in_status: Sequence[core.Pod]
    # With backoffLimitPerIndex: the last failed pod of each index that has no replacement yet. That pod has
    # to keep its finalizer, because only its annotations record how often the index has failed.
    awaiting_retry: Mapping[int, PodEnding]


def tally_of(job: batch.Job, pods: Sequence[core.Pod]) -> JobTally:
    """Adds the ended pods that still have their finalizer to the counts in the Job's status."""
    status = job.status
    uncounted = job.status.uncountedTerminatedPods
    uids = {*uncounted.succeeded, *uncounted.failed}
    tracked = [pod for pod in pods if has_tracking_finalizer(pod)]
    listed_in_status = [pod for pod in tracked if pod.metadata.uid in uids]
    endings = (ending_of(job, pod) for pod in tracked if pod.metadata.uid not in uids)
    new_endings = [ending for ending in endings if ending is not None]
    failed = status.failed + len(uncounted.failed) + sum(ending.counts_as_failed for ending in new_endings)
    if not jobs.is_indexed(job.spec):
        new_successes = sum(ending.verdict is PodVerdict.SUCCESS for ending in new_endings)
        succeeded = status.succeeded + len(uncounted.succeeded) + new_successes
        return JobTally(succeeded, failed, Indexes(), Indexes(), new_endings, listed_in_status, {})
    indexed_endings = [
        (index, ending) for ending in new_endings if (index := index_of(job, ending.pod)) is not None
    ]
    failed_indexes = Indexes.parse(status.failedIndexes).below(job.spec.completions)
    completed_indexes = Indexes.parse(status.completedIndexes).below(job.spec.completions)
    completed_indexes |= Indexes.of(
        index
        for index, ending in indexed_endings
        if ending.verdict is PodVerdict.SUCCESS and index not in failed_indexes
    )
    awaiting_retry = {}
    if job.spec.HasField("backoffLimitPerIndex"):
        failed_indexes |= Indexes.of(
            index
            for index, ending in indexed_endings
            if index not in completed_indexes and _is_last_try(job, ending)
        )
        still_open = [
            (index, ending)
            for index, ending in indexed_endings
            if index not in completed_indexes and index not in failed_indexes
        ]
        awaiting_retry = _failures_awaiting_retry(job, tracked, still_open)
    return JobTally(
        len(completed_indexes),
        failed,
        completed_indexes,
        failed_indexes,
        new_endings,
        listed_in_status,
        awaiting_retry,
    )


def _is_last_try(job: batch.Job, ending: PodEnding) -> bool:
    """Whether this pod's ending makes its completion index fail permanently."""
    counted_failures, _ = ending.failures
    return ending.verdict is PodVerdict.FAIL_INDEX or counted_failures > job.spec.backoffLimitPerIndex


def _failures_awaiting_retry(
    job: batch.Job, pods: Sequence[core.Pod], indexed_endings: Sequence[tuple[int, PodEnding]]
) -> dict[int, PodEnding]:
    """Returns the last failed pod of each index that has no replacement pod yet.

    A replacement is created with the failed pod's `failures` as its `earlier_failures`. So a pod of the same
    index is a replacement if its `earlier_failures` are at least that high.
    """
    last = {
        index: ending
        for index, ending in sorted(indexed_endings, key=lambda pair: pair[1].failures)
        if any(ending.failures)
    }
    ended = {ending.pod.metadata.uid for _, ending in indexed_endings}
    for pod in pods:
        index = index_of(job, pod)
        if index in last and pod.metadata.uid not in ended and earlier_failures(pod) >= last[index].failures:
            del last[index]
    return last


def write_tally(
    job: batch.Job, tally: JobTally, status: batch.JobStatus, *, may_retry: bool
) -> list[core.Pod]:
    """Writes the tally into `status`, which must be the caller's own copy.

    Returns the pods whose finalizer is to be removed once that status is stored. `may_retry` is False once
    the Job's outcome is decided. Then even the pods in `tally.awaiting_retry` lose their finalizer.
    """
    indexed = jobs.is_indexed(job.spec)
    uncounted = status.uncountedTerminatedPods
    listed_in_status = {pod.metadata.uid for pod in tally.listed_in_status}
    # Write 3: a uid whose pod no longer has the finalizer moves into the counter.
    for counter, uids in (("succeeded", uncounted.succeeded), ("failed", uncounted.failed)):
        kept = [uid for uid in uids if uid in listed_in_status]
        if len(kept) < len(uids):
            setattr(status, counter, getattr(status, counter) + len(uids) - len(kept))
            uids[:] = kept
    # Write 1: add the uids of newly ended pods, except for pods that must stay until their index is retried.
    retained_uids = {ending.pod.metadata.uid for ending in tally.awaiting_retry.values() if may_retry}
    countable = [ending for ending in tally.new_endings if ending.pod.metadata.uid not in retained_uids]
    free_slots = max(0, PODS_PER_RECONCILE_MAX - len(listed_in_status))
    counted_now = countable[:free_slots]
    for ending in counted_now:
        if ending.counts_as_failed:
            uncounted.failed.append(ending.pod.metadata.uid)
        elif ending.verdict is PodVerdict.SUCCESS and not indexed:
            uncounted.succeeded.append(ending.pod.metadata.uid)
    if indexed and (tally.succeeded or status.succeeded):
        status.succeeded = tally.succeeded
        status.completedIndexes = str(tally.completed_indexes)
    if job.spec.HasField("backoffLimitPerIndex"):
        status.failedIndexes = str(tally.failed_indexes)
    return [*tally.listed_in_status, *(ending.pod for ending in counted_now)]
