"""Counts each pod of a Job exactly once, even if a master fails at any point.

Counting a pod that has ended takes three writes: its uid enters status.uncountedTerminatedPods, its finalizer
is removed, and the uid is replaced by an increment of a counter. Between any two writes, the pod or the
status shows how far the count has come. A set of indexes needs no uids, since adding an index twice does no
harm.
"""

from collections.abc import Mapping, Sequence

from orchestra.base.records import dataclass
from orchestra.control.controllers.batch.plans.job_pods import (
    Ending,
    Verdict,
    earlier_failures,
    ending_of,
    index_of,
)
from orchestra.control.controllers.plans.job_tracking import has_tracking_finalizer
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.pb import batch, core

# Bounds the uids in a status, and the pods that one step creates or deletes.
STEP_MAX = 500


@dataclass(frozen=True, slots=True)
class Tally:
    """The successes and failures of a Job's pods, including those that its status does not show yet."""

    succeeded: int
    failed: int
    completed_indexes: Indexes
    failed_indexes: Indexes
    # The endings of pods whose uids are not in the status yet.
    fresh: Sequence[Ending]
    # The pods whose uids are in the status, and that still have their finalizer.
    noted: Sequence[core.Pod]
    # The last failed pod of each index, if it has no successor yet. Only that pod knows how often the index
    # has failed.
    awaiting: Mapping[int, Ending]


def tally_of(job: batch.Job, pods: Sequence[core.Pod]) -> Tally:
    """Adds the pods that still have their finalizer to what the status says."""
    status = job.status
    uncounted = job.status.uncountedTerminatedPods
    uids = {*uncounted.succeeded, *uncounted.failed}
    tracked = [pod for pod in pods if has_tracking_finalizer(pod)]
    noted = [pod for pod in tracked if pod.metadata.uid in uids]
    fresh = [end for pod in tracked if pod.metadata.uid not in uids and (end := ending_of(job, pod))]
    failed = status.failed + len(uncounted.failed) + sum(end.counts_as_failed for end in fresh)
    if not jobs.is_indexed(job.spec):
        new = sum(end.verdict is Verdict.SUCCESS for end in fresh)
        return Tally(
            status.succeeded + len(uncounted.succeeded) + new, failed, Indexes(), Indexes(), fresh, noted, {}
        )
    ends = [(index, end) for end in fresh if (index := index_of(job, end.pod)) is not None]
    lost = Indexes.parse(status.failedIndexes).below(job.spec.completions)
    done = Indexes.parse(status.completedIndexes).below(job.spec.completions)
    done |= Indexes.of(index for index, end in ends if end.verdict is Verdict.SUCCESS and index not in lost)
    awaiting = {}
    if job.spec.HasField("backoffLimitPerIndex"):
        lost |= Indexes.of(index for index, end in ends if index not in done and _is_last_try(job, end))
        awaiting = _awaiting(job, tracked, [(i, end) for i, end in ends if i not in done and i not in lost])
    return Tally(len(done), failed, done, lost, fresh, noted, awaiting)


def _is_last_try(job: batch.Job, end: Ending) -> bool:
    return end.verdict is Verdict.FAIL_INDEX or end.failures[0] > job.spec.backoffLimitPerIndex


def _awaiting(
    job: batch.Job, pods: Sequence[core.Pod], ends: Sequence[tuple[int, Ending]]
) -> dict[int, Ending]:
    last = {index: end for index, end in sorted(ends, key=lambda pair: pair[1].failures) if any(end.failures)}
    ended = {end.pod.metadata.uid for _, end in ends}
    for pod in pods:
        index = index_of(job, pod)
        if index in last and pod.metadata.uid not in ended and earlier_failures(pod) >= last[index].failures:
            del last[index]
    return last


def record(job: batch.Job, tally: Tally, status: batch.JobStatus, *, retries: bool) -> list[core.Pod]:
    """Writes the tally into `status`, which is a private copy.

    Returns the pods whose finalizer is to be removed once that status is stored. `retries` says whether
    failed indexes may still get another pod.
    """
    indexed = jobs.is_indexed(job.spec)
    uncounted = status.uncountedTerminatedPods
    noted = {pod.metadata.uid for pod in tally.noted}
    for counter, uids in (("succeeded", uncounted.succeeded), ("failed", uncounted.failed)):
        kept = [uid for uid in uids if uid in noted]
        if len(kept) < len(uids):
            setattr(status, counter, getattr(status, counter) + len(uids) - len(kept))
            uids[:] = kept
    held = {end.pod.metadata.uid for end in tally.awaiting.values() if retries}
    taken = [end for end in tally.fresh if end.pod.metadata.uid not in held][: max(0, STEP_MAX - len(noted))]
    for end in taken:
        if end.counts_as_failed:
            uncounted.failed.append(end.pod.metadata.uid)
        elif end.verdict is Verdict.SUCCESS and not indexed:
            uncounted.succeeded.append(end.pod.metadata.uid)
    if indexed and (tally.succeeded or status.succeeded):
        status.succeeded = tally.succeeded
        status.completedIndexes = str(tally.completed_indexes)
    if job.spec.HasField("backoffLimitPerIndex"):
        status.failedIndexes = str(tally.failed_indexes)
    return [*tally.noted, *(end.pod for end in taken)]
