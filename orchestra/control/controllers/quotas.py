"""The quota controller: counts what namespaces use of their ResourceQuotas."""

from weakref import WeakSet

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.contract import (
    DONE,
    ControllerContext,
    Key,
    Outcome,
    cooldown_for,
    key_of,
    until,
)
from orchestra.objects.kinds import POD, RESOURCE_QUOTA, ApiObject, Kind
from orchestra.objects.policies import quotas
from orchestra.objects.quantity import ZERO
from orchestra.store.informer import Informer

# To sum up an object's resources takes about as long as to look at this many objects.
_WEIGHT = 10


class QuotasReconciler:
    """Counts the use of new quotas, and gives back what deleted objects used.

    It does not charge for new objects: each write does that in its own transaction.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._context = context
        self._followed: WeakSet[Informer] = WeakSet()
        self._quotas = context.informers.of(RESOURCE_QUOTA)
        self._quotas.subscribe(lambda old, new: self.queue.add(key_of(new or old)))
        self.informers = (self._quotas,)
        context.informers.follow_kinds(self._kind_changed)

    def all_keys(self) -> list[Key]:
        """Every quota."""
        return [key_of(quota) for quota in self._quotas.list()]

    def _kind_changed(self, kind: Kind) -> None:
        for quota in self._quotas.list():
            if kind in quotas.kinds_counted(quota, [kind]):
                self.queue.add(key_of(quota))

    def _cache(self, kind: Kind) -> Informer:
        """Returns the informer of a kind, and subscribes to it the first time that a quota names the kind."""
        cache = self._context.informers.of(kind)
        if cache not in self._followed:
            self._followed.add(cache)
            cache.subscribe(self._changed)
        return cache

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        found = self._quotas.list(key_of(new or old)[0])
        if found and (old is None or new is None or quotas.may_differ(old, new)):
            for quota in found:
                self.queue.add(key_of(quota))

    async def reconcile(self, key: Key) -> Outcome:
        """Writes the quota's status if it has changed.

        No charge is lost. The caches include all charges up to the quota's revision, and a later charge makes
        this write fail.
        """
        quota = self._quotas.get(*key)
        if quota is None:
            return DONE
        now_ns = self._context.clock.wall_ns()
        used = dict.fromkeys(quota.spec.hard, ZERO)
        objects: dict[Kind, list[ApiObject]] = {}
        for kind in quotas.kinds_counted(quota, self._context.objects.kinds.stored()):
            cache = self._cache(kind)
            await cache.wait_revision(int(quota.metadata.resourceVersion))
            objects[kind] = cache.list(key[0])
            used |= quotas.total(quota, kind, objects[kind], now_ns)
        counted = quotas.with_use(quota, used)
        if counted.status != quota.status:
            await self._context.objects.update(counted, subresource="status")
        ends = (end for end in map(quotas.counts_until_ns, objects.get(POD, ())) if end and end > now_ns)
        cooldown_ns = cooldown_for(_WEIGHT * sum(map(len, objects.values())))
        return until(min(ends, default=None), now_ns, cooldown_ns=cooldown_ns)
