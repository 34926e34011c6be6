"""Writes the scheduler's decisions to the store, like kube-scheduler's binding cycle.

`bind` is for a pod that fits on a node without preemption and waits for no volume or device. Any
other pod goes to `prepare`, which evicts the victims of a preemption, annotates the unbound claims with the
chosen node and nominates it, or reports that the pod is unschedulable.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, NotFound
from orchestra.base.log import get_logger
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.control.scheduling.algorithm.preemption import Preemption
from orchestra.control.scheduling.cache import SchedulerCache
from orchestra.control.scheduling.model.pod_states import (
    is_marked_unschedulable,
    mark_unschedulable,
    nominate,
)
from orchestra.control.scheduling.preemptor import Preemptor
from orchestra.control.scheduling.volume_constraints import VolumeNeeds
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import POD, name_of
from orchestra.objects.volumes import SELECTED_NODE
from orchestra.objects.volumes.matching import claim_key
from orchestra.pb import core, storage

log = get_logger("scheduler")

# The rate limit for reporting again what a pod's status already says. A new leader tries all unschedulable
# pods at once, and would otherwise write an Event for each of them. The rate is kube-scheduler's default
# limit on its requests.
REPEATS_PER_SECOND = 50
REPEATS_BURST_SECONDS = 10


class Binder:
    """Carries out the scheduler's decisions, and requeues a pod if a write fails."""

    def __init__(
        self,
        objects: ObjectStore,
        cache: SchedulerCache,
        preemptor: Preemptor,
        space: CapacityTracker,
        recorder: Recorder,
        clock: Clock,
    ) -> None:
        self._objects = objects
        self._cache = cache
        self._preemptor = preemptor
        self._disk_capacity = space
        self._recorder = recorder
        self._clock = clock
        self._repeats = TokenBucketLimiter(REPEATS_PER_SECOND, REPEATS_BURST_SECONDS)

    async def bind(self, pod: core.Pod, node: str, annotations: Mapping[str, str]) -> bool:
        """Binds a pod to the node on which it is assumed. Returns whether that has succeeded."""
        key = f"{pod.metadata.namespace}/{pod.metadata.name}"
        await yield_if_due()
        known_node = self._cache.view.nodes.get(node)
        try:
            await self._objects.bind(
                pod.metadata.namespace,
                pod.metadata.name,
                pod.metadata.uid,
                node,
                own_annotations=annotations,
                node_labels=None if known_node is None else known_node.labels,
            )
        except (NotFound, Conflict) as error:
            # The pod is gone, or another scheduler has bound it. The informer will report that.
            log.debug("pod has changed, not bound", pod=key, node=node, error=error)
            self._unassume(pod, key, error)
        except ApiError as error:
            log.warning("binding failed, retrying", pod=key, node=node, error=error)
            self._unassume(pod, key, error)
            if error.is_from_review:
                self._recorder.record(pod, "Warning", "FailedScheduling", f"Binding rejected: {error}")
        else:
            # The pod leaves the queue only now, so that it is still queued if the write raises an exception.
            if self._cache.uids.get(key) == pod.metadata.uid:
                self._cache.queue.remove(key)
            message = f"Successfully assigned {key} to {node}"
            self._recorder.record(pod, "Normal", "Scheduled", message)
            return True
        return False

    def _unassume(self, pod: core.Pod, key: str, error: ApiError) -> None:
        self._cache.assumed.discard(pod.metadata.uid)
        # If a webhook or policy has refused the binding, the pod is certainly not bound. After another error,
        # such as a timeout, the write may have taken effect. So the resources stay reserved for the pod, and
        # the next attempt to schedule it releases them if it is still unbound.
        if error.is_from_review:
            self._cache.release(pod.metadata.uid)
        self._cache.queue.failed(key, self._clock.monotonic_ns(), unschedulable=False)
        self._cache.mark_dirty(POD, pod)

    def admit_report(self, pod: core.Pod, message: str) -> bool:
        """Decides whether to report that a pod fits no node. Repeats of its message are rate-limited."""
        is_repeat = is_marked_unschedulable(message, "", pod)
        return not is_repeat or self._repeats.try_spend(self._clock.monotonic_ns())

    async def prepare(
        self, pod: core.Pod, node: str | None, needs: VolumeNeeds, preemption: Preemption | None
    ) -> None:
        """Makes the writes for a pod that cannot be bound yet.

        If `node` is None or there is a preemption, `needs.obstacle` has the message for why no node fits.
        """
        try:
            await yield_if_due()
            if preemption is not None:
                await self._preempt(pod, preemption, needs.obstacle)
            elif node is None:
                for claim in needs.mirrored:
                    message = f"its pod {pod.metadata.name} fits no node: {needs.obstacle}"
                    self._recorder.record(claim, "Warning", "ProvisioningFailed", message)
                await self._report_unschedulable(pod, needs.obstacle)
            else:
                # The message names a claim that will wait for a CSI driver's provisioner or a populator.
                if needs.provisioner_message:
                    self._recorder.record(pod, "Normal", "WaitForVolume", needs.provisioner_message)
                writes = [self._select_node(name_of(pod), each, node) for each in needs.unbound]
                if pod.status.nominatedNodeName != node:
                    # This tells node autoscalers and other schedulers that the node's room is spoken for.
                    writes.append(self._write_status(pod, partial(nominate, node)))
                await asyncio.gather(*writes)
        finally:
            self._cache.preparing.discard(pod.metadata.uid)

    async def _preempt(self, pod: core.Pod, preemption: Preemption, obstacle: str) -> None:
        # Terminating and unbound victims need no eviction. This releases the reservations of the unbound
        # ones.
        for victim in preemption.victims:
            if victim.is_harmless and not victim.pod.spec.nodeName:
                self._cache.release(victim.pod.metadata.uid)
        try:
            await self._preemptor.evict(preemption, pod)
        except ApiError as error:
            log.info("preemption failed, retrying", pod=name_of(pod), error=error)
            self._cache.queue.failed(name_of(pod), self._clock.monotonic_ns(), unschedulable=False)
        await self._report_unschedulable(pod, obstacle, preemption.node)

    async def _select_node(self, key: str, claim: storage.PersistentVolumeClaim, node: str) -> None:
        """Annotates a claim with the node on which to provision its volume. `key` is the pod's."""
        if claim.metadata.annotations.get(SELECTED_NODE) == node:
            return
        changed = copy_of(claim)
        changed.metadata.annotations[SELECTED_NODE] = node
        try:
            await self._objects.update(changed)
        except ApiError as error:
            self._disk_capacity.forget_claim(claim.metadata.uid)
            log.debug("a claim's node could not be written", claim=claim_key(claim), error=error)
            self._cache.queue.failed(key, self._clock.monotonic_ns(), unschedulable=False)

    async def _report_unschedulable(self, pod: core.Pod, message: str, nominated: str = "") -> None:
        """Records a FailedScheduling event, and updates the condition PodScheduled and the nominated node."""
        self._recorder.record(pod, "Warning", "FailedScheduling", message)
        await self._write_status(pod, partial(mark_unschedulable, message, nominated, self._clock.wall_ns()))

    async def _write_status(self, pod: core.Pod, change: Callable[[core.Pod], bool]) -> None:
        metadata = pod.metadata
        try:
            await self._objects.mutate(
                POD, metadata.namespace, metadata.name, change, subresource="status", uid=metadata.uid
            )
        except ApiError as error:
            log.debug("a pending pod's status could not be written", pod=name_of(pod), error=error)
