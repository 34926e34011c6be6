"""The device taint eviction controller: deletes the pods whose devices have a NoExecute taint.

Such a taint comes from the device's ResourceSlice or from a DeviceTaintRule. The claim's request may tolerate
it permanently, or for `tolerationSeconds`. A key with a namespace is that of a claim, and a key without is
that of a rule, whose status is kept current.
"""

from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.devices import rule_status
from orchestra.control.controllers.devices.plan import is_done
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
    requeue_at_unix_time,
)
from orchestra.control.controllers.framework.writes import OwnWrites, run_in_batches, unless_gone
from orchestra.informers import latest
from orchestra.objects.copying import copy_of
from orchestra.objects.devices.taints import NO_EXECUTE, DeviceId, allocated_id, eviction_time, rule_taints
from orchestra.objects.kinds import DEVICE_TAINT_RULE, POD, RESOURCE_CLAIM, RESOURCE_SLICE, name_of
from orchestra.pb import core, resource

# The name of the indexes of slices and of allocated claims by "DRIVER/POOL".
_BY_POOL: Final = "pool"
# The reason and the message of an evicted pod's condition DisruptionTarget.
_REASON: Final = "DeletionByDeviceTaintManager"
_MESSAGE: Final = "Device Taint manager: deleting due to NoExecute taint"
# The status of a rule follows the changes of claims after this delay, which collects many of them.
_STATUS_DELAY_SECONDS: Final = 2.0


def _pool_of_slice(obj: resource.ResourceSlice) -> list[str]:
    return [f"{obj.spec.driver}/{obj.spec.pool.name}"]


def _pools_of_claim(claim: resource.ResourceClaim) -> list[str]:
    return sorted({f"{result.driver}/{result.pool}" for result in claim.status.allocation.devices.results})


def _is_evicted_by(claim: resource.ResourceClaim, rule: resource.DeviceTaintRule) -> bool:
    """Whether a rule evicts the pods of a claim, at once or when their toleration ends."""
    return any(
        eviction_time(rule_taints([rule], allocated_id(result)), result.tolerations) is not None
        for result in claim.status.allocation.devices.results
    )


class TaintEvictionReconciler:
    """Evicts the pods for which a claim is reserved, once a taint of one of its devices is due."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._clock = context.clock
        self._recorder = context.recorder("device-taint-eviction-controller")
        self._pods = context.informers.of(POD)
        self._claims = context.informers.of(RESOURCE_CLAIM)
        self._slices = context.informers.of(RESOURCE_SLICE)
        self._rules = context.informers.of(DEVICE_TAINT_RULE)
        self.informers = (self._pods, self._claims, self._slices, self._rules)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        # By slice name, the NoExecute taints of the slice's devices by their names. Only slices that have
        # such taints are included.
        self._taints: dict[str, dict[str, list[resource.DeviceTaint]]] = {}
        # By the uid of a rule, the number of pods that were evicted for it.
        self._evicted: Counter[str] = Counter()
        self._slices.add_index(_BY_POOL, _pool_of_slice)
        self._claims.add_index(_BY_POOL, _pools_of_claim)
        self._slices.subscribe(self._slice_changed)
        self._claims.subscribe(self._claim_changed, replays=False)
        self._rules.subscribe(self._rule_changed, replays=False)

    def all_keys(self) -> list[Key]:
        return [*self._claims.all_keys(), *self._rules.all_keys()]

    def _claim_changed(self, old: resource.ResourceClaim | None, new: resource.ResourceClaim | None) -> None:
        if new is not None and new.status.reservedFor and (self._taints or len(self._rules)):
            self.queue.add(key_of(new))
        for claim in filter(None, (old, new)):
            self._refresh(self._rules_against(claim))

    def _rules_against(self, claim: resource.ResourceClaim) -> list[resource.DeviceTaintRule]:
        if not claim.status.reservedFor:
            return []
        return [rule for rule in self._rules.list() if _is_evicted_by(claim, rule)]

    def _refresh(self, rules: list[resource.DeviceTaintRule]) -> None:
        """Queues the status of rules. Each costs a pass over all claims."""
        for rule in rules:
            self.queue.add_after(key_of(rule), _STATUS_DELAY_SECONDS)

    def _rule_changed(
        self, old: resource.DeviceTaintRule | None, new: resource.DeviceTaintRule | None
    ) -> None:
        if new is None:
            self._evicted.pop(latest(old, new).metadata.uid, None)
            return
        if old is not None and old.spec == new.spec:
            return
        self.queue.add(key_of(new))
        if new.spec.taint.effect == NO_EXECUTE:
            for key in self._claims.all_keys():
                self.queue.add(key)

    def _slice_changed(self, old: resource.ResourceSlice | None, new: resource.ResourceSlice | None) -> None:
        obj = latest(old, new)
        self._taints.pop(obj.metadata.name, None)
        if new is not None:
            for device in new.spec.devices:
                if taints := [taint for taint in device.taints if taint.effect == NO_EXECUTE]:
                    self._taints.setdefault(new.metadata.name, {})[device.name] = taints
        # Any change of a slice can change which generation of its pool is the newest.
        if self._taints:
            for claim in self._claims.by_index(_BY_POOL, _pool_of_slice(obj)[0]):
                self.queue.add(key_of(claim))

    def _taints_of(self, result: resource.DeviceRequestAllocationResult) -> Iterator[resource.DeviceTaint]:
        yield from rule_taints(self._rules.list(), allocated_id(result))
        slices = self._slices.by_index(_BY_POOL, f"{result.driver}/{result.pool}") if self._taints else []
        generation = max((each.spec.pool.generation for each in slices), default=0)
        for each in slices:
            if each.spec.pool.generation == generation:
                yield from self._taints.get(each.metadata.name, {}).get(result.device, ())

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Evicts a claim's pods if that is due, or queues the claim for the time when it will be."""
        await self._writes.wait_until_cached(key, self._pods, self._rules)
        if (rule := self._rules.get(*key)) is not None:
            await self._report_on(key, rule)
        claim = self._claims.get(*key)
        if claim is None:
            return DONE
        results = claim.status.allocation.devices.results
        times = (eviction_time(self._taints_of(result), result.tolerations) for result in results)
        due_seconds = min((time for time in times if time is not None), default=None)
        if due_seconds is None or due_seconds * NS_PER_SECOND > self._clock.wall_ns():
            return requeue_at_unix_time(due_seconds, self._clock.wall_ns())
        rules = self._rules_against(claim)
        await run_in_batches([partial(self._evict, key, pod, rules) for pod in self._pods_of(claim)])
        return DONE

    def _pods_of(self, claim: resource.ResourceClaim) -> Iterator[core.Pod]:
        """Yields the pods that use a claim, and are neither done nor being deleted."""
        for consumer in claim.status.reservedFor:
            pod = self._pods.get(claim.metadata.namespace, consumer.name)
            if pod is None or pod.metadata.uid != consumer.uid or is_done(pod):
                continue
            if not pod.metadata.HasField("deletionTimestamp"):
                yield pod

    async def _report_on(self, key: Key, rule: resource.DeviceTaintRule) -> None:
        if rule_status.is_final(rule):
            return
        evicting = copy_of(rule)
        evicting.spec.taint.effect = NO_EXECUTE
        published: set[DeviceId] = set()
        # Only the trial of a rule, with the effect None, reports on the published devices.
        slices = self._slices.list() if rule.spec.taint.effect == "None" else []
        for each in slices:
            await yield_if_due()
            ids = (
                DeviceId(each.spec.driver, each.spec.pool.name, device.name) for device in each.spec.devices
            )
            published.update(device for device in ids if rule_taints([rule], device))
        allocated: set[DeviceId] = set()
        pending: set[Key] = set()
        for claim in self._claims.list():
            await yield_if_due()
            ids = (allocated_id(result) for result in claim.status.allocation.devices.results)
            allocated.update(device for device in ids if rule_taints([rule], device))
            if _is_evicted_by(claim, evicting):
                pending.update(map(key_of, self._pods_of(claim)))
        impact = rule_status.RuleImpact(
            len(published), len(allocated), pending, self._evicted[rule.metadata.uid]
        )
        change = partial(rule_status.set_condition, impact, rule.metadata.generation, self._clock.wall_ns())
        if change(copy_of(rule)):
            await unless_gone(self._writes.mutate(key, rule, change, subresource="status"))

    async def _evict(self, key: Key, pod: core.Pod, rules: list[resource.DeviceTaintRule]) -> None:
        if await unless_gone(self._writes.disrupt(key, pod, _REASON, _MESSAGE)) is not None:
            message = f"Marking for deletion Pod {name_of(pod)}"
            self._recorder.record(pod, "Normal", "DeviceTaintManagerEviction", message)
            self._evicted.update(rule.metadata.uid for rule in rules)
            self._refresh(rules)
