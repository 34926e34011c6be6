"""The Job controller: runs pods until a Job's work is done. `plans/jobs.py` decides each step."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import field
from functools import partial

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, Conflict, NotFound, PreconditionFailed
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.batch.plans import job_pods
from orchestra.control.controllers.batch.plans.job_pods import Streak
from orchestra.control.controllers.batch.plans.jobs import JobPlan, plan
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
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
from orchestra.objects.generic import lifecycle
from orchestra.objects.kinds import JOB, POD
from orchestra.objects.workloads import jobs
from orchestra.pb import batch, core
from orchestra.store.informer import BY_CONTROLLER

# This index lists, by their Job's uid, the pods that still run or are not counted yet. A step reads only
# these, so pods that were counted cost it nothing.
_UNSETTLED = "unsettled"


def _unsettled(pod: core.Pod) -> Iterable[str]:
    owner = controller_of(pod.metadata)
    if owner is None or owner.kind != JOB.kind or (has_ended(pod) and not has_tracking_finalizer(pod)):
        return ()
    return (owner.uid,)


def _matters(old: core.Pod | None, new: core.Pod | None) -> bool:
    if old is None or new is None or is_relevant_pod_change(old, new):
        return True
    return any(
        fact(old) != fact(new) for fact in (has_tracking_finalizer, has_ended, job_pods.failures_in_place)
    )


@dataclass(slots=True)
class _Memory:
    """What this leader remembers of a running Job, beyond what the store has."""

    uid: str
    streak: Streak
    # The generateName of each pod, by name, whose create was tried but that the cache has not shown yet.
    names: dict[str, str] = field(default_factory=dict)


class JobsReconciler:
    """Runs the pods of every Job until it has succeeded or failed."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._clock = context.clock
        self._rng = context.objects.rng
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._dependents = Dependents(
            context, JOB, POD, self.queue, self._writes, _matters, adopts=jobs.may_run_pods
        )
        self._jobs = self._dependents.owners
        self._pods = self._dependents.cache
        self._pods.add_index(_UNSETTLED, _unsettled)
        self._recorder = context.recorder("job-controller")
        self._control = PodControl(context, self._dependents, self._writes, None, self._recorder)
        self._memories: dict[Key, _Memory] = {}
        self.informers = (self._jobs, self._pods)

    def all_keys(self) -> list[Key]:
        """Every Job that has not finished."""
        return [key_of(job) for job in self._jobs.list() if jobs.may_run_pods(job)]

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Counts the pods that have ended, and creates or stops others."""
        await self._writes.wait_until_cached(key, *self.informers)
        job = self._jobs.get(*key)
        if job is None or not jobs.may_run_pods(job) or not jobs.has_built_in_controller(job):
            self._memories.pop(key, None)
            return DONE
        own = [
            pod
            for pod in self._pods.by_index(_UNSETTLED, job.metadata.uid)
            if pod.metadata.namespace == key[0]
        ]
        # A pod that has ended may have been counted by an earlier owner.
        pods = plan_ownership(job, own + self._dependents.orphans_for(job), may_adopt=is_active)
        if await self._claim(job, pods):
            return ReconcileResult(0)
        memory = self._memory(job)
        now_ns = self._clock.wall_ns()
        step = plan(job, pods.owned, memory.streak, now_ns // NS_PER_SECOND)
        memory.streak = step.streak
        self._name(key[0], step.create, memory)
        # The timer is set before the writes, so that a deadline holds even if creates are refused.
        if (
            wait_ns := requeue_at_unix_time(min(step.times, default=None), now_ns).requeue_after_ns
        ) is not None:
            self.queue.add_after(key, wait_ns / NS_PER_SECOND)
        await self._carry_out(job, step)
        return ReconcileResult(cooldown_ns=cooldown_ns_for(len(own)))

    async def _claim(self, job: batch.Job, pods: OwnershipPlan[core.Pod]) -> bool:
        """Adopts and releases pods, and gives active ones the finalizer. Returns whether it did any."""
        bare = [*pods.adopt] or [
            pod for pod in pods.owned if is_active(pod) and not has_tracking_finalizer(pod)
        ]
        await self._dependents.claim(job, pods)
        await run_in_batches(
            [partial(self._writes.mutate, key_of(job), pod, add_tracking_finalizer) for pod in bare]
        )
        return bool(bare or pods.release)

    def _memory(self, job: batch.Job) -> _Memory:
        """Returns the memory of a Job. A new leader rebuilds the back-off from the pods that still exist."""
        key = key_of(job)
        uid = job.metadata.uid
        if key not in self._memories or self._memories[key].uid != uid:
            endings = (job_pods.ending_of(job, pod) for pod in self._pods.by_index(BY_CONTROLLER, uid))
            now = self._clock.wall_ns() // NS_PER_SECOND
            self._memories[key] = _Memory(uid, Streak().after(filter(None, endings), now))
        return self._memories[key]

    def _name(self, namespace: str, pods: Sequence[core.Pod], memory: _Memory) -> None:
        """Names new pods. A create without an answer may yet succeed, so its retry has the same name."""
        spare: defaultdict[str, list[str]] = defaultdict(list)
        for name, base in list(memory.names.items()):
            if self._pods.get(namespace, name) is None:
                spare[base].append(name)
            else:
                del memory.names[name]
        for pod in pods:
            base = pod.metadata.generateName
            suffix = "".join(
                self._rng.choices(lifecycle.SUFFIX_ALPHABET, k=lifecycle.GENERATED_SUFFIX_LENGTH)
            )
            pod.metadata.name = spare[base].pop(0) if spare[base] else lifecycle.generate_name(base, suffix)
            memory.names[pod.metadata.name] = base

    async def _carry_out(self, job: batch.Job, step: JobPlan) -> None:
        made = await self._control.apply(job, PodActions(create=tuple(step.create)))
        if made.created:
            step.status.active += len(made.created)
        if step.status != job.status:
            await self._writes.write_status(key_of(job), job, step.status)
            self._announce(job, step.status)
        await run_in_batches([partial(self._untrack, job, pod) for pod in step.untrack])
        await run_in_batches([partial(self._stop, job, pod) for pod in step.stop])
        aborted = await self._control.apply(job, PodActions(delete=tuple(step.abort)))
        if error := made.error or aborted.error:
            raise error

    async def _untrack(self, job: batch.Job, pod: core.Pod) -> None:
        await unless_gone(self._writes.mutate(key_of(job), pod, remove_tracking_finalizer))

    async def _stop(self, job: batch.Job, pod: core.Pod) -> None:
        """Deletes a pod without counting it, unless it has just ended by itself.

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

    def _announce(self, job: batch.Job, status: batch.JobStatus) -> None:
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
