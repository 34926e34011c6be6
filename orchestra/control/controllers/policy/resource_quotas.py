"""The resource quota controller: maintains `status.used` of each ResourceQuota.

It counts a namespace's objects once when a quota appears or its spec changes. Afterwards it applies only the
changes that the informers report, so a reconcile need not read all objects again.
"""

from dataclasses import dataclass, field
from weakref import WeakSet

from orchestra.aio.time_slicing import iterate_time_sliced, run_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.informers import Informer, latest
from orchestra.objects.kinds import (
    DEVICE_CLASS,
    POD,
    RESOURCE_CLAIM,
    RESOURCE_QUOTA,
    ApiObject,
    Kind,
    ObjectT,
    kind_of,
)
from orchestra.objects.policies import quotas
from orchestra.objects.policies.amounts import Amounts
from orchestra.objects.quantity import ZERO
from orchestra.pb import core


@dataclass(slots=True)
class _KindUsage:
    """The usage of one quota by the objects of one kind."""

    informer: Informer
    tally: quotas.UsageTally
    # The names of the objects that the initial count has not reached yet, as an ordered set.
    uncounted: dict[str, None]
    # The objects that have changed since they were counted, by name: the counted state and the newest state.
    # None means that the object does not exist.
    changes: dict[str, tuple[ApiObject | None, ApiObject | None]] = field(default_factory=dict)


class QuotasReconciler:
    """Computes the usage of new quotas, and subtracts the usage of deleted objects.

    It does not have to add the usage of a new object to a quota's status. The API server does that in the
    same transaction that stores the object.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._context = context
        # The informers that `_informer` has subscribed to.
        self._subscribed: WeakSet[Informer] = WeakSet()
        self._quotas = context.informers.of(RESOURCE_QUOTA)
        self._usages: dict[Key, dict[Kind, _KindUsage]] = {}
        self._quotas.subscribe(self._quota_changed)
        self.informers = (self._quotas,)
        context.informers.follow_kinds(self._kind_changed)

    def all_keys(self) -> list[Key]:
        return [key_of(quota) for quota in self._quotas.list()]

    def _quota_changed(self, old: core.ResourceQuota | None, new: core.ResourceQuota | None) -> None:
        key = key_of(latest(old, new))
        if old is None or new is None or old.spec != new.spec:
            self._usages.pop(key, None)
        self.queue.add(key)

    def _kind_changed(self, kind: Kind) -> None:
        """Queues the quotas that count a kind which has been added to the API, or removed from it."""
        for quota in self._quotas.list():
            if kind in quotas.kinds_counted(quota, known_kinds=[kind]):
                self.queue.add(key_of(quota))

    def _informer(self, kind: Kind[ObjectT]) -> Informer[ObjectT]:
        """Returns the informer of a kind, and subscribes to it the first time that a quota names the kind."""
        informer = self._context.informers.of(kind)
        if informer not in self._subscribed:
            self._subscribed.add(informer)
            informer.subscribe(self._class_changed if kind is DEVICE_CLASS else self._changed, replays=False)
        return informer

    def _class_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        for quota in filter(quotas.limits_extended, self._quotas.list()):
            self.queue.add(key_of(quota))

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        obj = latest(old, new)
        namespace, name = key_of(obj)
        namespace_quotas = self._quotas.list(namespace)
        if namespace_quotas and (old is None or new is None or quotas.usage_may_differ(old, new)):
            for key in map(key_of, namespace_quotas):
                usage = self._usages.get(key, {}).get(kind_of(obj))
                if usage and name not in usage.uncounted:
                    counted_state, _ = usage.changes.get(name, (old, new))
                    usage.changes[name] = counted_state, new
                self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the status of the quota with this (namespace, name) if it has changed.

        The API server may add a new object's usage to the status at the same time, and that usage is not
        lost. If it was added before the quota is read here, the object is counted, because each informer is
        awaited up to the quota's resourceVersion. If it is added later, this update fails with a conflict.
        """
        quota = self._quotas.get(*key)
        if quota is None:
            return DONE
        now_ns = self._context.clock.wall_ns()
        used = dict.fromkeys(quota.spec.hard, ZERO)
        usages = self._usages.setdefault(key, {})
        # A terminating pod stops counting when its deletion grace period ends, except towards `count/pods`.
        # For each kind, this list has the next time at which that happens, or None.
        expiries_ns = []
        object_count = 0
        for kind in quotas.kinds_counted(quota, self._context.objects.kinds.stored()):
            informer = self._informer(kind)
            await informer.wait_revision(int(quota.metadata.resourceVersion))
            usage = usages.get(kind)
            # A custom kind that is removed and added again gets a new informer, and is counted from scratch.
            if usage is None or usage.informer is not informer:
                usage = usages[kind] = _KindUsage(
                    informer, quotas.UsageTally(quota, kind), dict.fromkeys(informer.names(key[0]))
                )
            async for name in iterate_time_sliced(list(usage.uncounted)):
                del usage.uncounted[name]
                usage.tally.count(None, informer.get(key[0], name))
            async for name in iterate_time_sliced(list(usage.changes)):
                usage.tally.count(*usage.changes.pop(name))
            used |= await run_time_sliced(usage.tally.used_at(now_ns))
            expiries_ns.append(usage.tally.next_ns())
            object_count += usage.tally.size
        if quotas.limits_extended(quota):
            used = await self._with_claims(used, quota, now_ns)
            object_count += len(self._informer(RESOURCE_CLAIM).list(key[0]))
        updated = quotas.with_usage(quota, used)
        if updated.status != quota.status:
            await self._context.objects.update(updated, subresource="status")
        next_ns = min(filter(None, expiries_ns), default=None)
        return requeue_at(next_ns, self._context.clock.wall_ns(), cooldown_ns=cooldown_ns_for(object_count))

    async def _with_claims(self, used: Amounts, quota: core.ResourceQuota, now_ns: int) -> Amounts:
        """Returns `used` plus what ResourceClaims use of the quota's extended resources.

        That depends on DeviceClasses and pods too, so it is counted from scratch.
        """
        namespace = quota.metadata.namespace
        classes = self._informer(DEVICE_CLASS)
        claims = self._informer(RESOURCE_CLAIM)
        pods = self._informer(POD)
        for informer in (classes, claims):
            await informer.wait_revision(int(quota.metadata.resourceVersion))
        found = claims.list(namespace)
        if not found:
            return used
        from orchestra.objects.devices.quotas import ClaimCharges, owner_name

        charges = ClaimCharges(quota, classes.list(), now_ns)
        async for claim in iterate_time_sliced(found):
            charges.add(claim, pods.get(namespace, owner_name(claim)))
        return charges.added_to(used)
