"""Creates, deletes and adopts the pods of a workload, and records an Event for each creation and deletion."""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import ApiError
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import (
    OwnWrites,
    is_namespace_terminating,
    run_in_batches,
    unless_gone,
)
from orchestra.control.controllers.plans.pods import PodActions, condition
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.dependents import Dependents
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.times import ns_of, time_from_ns
from orchestra.pb import apps, core

# More concurrent creates would delay the scheduling and the status updates of the pods that already exist.
CONCURRENT_CREATES_MAX = 32


@dataclass(slots=True)
class PodChanges:
    """The result of `PodControl.apply`: what was actually done."""

    created: list[core.Pod] = field(default_factory=list)
    # The uids of the unfinished pods that were deleted.
    deleted: set[str] = field(default_factory=set)
    # The latest state of those deleted pods that remain in the store until they have stopped.
    terminating: list[core.Pod] = field(default_factory=list)
    # The error of the first create or delete that failed. No further batch of writes was started after it.
    error: ApiError | None = None


class PodControl:
    """Performs the pod actions of the workloads of one kind.

    `backoff` delays the replacement of pods that end soon after their creation. Pods that the controller
    itself deletes must cause no such delay, so this class reports them to `backoff`. For Jobs and DaemonSets,
    `backoff` is None, because their controllers have their own back-off.

    Source: Kubernetes' pkg/controller/controller_utils.go (RealPodControl).
    """

    def __init__(
        self,
        context: ControllerContext,
        dependents: Dependents[WorkloadObject, core.Pod],
        writes: OwnWrites[Key],
        backoff: PodBackoff | None,
        recorder: Recorder,
    ) -> None:
        self._clock = context.clock
        self._objects = context.objects
        self._dependents = dependents
        self._writes = writes
        self._backoff = backoff
        self._recorder = recorder

    async def apply(self, owner: WorkloadObject, actions: PodActions) -> PodChanges:
        """Performs the actions, and returns what was done.

        An error of a create or a delete is returned in the result, so that the caller can write the status
        before it raises the error.

        Raises: Conflict when a pod cannot be adopted.
        """
        await self._dependents.adopt_and_release(owner, actions.ownership)
        await run_in_batches([partial(self._reset_ready, owner, pod) for pod in actions.reset_ready])
        changes = PodChanges()
        try:
            await run_in_batches([partial(self._delete, owner, pod, changes) for pod in actions.delete])
            await self._create(owner, actions.create, changes)
            await run_in_batches([partial(self._remove, owner, pod) for pod in actions.remove])
        except ApiError as error:
            changes.error = error
        return changes

    async def _create(self, owner: WorkloadObject, pods: Sequence[core.Pod], changes: PodChanges) -> None:
        """Creates pods in batches of 1, 2, 4, …, so that an error common to all costs only one request."""
        key = key_of(owner)
        start = 0
        size = 1
        # For N identical pods, `pods` has the same Python object N times.
        templates = {id(pod): pod for pod in pods}
        factories = {pod_id: self._objects.series(pod, owner) for pod_id, pod in templates.items()}

        async def create(pod: core.Pod) -> core.Pod:
            await yield_if_due()
            created = await factories[id(pod)].create()
            self._writes.expect(key, created)
            return created

        while start < len(pods):
            batch = pods[start : start + size]
            results = await asyncio.gather(*map(create, batch), return_exceptions=True)
            failed: tuple[core.Pod, BaseException] | None = None
            for pod, result in zip(batch, results, strict=True):
                if isinstance(result, BaseException):
                    failed = failed or (pod, result)
                    continue
                changes.created.append(result)
                self._recorder.record(
                    owner, "Normal", "SuccessfulCreate", success_message("create", owner, result)
                )
            if failed is not None:
                pod, error = failed
                if not is_namespace_terminating(error):
                    message = failure_message("create", owner, pod, error)
                    self._recorder.record(owner, "Warning", "FailedCreate", message)
                raise error
            start += size
            size = min(size * 2, CONCURRENT_CREATES_MAX)

    async def _delete(self, owner: WorkloadObject, pod: core.Pod, changes: PodChanges) -> None:
        try:
            deleted = await unless_gone(self._delete_without_backoff(owner, pod))
        except ApiError as error:
            self._recorder.record(
                owner, "Warning", "FailedDelete", failure_message("delete", owner, pod, error)
            )
            raise
        # The pod no longer existed.
        if deleted is None:
            return
        last_state, is_gone_from_store = deleted
        changes.deleted.add(pod.metadata.uid)
        if not is_gone_from_store:
            changes.terminating.append(last_state)
        self._recorder.record(owner, "Normal", "SuccessfulDelete", success_message("delete", owner, pod))

    async def _delete_without_backoff(self, owner: WorkloadObject, pod: core.Pod) -> tuple[core.Pod, bool]:
        """Deletes a pod, and tells `backoff` not to count the pod's end as a failure."""
        with self._backoff.intentional_deletion(pod) if self._backoff is not None else nullcontext():
            return await self._writes.delete(key_of(owner), pod)

    async def _remove(self, owner: WorkloadObject, pod: core.Pod) -> None:
        """Removes a finished pod. It needs no grace period."""
        deleted = await unless_gone(self._writes.delete(key_of(owner), pod, grace_seconds=0))
        # In Kubernetes, only these two controllers delete finished pods, so only they record this event.
        if deleted is not None and isinstance(owner, apps.StatefulSet | apps.DaemonSet):
            self._recorder.record(owner, "Normal", "SuccessfulDelete", success_message("delete", owner, pod))

    async def _reset_ready(self, owner: WorkloadObject, pod: core.Pod) -> None:
        """Resets the time of a pod's Ready condition to the present, if it is in the future.

        That happens when the master that wrote the condition had a clock that was ahead. The pod would then
        take longer than minReadySeconds to become available.
        """
        now_ns = self._clock.wall_ns()

        def change(live: core.Pod) -> bool:
            ready = condition(live, "Ready")
            if ready is None or ns_of(ready.lastTransitionTime) <= now_ns:
                return False
            ready.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
            return True

        await unless_gone(self._writes.mutate(key_of(owner), pod, change, subresource="status"))


def success_message(verb: str, owner: WorkloadObject, pod: core.Pod) -> str:
    """Returns the message of the event for a write of a pod, in Kubernetes' words."""
    if isinstance(owner, apps.StatefulSet):
        return f"{verb.capitalize()} Pod {pod.metadata.name} in StatefulSet {owner.metadata.name} successful"
    return f"{verb.capitalize()}d pod: {pod.metadata.name}"


def failure_message(verb: str, owner: WorkloadObject, pod: core.Pod, error: BaseException) -> str:
    """Returns the message of the event for a failed write of a pod, in Kubernetes' words."""
    if isinstance(owner, apps.StatefulSet):
        where = f"{pod.metadata.name} in StatefulSet {owner.metadata.name}"
        return f"{verb.capitalize()} Pod {where} failed error: {error}"
    return f"Error {verb.removesuffix('e')}ing: {error}"
