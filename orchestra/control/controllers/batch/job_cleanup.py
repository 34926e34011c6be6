"""The two controllers that clean up after Jobs.

`StrayPodsReconciler` removes the Job tracking finalizer from *stray* pods, which no Job will ever count.
`ExpiredJobsReconciler` is Kubernetes' TTL-after-finished controller: it deletes finished Jobs after
ttlSecondsAfterFinished.
"""

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.batch.plans.cron_jobs import is_recorded
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
    requeue_at_unix_time,
)
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.control.controllers.plans.job_tracking import has_tracking_finalizer, remove_tracking_finalizer
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.informers import BY_CONTROLLER
from orchestra.informers.change_detection import METADATA
from orchestra.objects.kinds import CRON_JOB, JOB, POD
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core

# How soon to check again whether a CronJob's status has recorded an expired Job.
_CRON_STATUS_POLL_NS = 100_000_000


def _still_counts_pods(job: batch.Job | None, uid: str) -> bool:
    """Whether `job` has this uid and may still count its pods.

    A Job counts its pods until it finishes or its deletion begins. A Job whose spec.managedBy names an
    external controller is assumed to count them as long as it exists.
    """
    if job is None or job.metadata.uid != uid:
        return False
    return jobs.may_run_pods(job) or not jobs.has_built_in_controller(job)


class StrayPodsReconciler:
    """Removes the tracking finalizer from pods whose Job is gone, has finished, or no longer owns them."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._jobs = context.informers.of(JOB)
        self._pods = context.informers.of(POD)
        self.informers = (self._jobs, self._pods)
        self._pods.subscribe(self._pod_changed, parts=METADATA)
        self._jobs.subscribe(self._job_changed)

    def all_keys(self) -> list[Key]:
        """Returns the keys of all stray pods."""
        return [key_of(pod) for pod in self._pods.list() if self._is_stray(pod)]

    def _is_stray(self, pod: core.Pod) -> bool:
        if not has_tracking_finalizer(pod):
            return False
        owner = controller_of(pod.metadata)
        return owner is None or not _still_counts_pods(
            self._jobs.get(pod.metadata.namespace, owner.name), owner.uid
        )

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if new is not None and self._is_stray(new):
            self.queue.add(key_of(new))

    def _job_changed(self, old: batch.Job | None, new: batch.Job | None) -> None:
        if old is not None and not _still_counts_pods(new, old.metadata.uid):
            for pod in self._pods.by_index(BY_CONTROLLER, old.metadata.uid):
                self._pod_changed(None, pod)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Removes the tracking finalizer from one pod, if no Job will count it."""
        pod = self._pods.get(*key)
        if pod is None:
            return DONE
        # The pod's Job may be missing from the cache of Jobs only because that cache is behind. So wait until
        # it has all changes up to the store revision at which the pod was last written.
        await self._jobs.wait_revision(int(pod.metadata.resourceVersion))

        def change(live: core.Pod) -> bool:
            return (
                live.metadata.ownerReferences == pod.metadata.ownerReferences
                and remove_tracking_finalizer(live)
            )

        if self._is_stray(pod):
            await unless_gone(self._objects.mutate(POD, *key, change, uid=pod.metadata.uid))
        return DONE


def _expiry_time(job: batch.Job | None) -> int | None:
    """Returns the Unix time at which a finished Job is to be deleted, or None if there is no such time."""
    if (
        job is None
        or not job.spec.HasField("ttlSecondsAfterFinished")
        or job.metadata.HasField("deletionTimestamp")
    ):
        return None
    end = jobs.finished_condition(job)
    return None if end is None else end.lastTransitionTime.seconds + job.spec.ttlSecondsAfterFinished


class ExpiredJobsReconciler:
    """Deletes Jobs ttlSecondsAfterFinished after their end."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._jobs = context.informers.of(JOB)
        self._crons = context.informers.of(CRON_JOB)
        self.informers = (self._jobs, self._crons)
        self._jobs.subscribe(self._job_changed)

    def all_keys(self) -> list[Key]:
        """Returns the keys of all finished Jobs that have a time to live."""
        return [key_of(job) for job in self._jobs.list() if _expiry_time(job) is not None]

    def _job_changed(self, old: batch.Job | None, new: batch.Job | None) -> None:
        if new is not None and _expiry_time(new) is not None:
            self.queue.add(key_of(new))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Deletes a Job if its time to live has expired, and otherwise requeues it for that time, if any."""
        job = self._jobs.get(*key)
        now_ns = self._clock.wall_ns()
        expiry = _expiry_time(job)
        if job is None or expiry is None or expiry * NS_PER_SECOND > now_ns:
            return requeue_at_unix_time(expiry, now_ns)
        if self._is_needed_by_cron_job(job):
            return ReconcileResult(requeue_after_ns=_CRON_STATUS_POLL_NS)
        # The deletion fails if the Job has changed, because its time to live may have been extended.
        await unless_gone(self._objects.delete(JOB, *key, delete_options(job, unchanged=True)))
        return DONE

    def _is_needed_by_cron_job(self, job: batch.Job) -> bool:
        """Whether the Job must stay because its CronJob's status has not recorded it yet.

        It is recorded once lastScheduleTime has reached the Job's scheduled time and, if the Job succeeded,
        lastSuccessfulTime has reached its completion time. If the Job were deleted earlier, the CronJob could
        start it a second time.
        """
        owner = controller_of(job.metadata)
        cron = self._crons.get(job.metadata.namespace, owner.name) if owner is not None else None
        if owner is None or cron is None or cron.metadata.uid != owner.uid:
            return False
        return not cron.metadata.HasField("deletionTimestamp") and not is_recorded(cron, job)
