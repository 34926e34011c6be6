"""The Job controller, which runs pods until a Job has succeeded or failed.

The plan decides each step: the new status, and the pods to create and delete. This module performs the step.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, Conflict, NotFound, PreconditionFailed
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.batch.plans import job_pods
from orchestra.control.controllers.batch.plans.job_pods import FailureStreak
from orchestra.control.controllers.batch.plans.jobs import JobPlan, plan
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    cooldown_ns_while_starting,
    key_of,
    requeue_at_unix_time,
)
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.control.controllers.plans.job_tracking import (
    add_tracking_finalizer,
    has_ended,
    has_tracking_finalizer,
    remove_tracking_finalizer,
)
from orchestra.control.controllers.plans.ownership import OwnershipPlan, controller_of, plan_ownership
from orchestra.control.controllers.plans.pods import PodActions, is_active, is_relevant_pod_change
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.control.controllers.workloads.pod_control import PodControl
from orchestra.informers import BY_CONTROLLER
from orchestra.objects.generic import lifecycle
from orchestra.objects.kinds import JOB, POD
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core

# The name of the index that lists, by their Job's uid, the "unsettled" pods: those that still run, or whose
# success or failure is not counted yet. A step reads only these, so the other pods cost nothing.
_UNSETTLED_INDEX = "unsettled"


def _unsettled_pod_keys(pod: core.Pod) -> Iterable[str]:
    owner = controller_of(pod.metadata)
    if owner is None or owner.kind != JOB.kind or (has_ended(pod) and not has_tracking_finalizer(pod)):
        return ()
    return (owner.uid,)


def _is_relevant_change(old: core.Pod | None, new: core.Pod | None) -> bool:
    if old is None or new is None or is_relevant_pod_change(old, new):
        return True
    properties = (has_tracking_finalizer, has_ended, job_pods.container_failure_count)
    return any(property_of(old) != property_of(new) for property_of in properties)


@dataclass(slots=True)
class _JobState:
    """What the controller keeps only in memory about a running Job, and loses in a restart or failover."""

    # The Job's uid.
    uid: str
    # The consecutive failures, which determine the back-off before the next pod.
    streak: FailureStreak
    # The pods whose creation was attempted but that the informer has not shown yet: name -> generateName.
    unconfirmed_names: dict[str, str] = field(default_factory=dict)


class JobsReconciler:
    """Runs the pods of every Job until it has succeeded or failed."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._rng = context.rng
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, JOB, POD, self.queue, self._writes, _is_relevant_change, may_adopt=jobs.may_run_pods
        )
        self._jobs = self._dependents.owners
        self._pods = self._dependents.cache
        self._pods.add_index(_UNSETTLED_INDEX, _unsettled_pod_keys)
        self._recorder = context.recorder("job-controller")
        # It needs no back-off, because `plan` applies the Job's own.
        self._control = PodControl(
            context, self._dependents, self._writes, backoff=None, recorder=self._recorder
        )
        self._states: dict[Key, _JobState] = {}
        self.informers = (self._jobs, self._pods)

    def all_keys(self) -> list[Key]:
        """Returns the keys of all Jobs that have not finished."""
        return [key_of(job) for job in self._jobs.list() if jobs.may_run_pods(job)]

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Counts the pods that have ended, and creates or stops others."""
        await self._writes.wait_until_cached(key, *self.informers)
        job = self._jobs.get(*key)
        # With spec.managedBy, a Job can ask for another controller than the built-in one.
        if job is None or not jobs.may_run_pods(job) or not jobs.has_built_in_controller(job):
            self._states.pop(key, None)
            return DONE
        unsettled = [
            pod
            for pod in self._pods.by_index(_UNSETTLED_INDEX, job.metadata.uid)
            if pod.metadata.namespace == key[0]
        ]
        # Only active pods are adopted: a pod that has ended may have been counted by an earlier owner.
        orphans = self._dependents.orphans_for(job)
        ownership = plan_ownership(job, unsettled + orphans, may_adopt=is_active)
        if await self._adopt_and_track(job, ownership):
            return ReconcileResult(requeue_after_ns=0)
        state = self._state_of(job)
        now_ns = self._clock.wall_ns()
        step = plan(job, ownership.owned, state.streak, now_ns // NS_PER_SECOND)
        state.streak = step.streak
        self._assign_names(key[0], step.create, state)
        # The timer is set before the writes, so that the Job's deadline is enforced even if they fail.
        wait_ns = requeue_at_unix_time(min(step.requeue_times, default=None), now_ns).requeue_after_ns
        if wait_ns is not None:
            self.queue.add_after(key, wait_ns / NS_PER_SECOND)
        await self._apply_step(job, step)
        # A Job with many pods is not reconciled again for a moment, so that many changes cost one reconcile.
        cooldown_ns = cooldown_ns_for(len(unsettled))
        if not step.create:
            cooldown_ns = max(cooldown_ns, cooldown_ns_while_starting(step.status.active - step.status.ready))
        return ReconcileResult(cooldown_ns=cooldown_ns)

    async def _adopt_and_track(self, job: batch.Job, ownership: OwnershipPlan[core.Pod]) -> bool:
        """Adopts and releases pods, and adds the finalizer to active pods. Returns whether it wrote."""
        # If there are pods to adopt, any other pods that lack the finalizer get it in the next reconcile.
        needing_finalizer = list(ownership.adopt)
        if not needing_finalizer:
            needing_finalizer = [
                pod for pod in ownership.owned if is_active(pod) and not has_tracking_finalizer(pod)
            ]
        await self._dependents.adopt_and_release(job, ownership)
        await run_in_batches(
            [
                partial(self._writes.mutate, key_of(job), pod, add_tracking_finalizer)
                for pod in needing_finalizer
            ]
        )
        return bool(needing_finalizer or ownership.release)

    def _state_of(self, job: batch.Job) -> _JobState:
        """Returns a Job's in-memory state. If it has none, the back-off is rebuilt from the Job's pods."""
        key = key_of(job)
        uid = job.metadata.uid
        if key not in self._states or self._states[key].uid != uid:
            outcomes = (job_pods.ending_of(job, pod) for pod in self._pods.by_index(BY_CONTROLLER, uid))
            now = self._clock.wall_ns() // NS_PER_SECOND
            # Replay the outcomes, starting from a streak of no failures.
            streak = FailureStreak().after(filter(None, outcomes), now)
            self._states[key] = _JobState(uid, streak)
        return self._states[key]

    def _assign_names(self, namespace: str, pods: Sequence[core.Pod], state: _JobState) -> None:
        """Generates the names of new pods from their generateName, which the API server would otherwise do.

        A create that timed out may still succeed. Its retry gets the same name, so that no extra pod results.
        """
        # The names of such unconfirmed creates, by generateName.
        reusable_names: defaultdict[str, list[str]] = defaultdict(list)
        for name, generate_name in list(state.unconfirmed_names.items()):
            if self._pods.get(namespace, name) is None:
                reusable_names[generate_name].append(name)
            else:
                del state.unconfirmed_names[name]
        for pod in pods:
            generate_name = pod.metadata.generateName
            suffix = "".join(
                self._rng.choices(lifecycle.SUFFIX_ALPHABET, k=lifecycle.GENERATED_SUFFIX_LENGTH)
            )
            pod.metadata.name = (
                reusable_names[generate_name].pop(0)
                if reusable_names[generate_name]
                else lifecycle.generate_name(generate_name, suffix)
            )
            state.unconfirmed_names[pod.metadata.name] = generate_name

    async def _apply_step(self, job: batch.Job, step: JobPlan) -> None:
        """Performs a step. Finalizers are removed and pods are deleted only after the status is stored."""
        creations = await self._control.apply(job, PodActions(create=tuple(step.create)))
        if creations.created:
            step.status.active += len(creations.created)
        if step.status != job.status:
            await self._writes.write_status(key_of(job), job, step.status)
            self._record_condition_events(job, step.status)
        # This comes first, because a finished pod without its finalizer is not looked at again.
        await run_in_batches([partial(self._discard, job, pod) for pod in step.discard])
        await run_in_batches([partial(self._untrack, job, pod) for pod in step.untrack])
        await run_in_batches([partial(self._stop, job, pod) for pod in step.stop])
        # These pods count as failed, unlike those that `_stop` deletes.
        aborted = await self._control.apply(job, PodActions(delete=tuple(step.abort)))
        if error := creations.error or aborted.error:
            raise error

    async def _discard(self, job: batch.Job, pod: core.Pod) -> None:
        await unless_gone(self._writes.delete(key_of(job), pod))

    async def _untrack(self, job: batch.Job, pod: core.Pod) -> None:
        await unless_gone(self._writes.mutate(key_of(job), pod, remove_tracking_finalizer))

    async def _stop(self, job: batch.Job, pod: core.Pod) -> None:
        """Deletes a pod so that it counts as neither success nor failure, unless it has just ended by itself.

        Raises: PreconditionFailed when the pod changes meanwhile.
        """
        key = key_of(job)
        try:
            marked = await self._writes.mutate(key, pod, job_pods.mark_stopped)
            if not is_active(marked):
                return
            await self._writes.delete(key, marked, unchanged=True)
        except NotFound:
            return
        except ApiError as error:
            if not isinstance(error, Conflict | PreconditionFailed):
                self._recorder.record(job, "Warning", "FailedDelete", f"Error deleting: {error}")
            raise
        self._recorder.record(job, "Normal", "SuccessfulDelete", f"Deleted pod: {pod.metadata.name}")

    def _record_condition_events(self, job: batch.Job, status: batch.JobStatus) -> None:
        """Records an event for each condition that is new in `status`."""
        for each in status.conditions:
            if each in job.status.conditions:
                continue
            if each.type == jobs.COMPLETE:
                if job.spec.HasField("completions") and status.succeeded > job.spec.completions:
                    message = "Too many succeeded pods running after completion count reached"
                    self._recorder.record(job, "Warning", "TooManySucceededPods", message)
                self._recorder.record(job, "Normal", "Completed", "Job completed")
            elif each.type == jobs.FAILED:
                self._recorder.record(job, "Warning", each.reason, each.message)
            elif each.type == jobs.SUSPENDED:
                self._recorder.record(job, "Normal", each.reason.removeprefix("Job"), each.message)
