"""The CronJob controller, which starts Jobs on a schedule and deletes old ones.

The plan decides which Job is due. This module performs the writes, records the events, and sets a timer for
the next scheduled time.
"""

from collections.abc import Sequence

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.batch.plans import cron_jobs
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
    requeue_at_unix_time,
)
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating, unless_gone
from orchestra.control.controllers.plans.ownership import controller_of
from orchestra.informers import BY_CONTROLLER, latest
from orchestra.objects.kinds import CRON_JOB, JOB
from orchestra.objects.workloads import jobs
from orchestra.pb import batch


class CronJobsReconciler:
    """Creates a Job at each time of a schedule, and deletes old ones."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._recorder = context.recorder("cronjob-controller")
        self._crons = context.informers.of(CRON_JOB)
        self._jobs = context.informers.of(JOB)
        self.informers = (self._crons, self._jobs)
        # The last notice of each CronJob, kept so that the same notice is recorded as an event only once.
        self._notices: dict[Key, cron_jobs.Notice] = {}
        # For each CronJob, the uids of the running Jobs for which UnexpectedJob was recorded.
        self._unexpected: dict[Key, set[str]] = {}
        self._crons.subscribe(lambda old, new: self.queue.add(key_of(latest(old, new))))
        self._jobs.subscribe(self._job_changed)

    def all_keys(self) -> list[Key]:
        return [key_of(cron) for cron in self._crons.list()]

    def _job_changed(self, old: batch.Job | None, new: batch.Job | None) -> None:
        for job in filter(None, (old, new)):
            owner = controller_of(job.metadata)
            if owner is not None and owner.kind == CRON_JOB.kind:
                self.queue.add((job.metadata.namespace, owner.name))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Updates the status, deletes old Jobs, and then starts the Job that is due."""
        await self._writes.wait_until_cached(key, *self.informers)
        cron = self._crons.get(*key)
        if cron is None or cron.metadata.HasField("deletionTimestamp"):
            self._notices.pop(key, None)
            self._unexpected.pop(key, None)
            return DONE
        owned = [
            job
            for job in self._jobs.by_index(BY_CONTROLLER, cron.metadata.uid)
            if job.metadata.namespace == key[0]
        ]
        await self._write_status(cron, owned)
        self._report_unexpected(cron, owned)
        plan = cron_jobs.plan(cron, owned, self._clock.wall_ns() // NS_PER_SECOND)
        # The timer is set before the writes, so that the next Job starts on time even if these writes fail.
        # The wait is at most one minute, so that an adjustment of the wall clock is noticed in time.
        wait_ns = requeue_at_unix_time(plan.next_time, self._clock.wall_ns()).requeue_after_ns
        if wait_ns is not None:
            self.queue.add_after(key, wait_ns / NS_PER_SECOND)
        for job in (*cron_jobs.jobs_beyond_history_limits(cron, owned), *plan.replace):
            await self._delete(cron, job)
        if plan.notice is not None and plan.notice != self._notices.get(key):
            self._notices[key] = plan.notice
            self._recorder.record(cron, *plan.notice)
        if plan.create is not None:
            await self._create(cron, plan.create)
        return DONE

    def _report_unexpected(self, cron: batch.CronJob, owned: Sequence[batch.Job]) -> None:
        """Records one event for each running Job that was not started by the schedule."""
        unexpected = [
            job
            for job in owned
            if jobs.finished_condition(job) is None and not cron_jobs.is_active(cron, job)
        ]
        reported_uids = self._unexpected.pop(key_of(cron), set())
        for job in unexpected:
            if job.metadata.uid not in reported_uids:
                message = f"Saw a job that the controller did not create or forgot: {job.metadata.name}"
                self._recorder.record(cron, "Warning", "UnexpectedJob", message)
        if unexpected:
            self._unexpected[key_of(cron)] = {job.metadata.uid for job in unexpected}

    async def _delete(self, cron: batch.CronJob, job: batch.Job) -> None:
        key = key_of(cron)
        name = job.metadata.name
        try:
            deleted = await unless_gone(self._writes.delete(key, job))
        except ApiError as error:
            self._recorder.record(cron, "Warning", "FailedDelete", f"Error deleting job {name}: {error}")
            raise
        if deleted is None:
            return
        self._recorder.record(cron, "Normal", "SuccessfulDelete", f"Deleted job {name}")

        def remove_from_active(live: batch.CronJob) -> None:
            kept = [each for each in live.status.active if each.uid != job.metadata.uid]
            del live.status.active[:]
            live.status.active.extend(kept)

        if jobs.finished_condition(job) is None:
            # Without this, the next reconcile would record a MissingJob event for the deleted Job.
            await unless_gone(self._writes.mutate(key, cron, remove_from_active, subresource="status"))

    async def _create(self, cron: batch.CronJob, job: batch.Job) -> None:
        key = key_of(cron)
        scheduled_time = cron_jobs.scheduled_at(job)
        try:
            job = await self._writes.create(key, job, made_from=cron)
        except ApiError as error:
            if not is_namespace_terminating(error):
                self._recorder.record(cron, "Warning", "FailedCreate", f"Error creating job: {error}")
            raise
        self._recorder.record(cron, "Normal", "SuccessfulCreate", f"Created job {job.metadata.name}")

        def record_job(live: batch.CronJob) -> None:
            live.status.lastScheduleTime.seconds = scheduled_time
            # `status_of` builds `active` from `owned` alone, so this has at most the reference to `job`.
            references_to_job = cron_jobs.status_of(live, owned=[job]).active
            live.status.active.extend(references_to_job)

        # The status records the Job at once. Otherwise, if a user deleted the Job before the next reconcile,
        # it would be created again for the same scheduled time.
        await unless_gone(self._writes.mutate(key, cron, record_job, subresource="status"))

    async def _write_status(self, cron: batch.CronJob, owned: Sequence[batch.Job]) -> None:
        status = cron_jobs.status_of(cron, owned)
        if status == cron.status:
            return
        await self._writes.write_status(key_of(cron), cron, status)
        were_active = {reference.uid for reference in cron.status.active}
        for job in owned:
            if job.metadata.uid not in were_active:
                continue
            finished = jobs.finished_condition(job)
            if finished is not None:
                message = f"Saw completed job: {job.metadata.name}, condition: {finished.type}"
                self._recorder.record(cron, "Normal", "SawCompletedJob", message)
        async for reference in iterate_time_sliced(cron.status.active):
            cached = self._jobs.get(cron.metadata.namespace, reference.name)
            if cached is None or cached.metadata.uid != reference.uid:
                self._recorder.record(
                    cron, "Normal", "MissingJob", f"Active job went missing: {reference.name}"
                )
